//! Decides which full pools the operator must hear of.
//!
//! `millrace cluster status` leaves out `fetch_sessions` and `http_connections`, because these pools only evict old
//! entries when full.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_cluster::concern::Concern;
use millrace_pools::{Kind, Owner, Pool, Pools, Unit, Usage, WhenFull};
use millrace_types::Instant;
use parking_lot::Mutex;

/// How long a refusal counts. A large request is refused before the pool is full.
const RECENT: Duration = Duration::from_secs(10);

/// Shorter waits are the normal way to slow a burst down.
const SUSTAINED: Duration = Duration::from_secs(30);

/// The recent past of the pools. It must be read every few seconds, since a refusal is dated when it is first seen.
#[derive(Debug, Default)]
pub(crate) struct PoolWatch(Mutex<BTreeMap<Kind, Past>>);

#[derive(Debug, Default)]
struct Past {
    refusals: u64,
    refused_at: Option<Instant>,
    short_since: Option<Instant>,
    was_alarming: bool,
}

/// The state of a pool that has a limit.
#[derive(Debug)]
pub struct PoolState {
    /// The pool.
    pub kind: Kind,
    /// Its figures.
    pub usage: Usage,
    /// Whether the cluster's health names it.
    pub is_alarming: bool,
}

impl PoolWatch {
    pub(crate) fn read(&self, pools: &Pools, now: Instant) -> Vec<PoolState> {
        let mut pasts = self.0.lock();
        let state = |pool: &Pool| {
            let kind = pool.kind();
            let usage = pool.usage();
            let past = pasts.entry(kind).or_default();
            let state = PoolState { is_alarming: past.note(kind.when_full(), &usage, now), kind, usage };
            // Many responses have no field for a message. The pool `disk` logs its refusals itself, with the topic.
            if !std::mem::replace(&mut past.was_alarming, state.is_alarming) && state.is_alarming && kind != Kind::Disk
            {
                let Concern { summary, advice, .. } = state.concern();
                tracing::warn!(reason = summary, advice, "clients lack room in a pool");
            }
            state
        };
        pools.iter().filter(|pool| pool.size() != usize::MAX).map(state).collect()
    }
}

impl Past {
    /// Returns whether the pool is alarming.
    fn note(&mut self, when_full: WhenFull, usage: &Usage, now: Instant) -> bool {
        if std::mem::replace(&mut self.refusals, usage.refusals) != usage.refusals {
            self.refused_at = Some(now);
        }
        let is_short = usage.is_full || self.refused_at.is_some_and(|at| now < at.after(RECENT));
        self.short_since = is_short.then_some(self.short_since.unwrap_or(now));
        match when_full {
            WhenFull::Refuses => is_short,
            WhenFull::Waits => self.short_since.is_some_and(|since| now >= since.after(SUSTAINED)),
            WhenFull::Evicts => false,
        }
    }
}

impl PoolState {
    pub(crate) fn concern(&self) -> Concern {
        let Usage { size, largest, is_full, .. } = &self.usage;
        let unit = if self.kind.unit() == Unit::Bytes { "bytes" } else { "places" };
        let state = if *is_full { "is full" } else { "has just lacked room for a request" };
        let holder = largest.as_ref().map(|(owner, held)| format!(": {owner} holds {held} of its {size} {unit}"));
        let summary = format!("the pool `{}` {state}{}", self.kind.name(), holder.unwrap_or_default());
        let topic = if let Some((Owner::Topic(name), _)) = largest { Some(name.to_string()) } else { None };
        Concern { topic, ..Concern::new("pool-full", summary, &advice(self.kind)) }
    }
}

/// The configurations of groups are in the metadata, so their pool is none of the broker's.
pub(crate) fn group_configs_concern(image: &millrace_metadata::Image) -> Option<Concern> {
    let owner = image.owner_without_room_for_group_configs()?;
    let summary = format!("the room for configurations of groups is full: {owner} holds the most");
    Some(Concern::new("pool-full", summary, "Let that owner delete the configurations of unused groups."))
}

fn advice(kind: Kind) -> String {
    let release = match kind {
        Kind::Disk => {
            return "Lower the retention of the largest owner's topics, or enlarge the disk. If max.log.bytes is set, \
                    raise it."
                .into();
        }
        Kind::Connections | Kind::HttpConnections => "close the connections that it no longer uses",
        Kind::Producers => "reuse its producers",
        Kind::Transactions | Kind::OpenTransactions => {
            return "Let the largest owner use fewer transactional ids, lower transactional.id.expiration.ms, or raise \
                    transaction.state.total.bytes.".into();
        }
        Kind::Groups => {
            return "`millrace group delete --idle 1h` lists the unused groups, and deletes them with --yes. Or raise \
                    group.state.total.bytes."
                .into();
        }
        Kind::GroupMembers => {
            return "Let the largest owner stop unused consumers, or raise group.state.total.bytes.".into();
        }
        Kind::Replicas => {
            return "Let the largest owner delete topics, or raise memory.budget.bytes or max.replicas.".into();
        }
        Kind::Keys => "delete keys",
        Kind::Schemas => "delete old versions permanently",
        Kind::Segments => "raise segment.bytes and segment.ms of its topics, whose small values have no effect now",
        Kind::Delayed => "delay fewer jobs",
        _ => "keep fewer requests open",
    };
    format!("Let the largest owner {release}. Or raise the pool's limit; most follow memory.budget.bytes.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_alarm_at_once_waits_when_they_last_and_evictions_never() {
        let alarms = |when_full| {
            let mut past = Past::default();
            let idle = Pool::new(Kind::Keys, 100).usage();
            let samples = [(0, 0, false), (1, 1, false), (10, 1, false), (11, 1, false), (20, 1, true), (50, 1, true)];
            samples.map(|(second, refusals, is_full)| {
                let usage = Usage { refusals, is_full, ..idle.clone() };
                past.note(when_full, &usage, Instant::from_micros(second * 1_000_000))
            })
        };
        assert_eq!(alarms(WhenFull::Refuses), [false, true, true, false, true, true]);
        assert_eq!(alarms(WhenFull::Waits), [false, false, false, false, false, true]);
        assert_eq!(alarms(WhenFull::Evicts), [false; 6]);
    }
}
