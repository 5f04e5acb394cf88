//! Describes a degraded broker in the same words for health, `explain` and the cluster's status.

use millrace_cluster::vitals::{Degradation, Symptom};
use millrace_cluster::{Directory, Leader};

/// Returns the verdicts that still have an effect. They come from the vitals, since a sick broker may send no report.
pub(crate) fn verdicts(directory: &Directory) -> Vec<Degradation> {
    directory.vitals().degraded().into_iter().filter(|one| !one.is_over || one.is_drained).collect()
}

/// Names the broker, the cause, the figure and the drain, without a full stop.
pub(crate) fn summary(verdict: &Degradation) -> String {
    let Degradation { broker, symptom, is_over, is_drained, quiet_seconds, .. } = *verdict;
    let left = quiet_seconds.map(|seconds| format!(" for {}", time(seconds))).unwrap_or_default();
    match (is_over, is_drained) {
        (true, _) => format!("Broker {broker} has recovered, and is still drained{left}. Its last symptom: {symptom}"),
        (false, true) => format!("Broker {broker} is degraded: {symptom}. It is drained"),
        (false, false) => format!("Broker {broker} is degraded: {symptom}. It is not drained"),
    }
}

/// Returns the operator's steps.
pub(crate) fn advice(verdict: &Degradation) -> String {
    const NETWORK: &str = "packet loss, bandwidth, firewalls and the MTU";
    let id = verdict.broker;
    let end = match verdict.quiet_seconds {
        Some(_) if verdict.is_over => {
            format!("It may then lead again. `millrace cluster undrain {id}` ends the drain now.")
        }
        Some(seconds) => {
            format!("The drain ends {} after the symptom, or with `millrace cluster undrain {id}`.", time(seconds))
        }
        None => "It leads again after a quiet minute, or up to 64 minutes after relapses.".to_owned(),
    };
    if verdict.is_over {
        return end;
    }
    let remedy = match verdict.symptom {
        Symptom::SlowDisk(..) => format!("Check the disk of broker {id} for errors, throttling and other users."),
        Symptom::FailedDisk => format!("Read the errors in the log of broker {id}, repair its disk, and restart it."),
        Symptom::SlowLink(peer, _) | Symptom::CutLink(peer) => {
            format!("Check {NETWORK} between brokers {id} and {peer}. Either end may be at fault.")
        }
        Symptom::SlowLinks(_) => format!("Check {NETWORK} at broker {id}, and whether it lacks CPU time or swaps."),
        Symptom::Clock(_) => format!("Repair the time synchronization (NTP) of broker {id}."),
        Symptom::RefusesClients(_) => format!("Check max.connections and the limit of open files on broker {id}."),
        Symptom::ListenerLost => format!("Check the advertised address of broker {id}, and the firewalls on the way."),
    };
    let drain = match verdict.undrained_seconds {
        _ if verdict.is_drained => format!("Meanwhile it leads only as a last resort. {end}"),
        Some(seconds) => format!("An operator has ended its drain, which can begin again in {}.", time(seconds)),
        None => "Only one broker is drained at a time, and none with broker.degraded.drain.enable=false.".to_owned(),
    };
    format!("{remedy} {drain}")
}

fn time(seconds: u32) -> String {
    if seconds < 120 { format!("{seconds} s") } else { format!("{} min", seconds.div_ceil(60)) }
}

/// Whether the clients of a partition wait for the degraded broker. `waits_for_all` stands for `ack.policy=isr`.
pub(crate) fn slows(verdict: &Degradation, leader: &Leader, waits_for_all: bool, min_in_sync: usize) -> bool {
    let needs_all = waits_for_all || leader.in_sync.len() <= min_in_sync.max(2);
    let is_awaited = |id| id == leader.broker || (needs_all && leader.in_sync.contains(&id));
    let delays = verdict.delays(leader.broker) && is_awaited(verdict.broker);
    match verdict.symptom {
        Symptom::RefusesClients(_) | Symptom::ListenerLost => !verdict.is_over && verdict.broker == leader.broker,
        Symptom::SlowLink(peer, _) | Symptom::CutLink(peer) => delays && is_awaited(peer),
        _ => delays,
    }
}
