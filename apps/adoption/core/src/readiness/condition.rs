//! The conditions of an adoption's steps.

use std::str::FromStr;

/// A step that has a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Nothing stops it. It tells which conditions would stop a promotion.
    Plan,
    Wait,
    Verify,
    Promote,
    /// A promotion that accepts a loss, or the end of a link after such promotions. Nothing stops it.
    Force,
    Return,
    End,
}

/// A condition of the readiness check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// The source answers.
    Source,
    /// No producer writes.
    Written,
    /// No transaction is open.
    OpenTransactions,
    /// Each open transaction and transactional id can be carried.
    LostTransactions,
    /// All records have arrived.
    Behind,
    /// The copy fits.
    Space,
    /// No mirror has stopped.
    Stopped,
    /// No record was deleted before its copy.
    Gaps,
    /// No topic here has the name of one of the source's.
    Names,
    /// Topics, settings, ACLs and quotas are equal.
    Settings,
    /// No value that matters to clients is refused.
    Values,
    /// The link's user may read ACLs, quotas and users.
    Permissions,
    /// The users can log in.
    Logins,
    /// Resources without ACLs stay open.
    OpenAccess,
    /// No group has members.
    Members,
    /// The groups have their last offsets.
    Offsets,
    /// The fence stops the writers.
    Fence,
    /// The source has nothing above the cuts.
    Stray,
    /// The queues have their settings and their dead-letter topics.
    Queues,
    /// The streams groups can run here, and have their changelogs and repartition topics.
    Streams,
    /// The topics that validate records have their schemas.
    Schemas,
    /// Share groups are carried whole.
    Deliveries,
    /// The source has only logins by SCRAM.
    Mechanisms,
    /// The brokers' limits and defaults are the source's.
    Limits,
    /// No topic is written in an old format.
    Formats,
    /// No group has committed here.
    MovedGroups,
    /// The step leaves no fence or topic behind.
    LeftBehind,
    /// Each committed transaction has arrived in all its partitions.
    TornTransactions,
}

/// Each condition with its name, the fault if it is unmet, and the remedy.
#[rustfmt::skip]
const TABLE: [(Condition, &str, &str, &str); 28] = [
    (Condition::Source, "source", "the source cannot be read",
        "Restore the connection, the login or the permission"),
    (Condition::Written, "written", "producers still write",
        "Stop them. At the source, --fence stops all but super users"),
    (Condition::OpenTransactions, "open-transactions", "a transaction is open",
        "Let it end, or have a promotion carry it with this waiver, so that its producer ends it here"),
    (Condition::LostTransactions, "lost-transactions", "transactions or their ids cannot be carried",
        "Remove the cause. Otherwise they are aborted, and a producer that has checkpointed one loses its records"),
    (Condition::Behind, "behind", "records of the source have not arrived, or were not compared",
        "Wait for the copy, which `millrace adopt status` shows"),
    (Condition::Space, "space", "the disks here may lack room for the copy",
        "Enlarge them, switch on tiered storage, or leave topics out and delete their mirrors"),
    (Condition::Stopped, "stopped", "a mirror has stopped",
        "`millrace adopt recopy TOPIC` copies it anew, if the source still has the topic"),
    (Condition::Gaps, "gaps", "records were deleted before they were copied",
        "Nothing brings them back, and a group that had not read them skips them"),
    (Condition::Names, "names", "topics are not mirrored, since their names exist here",
        "Run `millrace adopt recopy TOPIC`, or promote by name"),
    (Condition::Settings, "settings", "topics, settings, ACLs or quotas have not arrived, or are refused here",
        "Remove the cause"),
    (Condition::Values, "values", "Millrace refuses values that decide which records a topic takes or keeps",
        "Change them at the source"),
    (Condition::Permissions, "permissions", "the source's ACLs, quotas or users were not compared, and groups may be hidden",
        "Give the link's user DESCRIBE and DESCRIBE_CONFIGS on the cluster, or set them up here by hand"),
    (Condition::Logins, "logins", "users of the source cannot log in here",
        "`millrace user add NAME` adds one"),
    (Condition::OpenAccess, "open-access", "the source may allow everyone where no ACL exists, and this cluster allows no one",
        "Add ACLs here, also for transactional ids, or set allow.everyone.if.no.acl.found=true"),
    (Condition::Members, "members", "groups still have members",
        "Stop them"),
    (Condition::Offsets, "offsets", "the offsets of groups have not arrived",
        "Remove the cause, or set them with `millrace group reset-offsets`"),
    (Condition::Fence, "fence", "a fence cannot stop the writers",
        "Stop them yourself, and leave out --fence"),
    (Condition::Stray, "stray", "the source has records that this cluster lacks",
        "Stop their producer, and produce them here, except those that `adopt return` has written and names"),
    (Condition::Queues, "queues", "queues would lack settings or their dead-letter topics",
        "Remove the cause, and mirror and promote a queue's topics together"),
    (Condition::Streams, "streams", "Kafka Streams applications could not run here, or would lose their state",
        "Remove the cause, and mirror and promote an application's internal topics with its sources"),
    (Condition::Schemas, "schemas", "topics validate records, and would refuse all without their schemas",
        "Add _schemas to the link's topics, or register the schemas here with the same ids"),
    (Condition::Deliveries, "deliveries", "share groups are not carried whole",
        "Let the workers finish all jobs first, or those behind an unfinished one may run again"),
    (Condition::Mechanisms, "mechanisms", "the source has ways to log in that no link carries",
        "Set up the same here, or change the clients"),
    (Condition::Limits, "limits", "brokers here may have other limits or defaults",
        "Set the source's values here if clients rely on them"),
    (Condition::Formats, "formats", "topics have message format 0 or 1, which the copy converts, and a return cannot write",
        "Upgrade clients that are older than Kafka 0.11, and raise message.format.version at the source before a return"),
    (Condition::MovedGroups, "moved-groups", "groups keep the offsets that they committed here, not the source's",
        "After a mere trial, delete the group here"),
    (Condition::LeftBehind, "left-behind", "these stay as they are",
        "Remove or carry them by hand, if they matter"),
    (Condition::TornTransactions, "torn-transactions", "the last transactions of producers may be committed in only some partitions",
        "Check the last output of their applications. The broker's log has all these producers"),
];

impl Condition {
    /// All conditions.
    pub fn all() -> impl Iterator<Item = Self> {
        TABLE.iter().map(|row| row.0)
    }

    /// The name, as `--waive` takes it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        TABLE[self as usize].1
    }

    /// The fault, if the condition is unmet.
    #[must_use]
    pub const fn fault(self) -> &'static str {
        TABLE[self as usize].2
    }

    /// The operator's next step, as a sentence without its full stop.
    #[must_use]
    pub const fn remedy(self) -> &'static str {
        TABLE[self as usize].3
    }

    /// Whether the condition stops `step`. Otherwise the step only names it.
    pub(crate) const fn stops(self, step: Step) -> bool {
        match (self, step) {
            // An old format has no sequences, which a return needs to write each record once.
            (Self::Formats, Step::Return) => true,
            // The source does not show whether any client relies on these.
            (Self::Mechanisms | Self::Limits | Self::Formats | Self::MovedGroups | Self::LeftBehind, _)
            | (_, Step::Force)
            // Kafka has no way to meet it.
            | (Self::Deliveries, _)
            // A group that moves finds the same records on both sides.
            | (Self::OpenTransactions | Self::Gaps | Self::Names | Self::Values | Self::Permissions, Step::Wait)
            | (Self::Names, Step::Verify | Step::End)
            // A copy that does not fit pauses by itself, and a promotion needs no fence.
            | (Self::Space | Self::Fence, Step::Plan) => false,
            _ => true,
        }
    }

    /// Whether the condition can come to hold without the operator.
    pub(crate) const fn may_pass(self) -> bool {
        use Condition::{Behind, LostTransactions, Offsets, OpenTransactions, Settings, Source, Written};
        matches!(self, Source | Written | OpenTransactions | LostTransactions | Behind | Settings | Offsets)
    }
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let name = text.trim().replace('_', "-");
        Self::all().find(|one| one.name().eq_ignore_ascii_case(&name)).ok_or_else(|| {
            let names: Vec<&str> = Self::all().map(Self::name).collect();
            format!("there is no condition `{text:.100}`; the names are {}", names.join(", "))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_condition_has_its_own_row_and_stands_in_the_manual() {
        let page = include_str!("../../../../../docs/reference/adoption_conditions.md");
        for (at, condition) in Condition::all().enumerate() {
            assert_eq!((condition as usize, condition.name().to_uppercase().parse()), (at, Ok(condition)));
            assert!(page.contains(&format!("| `{}` |", condition.name())), "{condition:?}");
        }
        assert!("gap".parse::<Condition>().unwrap_err().contains("gaps, names"));
    }
}
