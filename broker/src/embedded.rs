//! A broker inside another program, such as a test.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use actix_rt::System;
use millrace_http::Services;
use millrace_metadata::config::{ADMIN_LISTENER, Application, LISTENERS, LOG_DIR, PEER_LISTENER};
use millrace_node::fault::Faults;
use millrace_server::config::{Config, Flags};
use millrace_server::error::StartError;
use millrace_server::metrics::Recorder;
use millrace_server::state::ServerState;
use tempfile::TempDir;
use tokio::sync::mpsc;

use crate::apps;
use crate::ports::{ANY_PORT, ReservedPorts};
use crate::start::{Addresses, Started, start};

/// The keys that differ from those of the binary unless they are set, so that brokers of parallel tests do not collide.
const FREE_PORTS: [&str; 3] = [LISTENERS.name, ADMIN_LISTENER.name, PEER_LISTENER.name];

/// A broker that runs on threads of this process, and stops cleanly when it is dropped.
///
/// It installs no signal handler, panic hook, log subscriber or metrics recorder for the process, and reads no
/// environment variable. Its log lines go to the program's `tracing` subscriber. Any number of brokers can run at once.
///
/// ```no_run
/// let broker = millrace_broker::Broker::start(&[("num.partitions", "3")])?;
/// let address = broker.bootstrap(); // for any Kafka client
/// # Ok::<(), millrace_broker::StartError>(())
/// ```
pub struct Broker {
    pub(crate) config: Config,
    addresses: Addresses,
    faults: Faults,
    /// The applications whose use it refuses.
    missing: Vec<Application>,
    running: Option<Running>,
    _ports: ReservedPorts,
    /// The data directory, unless the configuration names one.
    _temporary: Option<TempDir>,
}

struct Running {
    /// Dropping the sender stops the broker, whose thread then ends.
    orders: mpsc::Sender<Order>,
    /// Dropping the sender ends a pause.
    pause: Option<SyncSender<()>>,
    thread: JoinHandle<()>,
    state: Arc<ServerState>,
    services: Services,
}

enum Order {
    Kill,
    /// The broker drops the sender when it stands still, and goes on when the other end of the receiver is dropped.
    Pause(SyncSender<()>, Receiver<()>),
}

/// The result of a start.
type Report = Result<(Addresses, Arc<ServerState>, Services), StartError>;

impl std::fmt::Debug for Broker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Broker").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

impl Broker {
    /// Starts a broker with the configuration keys `config`, and returns when it serves clients.
    ///
    /// By default it listens on free ports of 127.0.0.1, and keeps its data in a temporary directory. With
    /// `cluster.join` set to another broker's [`Self::peer`], it blocks until it has joined that one's cluster.
    ///
    /// # Errors
    /// When a key or value is invalid, or an address or the data directory cannot be used.
    pub fn start(config: &[(&str, &str)]) -> Result<Self, StartError> {
        let mut broker = Self::prepare(config, Faults::default())?;
        broker.start_again()?;
        Ok(broker)
    }

    /// Like [`Self::start`], but refuses the use of the applications `missing`, as a build without them does.
    #[doc(hidden)]
    pub fn start_lacking(config: &[(&str, &str)], missing: &[Application]) -> Result<Self, StartError> {
        let mut broker = Self::prepare(config, Faults::default())?;
        broker.missing.extend(missing);
        broker.start_again()?;
        Ok(broker)
    }

    /// Returns a stopped broker with its ports and its directory.
    pub(crate) fn prepare(config: &[(&str, &str)], faults: Faults) -> Result<Self, StartError> {
        let is_set = |wanted: &str| config.iter().any(|(key, _)| key.eq_ignore_ascii_case(wanted));
        let has_directory = is_set(LOG_DIR.name) || is_set("log.dirs");
        let temporary = (!has_directory).then(|| TempDir::with_prefix("millrace-")).transpose();
        let temporary = temporary.map_err(StartError::TemporaryDirectory)?;
        let directory = temporary.iter().map(|folder| (LOG_DIR.name, folder.path().display().to_string()));
        let ports = FREE_PORTS.into_iter().filter(|key| !is_set(key)).map(|key| (key, ANY_PORT.to_owned()));
        let given = config.iter().map(|(key, value)| (*key, (*value).to_owned()));
        let mut values = Vec::new();
        let mut reserved = ReservedPorts::default();
        for (key, value) in directory.chain(ports).chain(given) {
            let binds = key == LISTENERS.name || (key.ends_with(".listener") && !key.contains("advertised"));
            values.push(("--set", key.to_owned(), if binds { reserved.fill(&value)? } else { value }));
        }
        let mut config = Config::load(&Flags { config: None, values }, std::iter::empty())?;
        config.default_hosts.extend(FREE_PORTS.into_iter().filter(|key| !is_set(key)));
        let addresses = Addresses::default();
        Ok(Self {
            config,
            addresses,
            faults,
            missing: apps::missing(),
            running: None,
            _ports: reserved,
            _temporary: temporary,
        })
    }

    /// Stops the broker cleanly, if it runs. It keeps its data, its faults and its ports on 127.0.0.1.
    pub fn stop(&mut self) {
        let Some(Running { orders, pause, thread, state, services }) = self.running.take() else { return };
        drop((state, services, orders, pause));
        if thread.join().is_err() {
            tracing::error!("the broker's thread has panicked");
        }
    }

    /// Ends the broker as SIGKILL would: without a handover, and without responses to its pending requests.
    pub fn kill(&mut self) {
        if let Some(running) = &self.running {
            let _has_ended = running.orders.try_send(Order::Kill);
        }
        self.stop();
    }

    /// Lets the broker stand still as SIGSTOP would: its connections stay open, and get no response.
    pub fn pause(&mut self) {
        let Some(running) = self.running.as_mut().filter(|running| running.pause.is_none()) else { return };
        let (pause, resumed) = sync_channel(0);
        let (stands, standing) = sync_channel(0);
        running.pause = Some(pause);
        drop(running.orders.try_send(Order::Pause(stands, resumed)));
        let _stands_still = standing.recv();
    }

    /// Ends a [pause](Self::pause).
    pub fn resume(&mut self) {
        if let Some(running) = &mut self.running {
            running.pause = None;
        }
    }

    /// Starts the broker after [`Self::stop`], and returns when it serves clients. Does nothing if it runs.
    ///
    /// # Errors
    /// When an address or the data directory cannot be used.
    pub fn start_again(&mut self) -> Result<(), StartError> {
        if self.running.is_some() {
            return Ok(());
        }
        let config = self.config.clone();
        let faults = self.faults.clone();
        let missing = self.missing.clone();
        let recorder = Recorder::new()?;
        let (report, started) = sync_channel(1);
        let (orders, ordered) = mpsc::channel(1);
        let run = move || {
            recorder.around(|| System::new().block_on(serve(config, faults, &missing, &recorder, report, ordered)))
        };
        let thread = std::thread::Builder::new().name("broker".to_owned()).spawn(run).map_err(StartError::Thread)?;
        let ended = |_| StartError::Thread(std::io::Error::other("the broker's thread has panicked"));
        let (addresses, state, services) = started.recv().map_err(ended)??;
        self.addresses = addresses;
        self.running = Some(Running { orders, pause: None, thread, state, services });
        Ok(())
    }

    /// Returns the errors, delays and disconnects that this broker gives to its Kafka clients.
    #[must_use]
    pub const fn faults(&self) -> &Faults {
        &self.faults
    }

    pub(crate) fn state(&self) -> Option<Arc<ServerState>> {
        self.running.as_ref().map(|running| Arc::clone(&running.state))
    }

    pub(crate) fn services(&self) -> Option<Services> {
        self.running.as_ref().map(|running| running.services.clone())
    }

    /// Returns `host:port` of the first listener for Kafka clients.
    #[must_use]
    pub fn bootstrap(&self) -> &str {
        self.addresses.listeners.first().map_or("", String::as_str)
    }

    /// Returns the URL of the HTTP interface, unless `admin.listener` is empty.
    #[must_use]
    pub fn admin_url(&self) -> Option<&str> {
        self.addresses.admin.as_deref()
    }

    /// Returns the URL of the schema registry, if `schema.registry.listener` is set.
    #[must_use]
    pub fn registry_url(&self) -> Option<&str> {
        self.addresses.registry.as_deref()
    }

    /// Returns `host:port` for other brokers, unless `peer.listener` is off.
    #[must_use]
    pub fn peer(&self) -> Option<&str> {
        self.addresses.peer.as_deref()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Starts the broker and reports the result. Serves until `orders` end, or the cluster expels the broker.
async fn serve(
    config: Config,
    faults: Faults,
    missing: &[Application],
    recorder: &Recorder,
    report: SyncSender<Report>,
    mut orders: mpsc::Receiver<Order>,
) {
    let Started { running, http, services, addresses, .. } =
        match start(config, recorder, None, Some(faults), missing).await {
            Ok(started) => started,
            Err(error) => return drop(report.send(Err(error))),
        };
    drop(report.send(Ok((addresses, Arc::clone(&running.shared), services))));
    loop {
        let order = tokio::select! {
            order = orders.recv() => order,
            () = running.shared.life.until_expelled() => None,
        };
        match order {
            Some(Order::Kill) => return running.kill(http.stop()).await,
            Some(Order::Pause(stands, resumed)) => running.paused(&http.runtimes(), || {
                drop(stands);
                let _has_ended = resumed.recv();
            }),
            None => break,
        }
    }
    if let Err(error) = running.set_removal_reason() {
        tracing::error!(%error, "cannot note the expulsion in the data directory");
    }
    running.stop(http.stop()).await;
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;
    use std::time::Duration;

    use millrace_node::fault::{Action, ApiKey, Fault};

    use super::*;

    fn http(broker: &Broker, request: &str, body: &str) -> String {
        let mut stream = TcpStream::connect(broker.admin_url().unwrap().trim_start_matches("http://")).unwrap();
        let head = format!("content-type: application/json\r\ncontent-length: {}", body.len());
        write!(stream, "{request} HTTP/1.0\r\n{head}\r\n\r\n{body}").unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let document = millrace_http::routes::document(apps::routes());
        let (method, target) = request.split_once(' ').unwrap();
        millrace_kit::openapi::check_against(&document, method, target, &response);
        response
    }

    /// Returns the open files of this process, and its threads but those of tests, which have their test's path as name.
    fn resources() -> [Vec<String>; 2] {
        let list = |folder| std::fs::read_dir(folder).unwrap().flatten().map(|entry| entry.path());
        let threads = list("/proc/self/task").filter_map(|task| std::fs::read_to_string(task.join("comm")).ok());
        let files = list("/proc/self/fd").filter_map(|fd| std::fs::read_link(fd).ok());
        [
            threads.filter(|name| !name.contains("::")).collect(),
            files
                .map(|file| file.display().to_string())
                .filter(|file| file.starts_with('/') && !file.starts_with("/proc"))
                .collect(),
        ]
    }

    /// It counts the threads and files of the process, which other tests would change.
    #[test]
    fn brokers_run_side_by_side_and_leave_nothing_behind() {
        millrace_support::in_own_process("", run_side_by_side);
    }

    #[tokio::main(flavor = "current_thread")]
    async fn run_side_by_side() {
        let before = resources();
        let refusal = Broker::start(&[("num.partitions", "many")]).unwrap_err().to_string();
        assert!(refusal.contains("num.partitions"), "{refusal}");

        let folder = tempfile::tempdir().unwrap();
        let kept = [("log.dir", folder.path().to_str().unwrap())];
        let mut first = Broker::start(&kept).unwrap();
        let second = Broker::start(&[]).unwrap();
        assert!(http(&first, "POST /api/v1/topics", r#"{"name":"kept"}"#).contains(" 201 "));
        let mut client = TcpStream::connect(first.bootstrap()).unwrap();
        client.write_all(b"\0\0\0\x0a\0\x12\0\0\0\0\0\x01\xff\xff").unwrap();
        client.read_exact(&mut [0; 8]).unwrap();
        let has_client = |broker| http(broker, "GET /metrics", "").lines().any(|line| line == "millrace_connections 1");
        assert!(has_client(&first) && !has_client(&second), "each broker has its own metrics");
        let joined = Broker::start(&[("cluster.join", second.peer().unwrap())]).unwrap();
        assert!(http(&joined, "GET /api/v1/brokers", "").contains(second.bootstrap().rsplit(':').next().unwrap()));

        let address = first.bootstrap().to_owned();
        first.faults().add(Fault::once(ApiKey::ApiVersions, Action::DisconnectBefore)).unwrap();
        first.stop();
        assert!(TcpStream::connect(&address).is_err());
        first.start_again().unwrap();
        let mut client = TcpStream::connect(&address).unwrap();
        client.write_all(b"\0\0\0\x0a\0\x12\0\0\0\0\0\x01\xff\xff").unwrap();
        assert!(client.read_exact(&mut [0; 8]).is_err() && first.faults().list()[0].hits == 1);
        drop(first);
        assert!(TcpStream::connect(address).is_err());
        let again = Broker::start(&kept).unwrap();
        assert!(http(&again, "GET /api/v1/topics/kept", "").contains(" 200 "));

        drop((again, joined, second));
        let ended = async {
            while resources() != before {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        assert!(tokio::time::timeout(Duration::from_secs(30), ended).await.is_ok(), "left: {:?}", resources());
    }
}
