//! Measures how long popular clients get no acknowledgement after a leader has failed.
//!
//! The tool starts three brokers and tests one client at a time. The client, a separate program with default settings,
//! produces to one partition. The tool stops or kills the leader, restarts it, and records the longest time without an
//! acknowledgement. See `bench/clients/README.md` for the programs.

mod driver;
mod options;
mod result;

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::child::failed;
use crate::error::BenchError;
use crate::failover::{Action, Brokers, Launch, PATIENCE, Watched, pause};
use crate::owned::Folder;
use driver::{Driver, Outcomes};
pub(crate) use options::Clients;
use result::{Measured, Report, Trial};

const BROKERS: u16 = 3;
const TOPIC: &str = "clients";
/// After the leader fails, a trial continues until the records of this many seconds of load are acknowledged. The first
/// acknowledgement is not enough, because the client may stall again.
const SECONDS_AFTER: u64 = 2;
/// How long a trial continues after the failed broker is back and in sync again.
const BACK: Duration = Duration::from_secs(1);

/// Measures each client and writes a table.
///
/// # Errors
/// A client does not build, or the cluster does not start or recover.
pub(crate) fn run(options: &Clients) -> Result<(), BenchError> {
    let (mut drivers, mut skipped) = (Vec::new(), Vec::new());
    for driver in Driver::find(&options.drivers, &options.client, &options.build)? {
        match driver.build()? {
            None => drivers.push(driver),
            Some(reason) => {
                eprintln!("skipping {}: {reason}", driver.name);
                skipped.push(driver.name);
            }
        }
    }
    let mut cluster = TestCluster::start(options)?;
    let mut measured = Vec::new();
    for (driver, rate) in drivers.iter().flat_map(|driver| options.rate.iter().map(move |rate| (driver, *rate))) {
        for action in &options.action {
            measured.push(cluster.measure(driver, rate, *action)?);
        }
    }
    Report::new(options, measured, skipped).publish(options.json.as_deref())
}

/// A cluster of three brokers that hosts the test topic.
struct TestCluster<'a> {
    options: &'a Clients,
    bootstrap: String,
    logs: PathBuf,
    brokers: Brokers,
    /// The brokers' folder. Declared after `brokers`, so that they are killed before the folder is deleted.
    _folder: Folder,
}

impl<'a> TestCluster<'a> {
    fn start(options: &'a Clients) -> Result<Self, BenchError> {
        let folder = Folder::make(None, "clients").map_err(failed(0, "make the folder of"))?;
        let logs = options.logs.clone().unwrap_or_else(|| folder.path().to_owned());
        std::fs::create_dir_all(&logs).map_err(failed(0, "make the folder for the logs of"))?;
        let brokers = Brokers::start(launches(options, folder.path(), &logs)?)?;
        let addresses: Vec<String> = (0..BROKERS).map(|index| address(options.port + index)).collect();
        let cluster = Self { options, bootstrap: addresses.join(","), logs, brokers, _folder: folder };
        cluster.watched().create(3, &[("min.insync.replicas".to_owned(), "2".to_owned())])?;
        cluster.watched().in_order(usize::from(BROKERS))?;
        Ok(cluster)
    }

    fn watched(&self) -> Watched<'_> {
        Watched { bootstrap: &self.bootstrap, topic: TOPIC, partition: 0 }
    }

    /// Runs all trials of one client at one rate, for one way of failing the leader (`action`).
    fn measure(&mut self, driver: &Driver, rate: u64, action: Action) -> Result<Measured, BenchError> {
        let mut measured = Measured::new(driver.name.clone(), rate, action);
        for number in 1..=self.options.trials {
            let (trial, outcomes) = self.trial(driver, rate, action)?;
            if !self.options.quiet {
                let Trial { leader, longest_ms, return_ms, .. } = &trial;
                eprintln!(
                    "{} {rate}/s {action:?} {number}: broker {leader}, {longest_ms:.0} ms; {return_ms:.0} ms after its restart",
                    driver.name
                );
            }
            measured.add(trial, outcomes);
        }
        Ok(measured)
    }

    /// Runs one trial with a new client process. A reused one would start with backoffs raised by earlier trials.
    fn trial(&mut self, driver: &Driver, rate: u64, action: Action) -> Result<(Trial, Outcomes), BenchError> {
        let options = self.options;
        let log = self.logs.join(format!("{}.log", driver.name));
        let client = driver.run(&self.bootstrap, TOPIC, rate, &log)?;
        if !client.await_more(rate, PATIENCE)? {
            let what = format!("client {} has no acknowledgements", driver.name);
            return Err(BenchError::Timeout { what, seconds: PATIENCE.as_secs() });
        }
        pause(options.settle);
        let leader = self.watched().leader()?;
        client.begin();
        self.brokers.end(leader, action)?;
        let recovered = client.await_more(rate * SECONDS_AFTER, PATIENCE)?;
        let longest_ms = client.longest_ms();
        client.begin();
        self.brokers.bring_back(leader, action)?;
        self.watched().in_order(usize::from(BROKERS))?;
        pause(BACK);
        let trial = Trial { leader, longest_ms, recovered, return_ms: client.longest_ms() };
        Ok((trial, client.stop()?))
    }
}

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Returns the brokers' command lines, and writes their cluster file.
fn launches(options: &Clients, folder: &Path, logs: &Path) -> Result<Vec<Launch>, BenchError> {
    let file = folder.join("cluster.toml");
    let peers = (0..BROKERS).map(|index| {
        format!("[[brokers]]\nid = {}\npeer = \"{}\"\n", index + 1, address(options.port + BROKERS + index))
    });
    std::fs::write(&file, format!("cluster_id = \"clients\"\n{}", peers.collect::<String>()))
        .map_err(failed(0, "write the cluster file of"))?;
    let launch = |index: u16| {
        let id = i32::from(index) + 1;
        let mut command = vec![options.millrace.display().to_string(), "serve".to_owned()];
        let mut add = |flag: &str, value: String| command.extend([flag.to_owned(), value]);
        add("--broker-id", id.to_string());
        add("--cluster-file", file.display().to_string());
        add("--data-dir", folder.join(id.to_string()).display().to_string());
        add("--listen", address(options.port + index));
        add("--admin", String::new());
        for pair in &options.set {
            add("--set", pair.clone());
        }
        Launch { id, command, log: Some(logs.join(format!("broker-{id}.log"))) }
    };
    Ok((0..BROKERS).map(launch).collect())
}
