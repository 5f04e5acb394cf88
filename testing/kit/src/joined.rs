//! Starts broker processes that find each other by `--join`, without a cluster file.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::binary::{binary, lasting_address, with_default_signals};
use crate::broker::{Broker, Starting};
use crate::launcher::{Launcher, Place};
use crate::waiting::until;

/// A test cluster made of *places*: slots for brokers, numbered from 1. Each has a data directory and addresses that
/// outlast a restart.
///
/// If brokers join in order, each broker's id equals the number of its place.
pub struct Joined {
    pub(crate) launcher: Launcher,
    brokers: BTreeMap<usize, Broker>,
    /// Declared after `brokers`, so that they are killed before their folder is deleted.
    _root: TempDir,
}

impl Joined {
    /// Prepares `count` places, and starts no broker.
    pub fn places(count: usize, settings: &[&str]) -> Self {
        let root = tempfile::tempdir().expect("a directory");
        let launcher = Launcher::new(&binary(), root.path(), &[&["log.level=warn"], settings].concat(), Vec::new());
        let mut joined = Self { launcher, brokers: BTreeMap::new(), _root: root };
        (0..count).for_each(|_| joined.add_place());
        joined
    }

    /// Starts one broker, lets the others join it in turn, and waits until all reach each other.
    pub fn start(count: usize, settings: &[&str]) -> Self {
        let mut joined = Self::places(1, settings);
        joined.run(1, &[], &[]);
        for _ in 1..count {
            joined.grow(&[]);
        }
        joined.await_sessions();
        joined
    }

    /// Prepares one more place.
    pub fn add_place(&mut self) {
        let place = Place { client: lasting_address(), peer: lasting_address(), admin: "127.0.0.1:0".to_owned() };
        self.launcher.places.push(place);
    }

    /// Starts a broker at a new place, with the running brokers as its seeds. Returns the place.
    pub fn grow(&mut self, arguments: &[&str]) -> usize {
        self.add_place();
        self.run(self.launcher.places.len(), &self.running(), arguments);
        self.launcher.places.len()
    }

    /// Returns the command that runs the broker of `place`, with the brokers of the places `seeds` as its seeds.
    pub fn command(&self, place: usize, seeds: &[usize], arguments: &[&str]) -> Command {
        with_default_signals(self.launcher.joining(place, seeds, arguments))
    }

    /// Starts a broker, and does not wait for it. Pass the result to [`Joined::ready`] to wait for it.
    pub fn begin(&self, place: usize, seeds: &[usize], arguments: &[&str]) -> Starting {
        Starting::run(self.command(place, seeds, arguments))
    }

    /// Waits until the broker of `place` serves clients.
    pub fn ready(&mut self, place: usize, starting: Starting) {
        self.brokers.insert(place, starting.ready());
    }

    /// Starts a broker, or starts it again, and waits until it serves clients.
    pub fn run(&mut self, place: usize, seeds: &[usize], arguments: &[&str]) {
        self.ready(place, self.begin(place, seeds, arguments));
    }

    /// Removes the running broker of `place` and returns it, so that the caller can kill it, stop it or wait for it.
    pub fn take(&mut self, place: usize) -> Broker {
        self.brokers.remove(&place).expect("it runs")
    }

    /// Gives a place another peer address, for its next start.
    pub fn move_peer(&mut self, place: usize) {
        self.launcher.places[place - 1].peer = lasting_address();
    }

    /// Returns a running broker.
    pub fn broker(&self, place: usize) -> &Broker {
        self.brokers.get(&place).expect("it runs")
    }

    /// Returns the places whose brokers run.
    pub fn running(&self) -> Vec<usize> {
        self.brokers.keys().copied().collect()
    }

    /// Returns the data directory of a place.
    pub fn directory(&self, place: usize) -> PathBuf {
        self.launcher.directory(place)
    }

    /// Returns the client address of a place.
    pub fn client(&self, place: usize) -> &str {
        &self.launcher.place(place).client
    }

    /// Returns the peer address of a place.
    pub fn peer(&self, place: usize) -> &str {
        &self.launcher.place(place).peer
    }

    /// Returns the client addresses of the running brokers.
    pub fn bootstrap(&self) -> String {
        self.running().iter().map(|place| self.client(*place)).collect::<Vec<_>>().join(",")
    }

    /// Returns the state of the cluster according to the broker of `place`.
    pub fn status(&self, place: usize) -> Value {
        status(self.broker(place))
    }

    /// Returns the id of a running broker.
    pub fn id(&self, place: usize) -> u64 {
        self.status(place)["broker_id"].as_u64().expect("an id")
    }

    /// Waits until each running broker reaches all others, and knows their registrations.
    pub fn await_sessions(&self) {
        await_sessions(&self.running().into_iter().map(|place| self.broker(place)).collect::<Vec<_>>());
    }

    /// Waits until each running broker reports `count` acceptors (voters of the metadata log).
    pub fn await_acceptors(&self, count: usize) {
        let has_them = |place: usize| self.status(place)["acceptors"].as_array().map(Vec::len) == Some(count);
        until("the acceptors follow the brokers", || self.running().into_iter().all(has_them).then_some(()));
    }
}

/// Returns the state of the cluster according to `broker`.
pub fn status(broker: &Broker) -> Value {
    let (code, status) = broker.json("GET", "/api/v1/cluster/status", "");
    assert_eq!(code, 200, "{status}");
    status
}

/// Waits until each of `brokers` reaches all others, and knows their registrations.
pub fn await_sessions(brokers: &[&Broker]) {
    let reaches_all = |broker: &&Broker| {
        let status = status(broker);
        let known = status["brokers"].as_array().expect("a list");
        let reaches = |other: &&Broker| {
            known.iter().any(|one| one["address"] == other.address.to_string().as_str() && one["reachable"] == true)
        };
        brokers.iter().all(reaches)
    };
    until("all brokers reach each other", || brokers.iter().all(reaches_all).then_some(()));
}
