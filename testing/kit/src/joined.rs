//! Starts broker processes that find each other by `--join`, without a cluster file.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::binary::{command_at, lasting_address};
use crate::broker::{Broker, Starting};
use crate::waiting::until;

/// A slot for one broker: its addresses, and its process while that runs.
struct Place {
    client: String,
    peer: String,
    broker: Option<Broker>,
}

/// A test cluster made of *places*: slots for brokers, numbered from 1. Each has a data directory and addresses that
/// outlast a restart.
///
/// If brokers join in order, each broker's id equals the number of its place.
pub struct Joined {
    root: TempDir,
    settings: Vec<String>,
    places: Vec<Place>,
}

impl Joined {
    /// Prepares `count` places, and starts no broker.
    pub fn places(count: usize, settings: &[&str]) -> Self {
        let settings = settings.iter().map(|setting| (*setting).to_owned()).collect();
        let mut joined = Self { root: tempfile::tempdir().expect("a directory"), settings, places: Vec::new() };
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
        self.places.push(Place { client: lasting_address(), peer: lasting_address(), broker: None });
    }

    /// Starts a broker at a new place, with the running brokers as its seeds. Returns the place.
    pub fn grow(&mut self, arguments: &[&str]) -> usize {
        self.add_place();
        self.run(self.places.len(), &self.running(), arguments);
        self.places.len()
    }

    /// Returns the command that runs the broker of `place`, with the brokers of the places `seeds` as its seeds.
    pub fn command(&self, place: usize, seeds: &[usize], arguments: &[&str]) -> Command {
        let mut command = self.serve(place);
        command.args(["--peer", self.peer(place)]).args(arguments);
        for seed in seeds {
            command.args(["--join", self.peer(*seed)]);
        }
        command
    }

    /// Returns the part of a broker's command that does not depend on how it finds the others.
    pub(crate) fn serve(&self, place: usize) -> Command {
        let settings: Vec<&str> = self.settings.iter().map(String::as_str).collect();
        command_at(self.client(place), &self.directory(place), &settings)
    }

    /// Starts a broker, and does not wait for it. Pass the result to [`Joined::ready`] to wait for it.
    pub fn begin(&self, place: usize, seeds: &[usize], arguments: &[&str]) -> Starting {
        Starting::run(self.command(place, seeds, arguments))
    }

    /// Waits until the broker of `place` serves clients.
    pub fn ready(&mut self, place: usize, starting: Starting) {
        self.places[place - 1].broker = Some(starting.ready());
    }

    /// Starts a broker, or starts it again, and waits until it serves clients.
    pub fn run(&mut self, place: usize, seeds: &[usize], arguments: &[&str]) {
        self.ready(place, self.begin(place, seeds, arguments));
    }

    /// Removes the running broker of `place` and returns it, so that the caller can kill it, stop it or wait for it.
    pub fn take(&mut self, place: usize) -> Broker {
        self.places[place - 1].broker.take().expect("it runs")
    }

    /// Gives a place another peer address, for its next start.
    pub fn move_peer(&mut self, place: usize) {
        self.places[place - 1].peer = lasting_address();
    }

    /// Returns a running broker.
    pub fn broker(&self, place: usize) -> &Broker {
        self.places[place - 1].broker.as_ref().expect("it runs")
    }

    /// Returns the places whose brokers run.
    pub fn running(&self) -> Vec<usize> {
        (1..=self.places.len()).filter(|place| self.places[place - 1].broker.is_some()).collect()
    }

    /// Returns the data directory of a place.
    pub fn directory(&self, place: usize) -> PathBuf {
        self.root.path().join(place.to_string())
    }

    /// Returns the client address of a place.
    pub fn client(&self, place: usize) -> &str {
        &self.places[place - 1].client
    }

    /// Returns the peer address of a place.
    pub fn peer(&self, place: usize) -> &str {
        &self.places[place - 1].peer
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
