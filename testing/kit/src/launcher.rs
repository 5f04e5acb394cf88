//! The addresses, files and command lines of a cluster's brokers. Tests and tools start every cluster from these.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::launch::{cluster_file, serve};

/// The addresses of one broker, which outlast its restarts.
#[derive(Debug, Clone)]
pub struct Place {
    /// The address for clients.
    pub client: String,
    /// The address for other brokers.
    pub peer: String,
    /// The address of the HTTP interface. An empty one switches it off.
    pub admin: String,
}

impl Place {
    /// Returns a place with these ports of 127.0.0.1.
    pub fn local(client: u16, peer: u16, admin: Option<u16>) -> Self {
        let address = |port| format!("127.0.0.1:{port}");
        Self { client: address(client), peer: address(peer), admin: admin.map(address).unwrap_or_default() }
    }
}

/// Builds the commands of a cluster's brokers. Their places are numbered from 1.
#[derive(Debug, Clone)]
pub struct Launcher {
    /// The `millrace` binary.
    pub program: PathBuf,
    /// The folder with the data, cluster files and logs of all brokers.
    pub folder: PathBuf,
    /// The settings of every broker, as `KEY=VALUE`.
    pub settings: Vec<String>,
    /// The places, in their order.
    pub places: Vec<Place>,
}

impl Launcher {
    /// Creates a launcher. `folder` must exist.
    pub fn new(program: &Path, folder: &Path, settings: &[impl AsRef<str>], places: Vec<Place>) -> Self {
        let settings = settings.iter().map(|setting| setting.as_ref().to_owned()).collect();
        Self { program: program.to_owned(), folder: folder.to_owned(), settings, places }
    }

    /// Returns the addresses of a place.
    pub fn place(&self, place: usize) -> &Place {
        &self.places[place - 1]
    }

    /// Returns the data directory of a place.
    pub fn directory(&self, place: usize) -> PathBuf {
        self.folder.join(place.to_string())
    }

    /// Returns the file for the log messages of a place.
    pub fn log(&self, place: usize) -> PathBuf {
        self.directory(place).with_extension("log")
    }

    /// Returns the client addresses of all places, separated by commas.
    pub fn bootstrap(&self) -> String {
        self.places.iter().map(|place| place.client.as_str()).collect::<Vec<_>>().join(",")
    }

    /// Writes the cluster files of the first `count` places.
    pub fn list(&self, cluster: &str, count: usize) -> io::Result<()> {
        self.list_by(cluster, count, "", &|_, to| self.place(to).peer.clone())
    }

    /// Like [`Launcher::list`], but broker `from` finds broker `to` at `way(from, to)`. `last` holds extra lines for
    /// the entry of the last broker.
    pub fn list_by(
        &self,
        cluster: &str,
        count: usize,
        last: &str,
        way: &dyn Fn(usize, usize) -> String,
    ) -> io::Result<()> {
        let text = |from| cluster_file(cluster, (1..=count).map(|to| (to, way(from, to)))) + last;
        (1..=count).try_for_each(|id| std::fs::write(self.directory(id).with_extension("toml"), text(id)))
    }

    /// Returns the command of a broker that finds the others in its cluster file.
    pub fn listed(&self, id: usize) -> Command {
        let mut command = self.serve(id);
        command.args(["--broker-id", &id.to_string(), "--cluster-file"]).arg(self.directory(id).with_extension("toml"));
        command
    }

    /// Returns the command of a broker that joins those of the places `seeds`.
    pub fn joining(&self, place: usize, seeds: &[usize], arguments: &[&str]) -> Command {
        let mut command = self.serve(place);
        command.args(["--peer", &self.place(place).peer]).args(arguments);
        command.args(seeds.iter().flat_map(|seed| ["--join", &self.place(*seed).peer]));
        command
    }

    fn serve(&self, place: usize) -> Command {
        let Place { client, admin, .. } = self.place(place);
        serve(&self.program, &self.directory(place), client, admin, &self.settings)
    }
}
