//! Words why a partition cannot move off a broker that is down and leaving, and the remedies (membership P5). The health
//! and `explain` share these sentences.

use millrace_metadata::membership::OperationKind;
use millrace_metadata::moves::{Shortage, shortage};
use millrace_metadata::{Assignment, Image, Topic, is_internal};
use millrace_types::BrokerId;
use millrace_types::shell::fill;

/// The reason why a partition stays on the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    OnlyReplica,
    NoLeader,
    Short(Shortage),
    /// The operation reports that none of its moves advances.
    Waits,
}

/// A partition's obstacle to the removal of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Unmovable {
    pub(crate) broker: BrokerId,
    pub(crate) reason: Reason,
    /// The number and the kind of the operation.
    pub(crate) operation: (u64, &'static str),
    /// Whether the cluster accepts a decommission of the broker. It does not during a replacement.
    pub(crate) may_decommission: bool,
}

impl Unmovable {
    /// Returns the reason why the partition cannot move off `broker`, which is down. `waits` tells whether the operation
    /// with a number reports that it waits.
    pub(crate) fn of(
        image: &Image,
        topic: &Topic,
        known: &Assignment,
        broker: BrokerId,
        has_leader: bool,
        waits: impl Fn(u64) -> bool,
    ) -> Option<Self> {
        let operation = image.membership().operation_of(broker).filter(|one| one.kind.leaving().is_some())?;
        known.involved().find(|id| *id == broker)?;
        let reason = match shortage(image, topic, known) {
            _ if known.involved().all(|id| id == broker) => Reason::OnlyReplica,
            _ if !has_leader => Reason::NoLeader,
            Some(short) => Reason::Short(short),
            None if waits(operation.number) => Reason::Waits,
            None => return None,
        };
        let may_decommission = !matches!(operation.kind, OperationKind::Replace { .. });
        Some(Self { broker, reason, operation: (operation.number, operation.kind.name()), may_decommission })
    }

    /// Says that the operation cannot move `what`, and why.
    pub(crate) fn summary(self, what: &str) -> String {
        let Self { broker, operation: (number, kind), .. } = self;
        let why = match self.reason {
            Reason::OnlyReplica => "that broker has the only replica",
            Reason::NoLeader => "a move needs a leader",
            Reason::Short(Shortage::Replica) => "too few brokers remain for the replication factor",
            Reason::Short(Shortage::Witness) => "no other broker can hold the witness",
            Reason::Waits => "the moves do not advance",
        };
        format!("Operation {number} ({kind}) cannot move {what} off broker {broker}, since {why}")
    }

    /// Names the remedies for the partitions of `topics`.
    pub(crate) fn advice(self, topics: &[String]) -> String {
        let Self { broker, operation: (number, _), .. } = self;
        match self.reason {
            Reason::OnlyReplica => format!(
                "Start broker {broker}. If its disk is lost, start it with an empty data directory, --broker-id \
                 {broker} and --join: only records in a remote store then return.{}",
                advice_to_delete(topics)
            ),
            Reason::NoLeader => {
                let topic = topics.first().map_or("TOPIC", String::as_str);
                let text =
                    "Start the brokers that are down. `millrace explain TOPIC` shows the remedies if they are lost.";
                fill(text, &[("TOPIC", topic)])
            }
            Reason::Short(_) if self.may_decommission => format!(
                "Start broker {broker}, or let a new broker join. Or accept fewer voters: `millrace cluster \
                 decommission {broker} --reduce-replicas --no-wait`."
            ),
            Reason::Short(_) => "Let a new broker join.".to_owned(),
            Reason::Waits => format!(
                "`millrace cluster status` names the cause in the line of operation {number}, such as a broker that is \
                 down or lacks disk space."
            ),
        }
    }
}

/// Offers to delete `topics`, in a sentence with a leading space. Empty if all are internal.
pub(crate) fn advice_to_delete(topics: &[String]) -> String {
    let names: Vec<&str> = topics.iter().map(String::as_str).filter(|name| !is_internal(name)).collect();
    if names.is_empty() {
        return String::new();
    }
    format!(" Or give up whole topics, with their intact partitions: `millrace topic delete {}`.", operands(&names))
}

/// Writes topic names as the last words of a command. Only behind `--` may a name begin with a hyphen.
fn operands(names: &[&str]) -> String {
    let separator = if names.iter().any(|name| name.starts_with('-')) { "-- " } else { "" };
    format!("{separator}{}", names.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deletion_leaves_out_internal_topics_and_takes_no_name_for_a_flag() {
        let advice = |names: &[&str]| advice_to_delete(&names.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(advice(&["__consumer_offsets"]), "");
        assert!(advice(&["a", "-b", "__consumer_offsets"]).ends_with("topic delete -- a -b`."));
    }
}
