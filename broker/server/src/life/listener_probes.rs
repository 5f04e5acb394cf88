//! Checks that the listeners of other brokers still take connections (rule V5). A broker cannot see a firewall in front
//! of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use millrace_cluster::vitals::{Degradation, Symptom};
use millrace_types::BrokerId;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

use crate::state::ServerState;

const INTERVAL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(2);
/// A broker probes so many of the reachable brokers that follow it by id.
const TARGETS: usize = 3;
/// A listener is lost after so many failures in a row.
const FAILURES: u32 = 2;

/// A broker, and the host and port of one of its listeners.
type Listener = (BrokerId, String, u16);

/// Probes for as long as the broker runs.
pub(super) async fn run(shared: Arc<ServerState>) {
    let directory = &shared.node.directory;
    let me = shared.node.settings.broker_id;
    // Only a listener that was reached has an entry, since brokers need no route to the clients' network.
    let mut failures: BTreeMap<Listener, u32> = BTreeMap::new();
    loop {
        sleep(INTERVAL).await;
        let image = directory.image();
        let ring = image.brokers().range(me..).chain(image.brokers().range(..me));
        let targets = ring.filter(|(id, _)| **id != me && directory.is_reachable(**id)).take(TARGETS);
        let listeners = targets.flat_map(|(id, it)| it.endpoints.iter().map(|one| (*id, one.host.clone(), one.port)));
        let results = join_all(listeners.map(|one| async { (connects(&one.1, one.2).await, one) })).await;
        let is_registered = |(id, host, port): &Listener| {
            image.broker(*id).is_some_and(|it| it.endpoints.iter().any(|one| one.host == *host && one.port == *port))
        };
        let vitals = directory.vitals();
        vitals.set_listeners(tally(&mut failures, results, is_registered, &vitals.degraded()));
    }
}

/// Adds one round of probes to `failures`. Returns for each broker with a clear result whether it is reached.
fn tally(
    failures: &mut BTreeMap<Listener, u32>,
    results: Vec<(Option<bool>, Listener)>,
    is_registered: impl Fn(&Listener) -> bool,
    degraded: &[Degradation],
) -> Vec<(BrokerId, bool)> {
    failures.retain(|listener, _| is_registered(listener));
    let mut reached = BTreeMap::new();
    let mut never_reached = Vec::new();
    for (result, listener) in results {
        let count = match (result, failures.get(&listener)) {
            (Some(true), _) => 0,
            (Some(false), Some(count)) => count.saturating_add(1),
            (Some(false), None) => {
                never_reached.push(listener.0);
                continue;
            }
            (None, _) => continue,
        };
        *reached.entry(listener.0).or_insert(true) &= count < FAILURES;
        failures.insert(listener, count);
    }
    // This process may have started after the loss.
    for one in degraded.iter().filter(|one| one.symptom == Symptom::ListenerLost) {
        if never_reached.contains(&one.broker) {
            reached.entry(one.broker).or_insert(false);
        }
    }
    // If several are lost and none is reached, the fault is more likely here, or in a part that all brokers share.
    let is_telling = reached.len() == 1 || reached.values().any(|is_reached| *is_reached);
    reached.into_iter().filter(|_| is_telling).collect()
}

/// `None` if the name has no address, or only one that means another machine to each of its users.
async fn connects(host: &str, port: u16) -> Option<bool> {
    let addresses = timeout(TIMEOUT, lookup_host((host, port))).await.ok()?.ok()?;
    let addresses: Vec<_> = addresses.filter(|address| !address.ip().is_loopback()).collect();
    addresses.first()?;
    Some(matches!(timeout(TIMEOUT, TcpStream::connect(addresses.as_slice())).await, Ok(Ok(_))))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: BrokerId = BrokerId(2);

    fn probe(is_reached: bool) -> Vec<(Option<bool>, Listener)> {
        vec![(Some(is_reached), (PEER, "broker2.test".to_owned(), 9092))]
    }

    #[test]
    fn a_lost_listener_stays_lost_after_a_restart_of_its_broker() {
        let mut failures = BTreeMap::new();
        let mut round = |results| tally(&mut failures, results, |_| true, &[]);
        assert_eq!(round(probe(true)), [(PEER, true)]);
        assert_eq!(round(probe(false)), [(PEER, true)]);
        assert_eq!(round(probe(false)), [(PEER, false)]);
        // A broker that is down gets no probe.
        assert!(round(Vec::new()).is_empty());
        assert_eq!(round(probe(false)), [(PEER, false)]);
        assert_eq!(round(probe(true)), [(PEER, true)]);
    }

    #[test]
    fn a_listener_that_was_never_reached_is_lost_only_with_a_verdict() {
        let verdict = Degradation::new(PEER, Symptom::ListenerLost, true);
        let mut failures = BTreeMap::new();
        assert!(tally(&mut failures, probe(false), |_| true, &[]).is_empty());
        assert_eq!(tally(&mut failures, probe(false), |_| true, &[verdict]), [(PEER, false)]);
    }
}
