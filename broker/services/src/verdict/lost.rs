//! Advises on a broker that is down. The commands that work depend on the operation that already removes it.

use std::collections::BTreeSet;

use millrace_metadata::Image;
use millrace_metadata::membership::OperationKind;
use millrace_metadata::moves::sign_of_cut;
use millrace_types::BrokerId;

/// Returns the advice for the broker `id`, one of those that are `down`. `has_leaderless` tells that one of its
/// partitions has no leader.
pub(super) fn advice(image: &Image, down: &[BrokerId], id: BrokerId, has_leaderless: bool) -> String {
    let start =
        format!("Start broker {id}, with an empty data directory, --broker-id {id} and --join if its disk is lost.");
    // A decommission would be refused if the other brokers are too few for the replicas. A replacement does not end
    // before each partition has a leader.
    let flag = if has_leaderless { " --no-wait" } else { "" };
    let replace =
        format!("Or let a new broker join, and give it the replicas: `millrace cluster replace {id} NEW{flag}`.");
    let removal = image.membership().operation_of(id).filter(|one| one.kind.leaving().is_some());
    let otherwise = match removal.map(|one| (one.number, one.kind)) {
        Some((number, OperationKind::Heal { .. })) => {
            format!("Until then, operation {number} (heal) moves its replicas to other brokers. {replace}")
        }
        Some((number, kind)) => format!("Operation {number} ({}) removes it in either case.", kind.name()),
        None => match sign_of_cut(image, &down.iter().copied().collect::<BTreeSet<_>>()) {
            Some(sign) => format!("{replace} The cluster does not heal by itself while {sign}."),
            None => replace,
        },
    };
    format!(
        "{start} {otherwise} If it runs already, keep its data, and look for refused certificates or keys in its log."
    )
}
