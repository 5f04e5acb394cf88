//! A broker that runs as a child process of a test.

use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::binary::command_at;
use crate::client::Client;
use crate::openapi::Transcript;
use crate::process::Process;
use crate::waiting::{DEADLINE, until};

const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A broker's process; it is killed when the value is dropped.
pub struct Broker {
    process: Process,
    /// The first listener's address.
    pub address: SocketAddr,
    /// The admin interface's address. Its port is 0 if the interface is off.
    pub admin: SocketAddr,
    /// The output of the broker before it was ready.
    pub banner: Vec<String>,
    /// The responses that the command line has got.
    pub transcript: Transcript,
    output: Mutex<mpsc::Receiver<String>>,
    log: Arc<Mutex<Vec<String>>>,
}

impl Broker {
    /// Starts a broker on `directory` with free ports and `settings` as `KEY=VALUE`, and waits until it is ready.
    pub fn start(directory: &Path, settings: &[&str]) -> Self {
        Self::start_at("127.0.0.1:0", directory, settings)
    }

    /// Like [`Broker::start`], listening on `address`.
    pub fn start_at(address: &str, directory: &Path, settings: &[&str]) -> Self {
        Starting::begin(address, directory, settings).ready()
    }

    /// Waits for a log line that contains `text`, and returns it.
    pub fn logged(&self, text: &str) -> String {
        until(text, || self.log.lock().expect("no panic").iter().find(|line| line.contains(text)).cloned())
    }

    /// Returns the lines that the broker has printed since its banner, or since the last call.
    pub fn later_output(&self) -> Vec<String> {
        self.output.lock().expect("no panic").try_iter().collect()
    }

    /// Returns the lines that the broker has logged so far.
    pub fn log(&self) -> Vec<String> {
        self.log.lock().expect("no panic").clone()
    }

    /// Checks that the broker runs, has logged no error or panic, and has never used more than `limit` bytes of memory.
    pub fn is_sound(&mut self, limit: u64) {
        assert!(self.is_running(), "the broker has ended");
        let log = self.log.lock().expect("no panic");
        let panics: Vec<&String> = log.iter().filter(|line| line.contains("panic") || line.contains("ERROR")).collect();
        assert!(panics.is_empty(), "{panics:#?}");
        let peak = peak_memory(self.id());
        assert!(peak < limit, "the broker has used {peak} bytes at once");
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Ends the process as `kill -9` does.
    pub fn kill(self) {
        drop(self);
    }

    /// Stops the process cleanly and waits for its end.
    pub fn stop(self) -> ExitStatus {
        self.signal();
        self.end()
    }

    /// Waits until the process has ended.
    pub fn end(mut self) -> ExitStatus {
        self.process.wait(DEADLINE).expect("a child").expect("the process ends")
    }

    /// Sends SIGTERM.
    pub fn signal(&self) {
        self.send(Signal::TERM);
    }

    /// Pauses the process.
    pub fn pause(&self) {
        self.send(Signal::STOP);
    }

    /// Resumes a paused process.
    pub fn resume(&self) {
        self.send(Signal::CONT);
    }

    /// Sends a signal.
    pub fn send(&self, ending: Signal) {
        self.process.signal(ending).expect("it runs");
    }

    /// Whether the process runs.
    pub fn is_running(&mut self) -> bool {
        self.process.ended().expect("a child").is_none()
    }

    /// A connection to the first listener.
    pub fn connect(&self) -> Client {
        Client::connect(self.address)
    }

    /// Sends a request to the admin interface; returns the status and the body.
    pub fn http(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        let stream = TcpStream::connect(self.admin).expect("the admin interface listens");
        crate::http::checked_request(stream, DEADLINE, method, path, body).expect("a response")
    }

    /// Returns the sum of a metric over all its labels, or the one series that `name` selects with all its labels.
    pub fn metric(&self, name: &str) -> f64 {
        let (status, text) = self.http("GET", "/metrics", "");
        assert_eq!(status, 200, "{text}");
        crate::http::metric(&text, name)
    }

    /// Sends a request to the admin interface; returns the status and the body's JSON.
    pub fn json(&self, method: &str, path: &str, body: &str) -> (u16, serde_json::Value) {
        let (status, body) = self.http(method, path, body);
        let json = serde_json::from_str(if body.is_empty() { "null" } else { &body });
        (status, json.unwrap_or_else(|error| panic!("{error}: {body}")))
    }
}

/// A broker that is not ready yet, so its addresses are unknown; it is killed when the value is dropped.
pub struct Starting(Broker);

impl Starting {
    /// Starts a broker on `directory` that will listen on `address`.
    pub fn begin(address: &str, directory: &Path, settings: &[&str]) -> Self {
        Self::run(command_at(address, directory, settings))
    }

    /// Starts a broker by this command.
    pub fn run(mut command: Command) -> Self {
        let transcript = Transcript::of(&mut command);
        let started = Process::start(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
        let mut process = started.unwrap_or_else(|error| panic!("{:?} does not run: {error}", command.get_program()));
        let (_, Some(stdout), Some(stderr)) = process.pipes() else { unreachable!("both are piped") };
        let (sender, lines) = mpsc::channel();
        let mut banner = BufReader::new(stdout).lines().map_while(Result::ok);
        std::thread::spawn(move || banner.try_for_each(|line| sender.send(line)));
        let log = Arc::new(Mutex::new(Vec::new()));
        let kept = Arc::clone(&log);
        std::thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                eprintln!("{line}");
                kept.lock().expect("no panic").push(line);
            }
        });
        Self(Broker {
            process,
            address: NOWHERE,
            admin: NOWHERE,
            banner: Vec::new(),
            transcript,
            output: Mutex::new(lines),
            log,
        })
    }

    /// Waits until the broker is ready.
    pub fn ready(self) -> Broker {
        self.within(DEADLINE).unwrap_or_else(|late| late.give_up())
    }

    /// Waits up to `timeout` for the broker to become ready. Returns `Err(self)` on timeout.
    #[allow(clippy::result_large_err, reason = "both results are the same broker")]
    pub fn within(mut self, timeout: Duration) -> Result<Broker, Self> {
        let begun = Instant::now();
        while !self.0.banner.iter().any(|line| line.starts_with("data in ")) {
            match self.0.output.get_mut().expect("no panic").recv_timeout(timeout.saturating_sub(begun.elapsed())) {
                Ok(line) => self.0.banner.push(line),
                Err(mpsc::RecvTimeoutError::Timeout) => return Err(self),
                Err(mpsc::RecvTimeoutError::Disconnected) => self.give_up(),
            }
        }
        let address = |before: &str| -> Option<SocketAddr> {
            let line = self.0.banner.iter().find_map(|line| line.strip_prefix(before))?;
            Some(line.rsplit('/').next()?.parse().expect("an address"))
        };
        self.0.address = address("listening on ").expect("a listener");
        self.0.admin = address("admin on ").unwrap_or(NOWHERE);
        Ok(self.0)
    }

    /// Fails the test and prints the broker's output.
    pub fn give_up(mut self) -> ! {
        panic!("the broker is not ready: {:?}, said {:?}", self.0.process.ended(), self.0.banner)
    }

    /// Waits for a log line that contains `text`, and returns it.
    pub fn logged(&self, text: &str) -> String {
        self.0.logged(text)
    }

    /// Waits at most `timeout` for the first line of the broker's startup output.
    pub fn await_banner(&mut self, timeout: Duration) {
        self.0.banner.extend(self.0.output.get_mut().expect("no panic").recv_timeout(timeout));
    }

    /// Sends SIGTERM, and waits for the end of the process.
    pub fn stop(self) -> ExitStatus {
        self.0.stop()
    }

    /// Waits for the end of the process.
    pub fn end(self) -> ExitStatus {
        self.0.end()
    }
}

/// Returns the peak memory of a process, in bytes.
fn peak_memory(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).expect("a line");
    line.split_whitespace().nth(1).expect("a number").parse::<u64>().expect("a number") * 1024
}
