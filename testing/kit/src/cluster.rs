//! Starts broker processes that a cluster file lists, with topics on all of them.

use std::process::Command;

use crate::binary::with_default_signals;
use crate::broker::{Broker, Starting};
use crate::joined::Joined;
pub use crate::launch::cluster_file;
use crate::waiting::until;

/// Id of the cluster.
pub const CLUSTER: &str = "several";

/// A topic with a replica on every broker.
pub struct SharedTopic<'a> {
    /// The topic's name.
    pub name: &'a str,
    /// Number of partitions.
    pub partitions: usize,
    /// The topic's configuration.
    pub configs: &'a [(&'a str, &'a str)],
}

/// A test cluster of broker processes, with ids starting at 1.
pub struct Cluster {
    places: Joined,
}

impl Cluster {
    /// Starts `count` brokers with these topics on all of them.
    pub fn start(count: usize, topics: &[SharedTopic<'_>], settings: &[&str]) -> Self {
        Self::start_by(count, topics, settings, |_, _, address| address.to_owned())
    }

    /// Starts two brokers with these topics on both, and a third one as their witness: a voter without records.
    pub fn with_witness(topics: &[SharedTopic<'_>], settings: &[&str]) -> Self {
        let cluster = Self::begin_by(3, "role = \"witness\"\n", settings, |_, _, address| address.to_owned());
        // Wait for the witness broker to register, since partitions created earlier would get no witness.
        until("the witness is registered", || {
            let (_, brokers) = cluster.broker(1).json("GET", "/api/v1/brokers", "");
            brokers.as_array()?.iter().any(|broker| broker["id"] == 3 && broker["host"].is_string()).then_some(())
        });
        for (at, topic) in topics.iter().enumerate() {
            cluster.create(at % 3 + 1, topic, 2);
        }
        cluster
    }

    /// Like [`Cluster::start`], but `way(from, to, address)` returns the address at which broker `from` connects to
    /// broker `to`, whose real peer address is `address`.
    pub fn start_by(
        count: usize,
        topics: &[SharedTopic<'_>],
        settings: &[&str],
        way: impl Fn(usize, usize, &str) -> String,
    ) -> Self {
        let cluster = Self::begin_by(count, "", settings, way);
        for (at, topic) in topics.iter().enumerate() {
            cluster.create(at % count + 1, topic, count);
        }
        cluster
    }

    /// Starts `count` brokers. `last` holds extra lines for the last broker's entry in the cluster file.
    fn begin_by(count: usize, last: &str, settings: &[&str], way: impl Fn(usize, usize, &str) -> String) -> Self {
        let places = Joined::places(count, settings);
        let seen = |id, to| if to == id { places.peer(to).to_owned() } else { way(id, to, places.peer(to)) };
        places.launcher.list_by(CLUSTER, count, last, &seen).expect("written");
        let mut cluster = Self { places };
        let starting: Vec<Starting> = (1..=count).map(|id| Starting::run(cluster.command(id))).collect();
        (1..).zip(starting).for_each(|(id, starting)| cluster.places.ready(id, starting));
        cluster
    }

    /// Creates a topic by sending the request to broker `by`.
    pub fn create(&self, by: usize, topic: &SharedTopic<'_>, replicas: usize) {
        let partitions = i32::try_from(topic.partitions);
        let replicas = i16::try_from(replicas);
        let partitions = partitions.expect("small");
        let replicas = replicas.expect("small");
        let mut may_exist = false;
        until("the topic is created", || {
            let mut client = self.broker(by).connect();
            match client.create_replicated(topic.name, partitions, replicas, topic.configs) {
                0 => Some(()),
                // TOPIC_ALREADY_EXISTS: the request that timed out has taken effect.
                36 if may_exist => Some(()),
                // INVALID_REPLICATION_FACTOR, REQUEST_TIMED_OUT: not all brokers are registered yet.
                code @ (38 | 7) => {
                    may_exist |= code == 7;
                    None
                }
                code => panic!("error {code}"),
            }
        });
    }

    /// Returns the command that runs a broker.
    pub fn command(&self, id: usize) -> Command {
        with_default_signals(self.places.launcher.listed(id))
    }

    /// Returns the data directory of a broker.
    pub fn directory(&self, id: usize) -> std::path::PathBuf {
        self.places.directory(id)
    }

    /// Returns the address at which other brokers connect to broker `id`.
    pub fn peer(&self, id: usize) -> &str {
        self.places.peer(id)
    }

    /// Returns the bootstrap addresses for clients.
    pub fn bootstrap(&self) -> String {
        self.places.launcher.bootstrap()
    }

    /// Returns a running broker.
    pub fn broker(&self, id: usize) -> &Broker {
        self.places.broker(id)
    }

    /// Ends a broker as `kill -9` does.
    pub fn kill(&mut self, id: usize) {
        self.places.take(id).kill();
    }

    /// Returns the sum of a broker's metric over all its labels.
    pub fn metric(&self, id: usize, name: &str) -> f64 {
        self.broker(id).metric(name)
    }

    /// Stops a broker cleanly.
    pub fn stop(&mut self, id: usize) {
        assert!(self.places.take(id).stop().success(), "a clean stop of broker {id}");
    }

    /// Starts a broker again.
    pub fn restart(&mut self, id: usize) {
        self.restart_by(id, []);
    }

    /// Starts a broker again, with another advertised address.
    pub fn restart_advertising(&mut self, id: usize, address: &str) {
        self.restart_by(id, ["--advertise", address]);
    }

    /// Starts a broker again, with further settings as `key=value`.
    pub fn restart_with(&mut self, id: usize, settings: &[&str]) {
        self.restart_by(id, settings.iter().flat_map(|setting| ["--set", setting]));
    }

    fn restart_by<'a>(&mut self, id: usize, arguments: impl IntoIterator<Item = &'a str>) {
        let mut command = self.command(id);
        command.args(arguments);
        self.places.ready(id, Starting::run(command));
    }

    /// Waits until a running broker reports a leader of the partition, and returns that leader. The broker in `not`, if
    /// any, is neither asked nor accepted as the leader.
    pub fn leader(&self, topic: &str, partition: usize, not: Option<usize>) -> usize {
        until("a leader", || {
            let asked = self.places.running().into_iter().filter(|id| Some(*id) != not);
            asked.filter_map(|id| self.leader_by(id, topic, partition)).find(|leader| Some(*leader) != not)
        })
    }

    /// Returns the leader of a partition according to broker `id`.
    pub fn leader_by(&self, id: usize, topic: &str, partition: usize) -> Option<usize> {
        usize::try_from(self.broker(id).connect().metadata(topic).partitions.get(partition)?.leader_id.0).ok()
    }

    /// Returns the partitions of a topic according to broker `id`.
    pub fn partitions(&self, id: usize, topic: &str) -> Vec<serde_json::Value> {
        let (status, partitions) = self.broker(id).json("GET", &format!("/api/v1/topics/{topic}/partitions"), "");
        assert_eq!(status, 200, "{partitions}");
        partitions.as_array().expect("a list").clone()
    }

    /// Waits until broker `id` reports `count` in-sync replicas of every partition.
    pub fn await_in_sync(&self, id: usize, topic: &str, count: usize) {
        until("replicas in sync", || {
            let in_sync = |partition: &serde_json::Value| partition["in_sync_replicas"].as_array().map_or(0, Vec::len);
            self.partitions(id, topic).iter().all(|partition| in_sync(partition) == count).then_some(())
        });
    }

    /// Whether broker `id` reports another one as reachable.
    pub fn reaches(&self, id: usize, other: usize) -> bool {
        self.session(id, other)["up"] == true
    }

    /// Returns the state of the session between two brokers according to broker `id`.
    pub fn session(&self, id: usize, other: usize) -> serde_json::Value {
        let (status, brokers) = self.broker(id).json("GET", "/api/v1/brokers", "");
        assert_eq!(status, 200);
        let found = brokers.as_array().expect("a list").iter().find(|broker| broker["id"] == other);
        found.map_or(serde_json::Value::Null, |broker| broker["session"].clone())
    }
}
