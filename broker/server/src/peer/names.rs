//! Resolves the host names of other brokers.
//!
//! If the first name server is down, a lookup takes longer than the connect timeout. So a lookup continues after its
//! connection attempt has given up, and the result is cached for later attempts.
//!
//! Each name has at most one lookup in progress, on a thread of its own. So a slow lookup does not delay connections to
//! other brokers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;

use tokio::sync::watch;
use tokio::task::spawn_local;

use crate::config::PeerAddress;

/// A future that yields the result of a DNS lookup.
type Answer = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>>>>;

/// The cached DNS results for one host name.
#[derive(Debug, Clone, Default)]
pub(super) struct CachedAddresses {
    /// The addresses from the last successful lookup.
    pub(super) addresses: Vec<SocketAddr>,
    /// The error of the last look-up, if it found no address.
    pub(super) failure: Option<String>,
}

#[derive(Debug, Default)]
struct Name {
    known: watch::Sender<CachedAddresses>,
    is_asked: Cell<bool>,
}

/// A cache of resolved peer addresses, keyed by host name and port.
pub(super) struct DnsCache {
    resolve: Box<dyn Fn(PeerAddress) -> Answer>,
    names: RefCell<BTreeMap<String, Rc<Name>>>,
}

impl DnsCache {
    /// Creates an empty cache of host names that uses the operating system's resolver.
    pub(super) fn of_system() -> Self {
        Self::new(|address| {
            Box::pin(async move { Ok(tokio::net::lookup_host((address.host(), address.port())).await?.collect()) })
        })
    }

    /// Creates an empty cache of host names that uses `resolve` for lookups.
    pub(super) fn new(resolve: impl Fn(PeerAddress) -> Answer + 'static) -> Self {
        Self { resolve: Box::new(resolve), names: RefCell::default() }
    }

    /// Subscribes to the addresses of a host name, and starts a look-up unless one is running.
    pub(super) fn look_up(&self, address: &PeerAddress) -> watch::Receiver<CachedAddresses> {
        let name = Rc::clone(self.names.borrow_mut().entry(address.to_string()).or_default());
        let known = name.known.subscribe();
        if !name.is_asked.replace(true) {
            name.known.send_if_modified(|known| {
                known.failure = None;
                false
            });
            let answer = (self.resolve)(address.clone());
            drop(spawn_local(async move { name.learn(answer.await) }));
        }
        known
    }
}

impl Name {
    /// Stores the result of a look-up. After a failure the previous addresses stay.
    fn learn(&self, answer: io::Result<Vec<SocketAddr>>) {
        self.is_asked.set(false);
        self.known.send_if_modified(|known| match answer {
            Ok(found) if !found.is_empty() => {
                let is_same =
                    found.len() == known.addresses.len() && found.iter().all(|one| known.addresses.contains(one));
                known.addresses = found;
                !is_same
            }
            Ok(_) => known.fail("the host has no address".to_owned()),
            Err(error) => known.fail(error.to_string()),
        });
    }
}

impl CachedAddresses {
    /// Records a failed lookup; returns whether waiting connection attempts must be woken.
    fn fail(&mut self, why: String) -> bool {
        self.failure = Some(why);
        self.addresses.is_empty()
    }
}
