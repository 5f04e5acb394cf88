//! Gives each broker its own network namespace, connected by a veth pair to a switch in this process.
//!
//! The switch reads and writes frames through a tap device on its end of the veth pair.
//!
//! The MAC addresses of the other nodes are configured statically, without ARP. An ARP lookup needs a request and a
//! reply, so blocking one direction would make it fail, and would block the other direction too.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use millrace_driver::error::BenchError;
use rustix::fd::AsFd;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::addresses::{self, Addresses};
use super::frames::{Switch, hardware};
use super::routes::{CLIENTS, Node, Routes};

/// Prefix of the names of namespaces and devices. The process id follows.
const PREFIX: &str = "mrh";
const MTU: &str = "9000";

/// The namespaces of a run. Dropping the value removes them.
#[derive(Debug)]
pub(super) struct Namespaces {
    switch: Option<Switch>,
    names: Names,
    brokers: Node,
}

/// Generates the names of namespaces and devices. The field is the id of this process. Every name contains it, to
/// identify the run.
#[derive(Debug, Clone, Copy)]
struct Names(u32);

impl Names {
    fn namespace(self, node: Node) -> String {
        format!("{PREFIX}{}n{node}", self.0)
    }

    /// Name of the veth device on the node's side.
    fn near(self, node: Node) -> String {
        format!("{PREFIX}{}a{node}", self.0)
    }

    /// Name of the veth device on the switch's side.
    fn far(self, node: Node) -> String {
        format!("{PREFIX}{}b{node}", self.0)
    }

    /// Name of the tap device through which the switch reads and writes the node's frames.
    fn tap(self, node: Node) -> String {
        format!("{PREFIX}{}t{node}", self.0)
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        self.switch = None;
        for node in CLIENTS..=self.brokers {
            // An error means that the device or namespace was never created. Deleting one end of a veth pair deletes
            // the other.
            let _ignored = ip(&["link", "del", &self.names.far(node)]);
            if node != CLIENTS {
                let _ignored = ip(&["netns", "del", &self.names.namespace(node)]);
            }
        }
    }
}

impl Namespaces {
    /// Creates namespaces for brokers 1 to `brokers`, and a veth pair for the clients.
    ///
    /// # Errors
    /// The system does not allow this process to create network namespaces.
    pub(super) fn make(
        addresses: &Addresses,
        brokers: Node,
        routes: &Arc<Routes>,
        seed: u64,
    ) -> Result<Self, BenchError> {
        remove_leftovers();
        let mut made = Self { switch: None, names: Names(std::process::id()), brokers };
        let mut ends = BTreeMap::new();
        for node in CLIENTS..=brokers {
            ends.insert(node, made.cable(node, addresses).map_err(failed)?);
        }
        made.switch = Some(Switch::start(ends, routes, seed));
        Ok(made)
    }

    /// Creates a node's namespace and veth pair. Returns the tap device for the switch.
    fn cable(&self, node: Node, addresses: &Addresses) -> io::Result<File> {
        let names = self.names;
        let near = names.near(node);
        let far = names.far(node);
        let tap = names.tap(node);
        let space = names.namespace(node);
        ip(&["link", "add", &far, "mtu", MTU, "type", "veth", "peer", "name", &near])?;
        ip(&["link", "set", &near, "address", &hardware(node), "mtu", MTU])?;
        let mut inside = Vec::new();
        if node != CLIENTS {
            ip(&["netns", "add", &space])?;
            ip(&["link", "set", &near, "netns", &space])?;
            inside.extend(["-n", space.as_str()]);
            ip(&[inside.as_slice(), &["link", "set", "lo", "up"]].concat())?;
        }
        let address = format!("{}/24", addresses.host(node));
        ip(&[inside.as_slice(), &["addr", "add", &address, "dev", &near]].concat())?;
        ip(&[inside.as_slice(), &["link", "set", &near, "up"]].concat())?;
        for other in (CLIENTS..=self.brokers).filter(|other| *other != node) {
            let host = addresses.host(other).to_string();
            let hardware = hardware(other);
            let neighbour = ["neigh", "replace", &host, "lladdr", &hardware, "dev", &near, "nud", "permanent"];
            ip(&[inside.as_slice(), &neighbour].concat())?;
        }
        ip(&["link", "set", &far, "up"])?;
        ip(&["link", "add", "link", &far, "name", &tap, "mtu", MTU, "type", "macvtap", "mode", "passthru"])?;
        ip(&["link", "set", &tap, "up"])?;
        let number = std::fs::read_to_string(format!("/sys/class/net/{tap}/ifindex"))?;
        File::options().read(true).write(true).open(format!("/dev/tap{}", number.trim()))
    }

    /// Returns a command that runs `command` in a broker's namespace.
    pub(super) fn inside(&self, broker: Node, command: &Command) -> Command {
        // `ip netns exec` replaces itself with the program, so the child's process id is the broker's.
        millrace_kit::launch::through("ip", &["netns", "exec", &self.names.namespace(broker)], command)
    }

    /// Connects to an address inside a broker's namespace.
    pub(super) fn connect(&self, broker: Node, address: &str) -> io::Result<TcpStream> {
        let space = File::open(Path::new("/run/netns").join(self.names.namespace(broker)))?;
        let address = address.to_owned();
        // A socket belongs to the namespace in which it was created. Connect on a temporary thread, so that the calling
        // thread does not have to change its namespace.
        let thread = std::thread::spawn(move || {
            move_into_link_name_space(space.as_fd(), Some(LinkNameSpaceType::Network))?;
            addresses::connect(&address)
        });
        thread.join().unwrap_or_else(|_| Err(io::ErrorKind::Other.into()))
    }
}

/// Removes the namespaces and devices of earlier runs that were killed.
fn remove_leftovers() {
    let listed = |folder: &str| {
        let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect::<Vec<_>>()
    };
    let is_left = |name: &str| owner(name).is_some_and(|pid| !Path::new(&format!("/proc/{pid}")).exists());
    for name in listed("/run/netns").iter().filter(|name| is_left(name)) {
        let _ignored = ip(&["netns", "del", name]);
    }
    for name in listed("/sys/class/net").iter().filter(|name| is_left(name)) {
        let _ignored = ip(&["link", "del", name]);
    }
}

/// Returns the id of the process that has created the namespace or device with this name.
fn owner(name: &str) -> Option<u32> {
    let rest = name.strip_prefix(PREFIX)?;
    let end = rest.find(|letter: char| !letter.is_ascii_digit())?;
    rest[..end].parse().ok()
}

fn ip(arguments: &[&str]) -> io::Result<()> {
    let output = Command::new("ip").args(arguments).stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("ip {}: {}", arguments.join(" "), message.trim())))
}

fn failed(source: io::Error) -> BenchError {
    BenchError::Io { address: "network namespaces".to_owned(), operation: "make", source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_contain_the_process_id_and_are_short_enough() {
        let names = Names(4_194_304);
        for name in [names.namespace(3), names.near(3), names.far(3), names.tap(3)] {
            assert_eq!(owner(&name), Some(4_194_304));
            assert!(name.len() <= 15, "{name} is too long for a device");
        }
        assert_eq!(owner("eth0"), None);
        assert_eq!(owner("mrh12"), None);
    }
}
