//! Walks every pool: one user asks for far too much, and the others still work.

use millrace_pools::{Kind, WhenFull};

use super::rig::{Teams, Trial};
use super::{coordinators, partitions, prefix, rules, web, wire};
use crate::common::until;

const BUDGET_KIB: usize = 64 << 10;

/// A new kind does not compile without a trial.
const fn trial(kind: Kind) -> Trial {
    match kind {
        Kind::Connections => wire::CONNECTIONS,
        Kind::Requests => wire::REQUESTS,
        Kind::Responses => wire::RESPONSES,
        Kind::FetchSessions => wire::FETCH_SESSIONS,
        Kind::ShareSessions => wire::SHARE_SESSIONS,
        Kind::RemoteCache => wire::REMOTE_CACHE,
        Kind::HttpConnections => web::HTTP_CONNECTIONS,
        Kind::Searches => web::SEARCHES,
        Kind::Tails => web::TAILS,
        Kind::LockWaits => web::LOCK_WAITS,
        Kind::Producers => partitions::PRODUCERS,
        Kind::Keys => partitions::KEYS,
        Kind::Groups => coordinators::GROUPS,
        Kind::GroupMembers => coordinators::GROUP_MEMBERS,
        Kind::Transactions => coordinators::TRANSACTIONS,
        Kind::OpenTransactions => coordinators::OPEN_TRANSACTIONS,
        Kind::Delayed => coordinators::DELAYED,
        Kind::Schemas => prefix::SCHEMAS,
        Kind::Replicas => rules::REPLICAS,
        Kind::Segments => rules::SEGMENTS,
        Kind::Disk => rules::DISK,
    }
}

/// The memory that the kernel cannot take back.
fn own_kib(teams: &Teams) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", teams.broker.id())).expect("it runs");
    let (_, rest) = status.split_once("RssAnon:").expect("a line");
    rest.split_whitespace().next().and_then(|number| number.parse().ok()).expect("a number")
}

fn walk(kind: Kind) {
    let trial = trial(kind);
    let name = kind.name();
    let others_work = |teams: &Teams| {
        ["blue", "admin"].into_iter().for_each(|user| (trial.work)(teams, user));
        let used = own_kib(teams);
        println!("{name}: {used} KiB");
        assert!(used <= BUDGET_KIB * 12 / 10, "the broker has {used} KiB");
    };
    let teams = Teams::start(trial.settings);
    let metric = |what: &str, more: &str| teams.metric(&format!("millrace_pool_{what}{{pool=\"{name}\"{more}}}"));
    let size = until("the pool's size", || Some(metric("size", "")).filter(|size| *size > 0.0));
    let held = (trial.flood)(&teams, size as usize);
    until("red in the metrics", || (metric("largest_owner", ",owner=\"User:red\"") > 0.0).then_some(()));
    if kind.when_full() == WhenFull::Refuses {
        let health = || teams.must("admin", "GET", "cluster/health", "").to_string();
        // A request that is larger than the room is refused before the pool is full.
        let texts =
            ["is full", "has just lacked room for a request"].map(|state| format!("`{name}` {state}: User:red"));
        until("red in the health", || texts.iter().any(|text| health().contains(text)).then_some(()));
    }
    others_work(&teams);
    let teams = teams.restart();
    drop(held);
    others_work(&teams);
}

#[test]
fn one_user_floods_each_pool_and_the_others_still_work() {
    // `POOL=keys` walks one pool.
    let only = std::env::var("POOL").ok();
    let kinds = Kind::EVERY.iter().copied().filter(|kind| only.as_ref().is_none_or(|only| only == kind.name()));
    let fails = |kind: Kind| {
        let thread = std::thread::Builder::new().name(kind.name().to_owned());
        thread.spawn(move || walk(kind)).expect("a thread").join().is_err()
    };
    let (failed, passed): (Vec<_>, Vec<_>) = kinds.partition(|kind| fails(*kind));
    assert!(failed.is_empty() && !passed.is_empty(), "failed: {failed:?}");
}
