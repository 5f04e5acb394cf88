//! Measures how long popular clients get no acknowledgement after a leader has failed.
//!
//! The tool starts three brokers and tests one client at a time. The client, a separate program with default settings,
//! produces to one partition. The tool stops or kills the leader, restarts it, and records the longest time without an
//! acknowledgement. See `bench/clients/README.md` for the programs.

mod driver;
mod options;
mod result;

use std::path::PathBuf;
use std::time::Duration;

use millrace_driver::brokers::{Brokers, Launch};
use millrace_driver::child::failed;
use millrace_driver::clock::pause;
use millrace_driver::error::BenchError;
use millrace_driver::owned::Folder;
use millrace_driver::stored::Stored;
use millrace_driver::watched::{TIMEOUT, Watched};
use millrace_kit::{Launcher, Place};

use crate::failover::Action;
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
    let mut drivers = Vec::new();
    let mut skipped = Vec::new();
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
        let places = (options.port..options.port + BROKERS).map(|port| Place::local(port, port + BROKERS, None));
        let launcher = Launcher::new(&options.millrace, folder.path(), &options.set, places.collect());
        let mut all = Launch::cluster(&launcher, "clients")?;
        let bootstrap = launcher.bootstrap();
        all.iter_mut().for_each(|launch| launch.log = Some(logs.join(format!("broker-{}.log", launch.id))));
        let cluster = Self { options, bootstrap, logs, brokers: Brokers::start(all)?, _folder: folder };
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
        let stored = Stored::from_now(&self.bootstrap, TOPIC)?;
        let client = driver.run(&self.bootstrap, TOPIC, rate, &log)?;
        if !client.await_more(rate, TIMEOUT)? {
            let what = format!("client {} has no acknowledgements", driver.name);
            return Err(BenchError::Timeout { what, seconds: TIMEOUT.as_secs() });
        }
        pause(options.settle);
        let leader = self.watched().leader()?;
        client.begin();
        self.brokers.signal(leader, action.signal())?;
        let recovered = client.await_more(rate * SECONDS_AFTER, TIMEOUT)?;
        let longest_ms = client.longest_ms();
        client.begin();
        action.undo(&mut self.brokers, leader)?;
        self.watched().in_order(usize::from(BROKERS))?;
        pause(BACK);
        let trial = Trial { leader, longest_ms, recovered, return_ms: client.longest_ms() };
        let outcomes = client.stop()?;
        // A client without idempotence may write a record twice.
        stored.require(outcomes.acknowledged..=u64::MAX)?;
        Ok((trial, outcomes))
    }
}
