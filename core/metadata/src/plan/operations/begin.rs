//! Plans `Begin`. An operator's request for which too few brokers would remain is refused at once, with an error that
//! says what to do (membership P5).
//!
//! A request for an operation can be repeated safely. If an operation with the same aim is running, the request returns
//! that operation's number, and may change its copy rate. If a decommission is requested again after it has ended, the
//! request returns the earlier number too, provided that it is among the last 32 ended operations.
//!
//! A broker is the subject of at most one operation. A decommission or replacement supersedes a drain or heal. A heal
//! supersedes a drain, since a drained broker may never return. At most 128 operations run at a time, and only one of
//! them is a rebalance.
//!
//! No operation begins that would leave no broker with data. A decommission or replacement is also refused if too few
//! brokers would remain for a partition's replicas, or for a witness that the operator has asked for. A heal begins all
//! the same, since no operator would read its refusal. A partition without a reachable replica prevents no operation.
//!
//! `__consumer_offsets` and `__transaction_state` lose replicas even without `reduce_replicas`, and a rebalance raises
//! them towards their configured replication factors again. Producers see no error when a partition has fewer replicas,
//! because `min.insync.replicas` is capped at the number of voters with data (rules R9 and R10).

use millrace_mutation::mutation;
use millrace_types::{BrokerId, ErrorCode};

use crate::apply::apply_change;
use crate::entry::Change;
use crate::image::Image;
use crate::membership::{Ended, MembershipChange, MembershipResult, Operation, OperationKind};
use crate::moves::{lacks_receiver, lacks_witness_host, may_lower};
use crate::outcome::{CommandResult, ItemError, Outcome};
use crate::plan::CommandPlan;
use crate::topic::{Assignment, Topic};

/// The most operations in progress.
const MAX_OPERATIONS: usize = 128;

/// The maximum number of partitions that an error message lists by name.
const MAX_NAMED: usize = 5;

pub(in crate::plan) fn begin(image: &Image, kind: OperationKind, bytes_per_second: Option<u64>) -> CommandPlan {
    match changes(image, kind, bytes_per_second) {
        Ok((number, changes)) => CommandPlan::new(
            changes.into_iter().map(Change::Membership).collect(),
            CommandResult::Membership(MembershipResult::Begun(number)),
        ),
        Err(error) => CommandPlan { entry: None, result: CommandResult::Failed(error) },
    }
}

fn invalid<T>(text: impl Into<String>) -> Outcome<T> {
    Err(ItemError::new(ErrorCode::InvalidRequest, text))
}

/// Returns the number of the operation, and the changes that begin it.
fn changes(image: &Image, kind: OperationKind, bytes_per_second: Option<u64>) -> Outcome<(u64, Vec<MembershipChange>)> {
    let membership = image.membership();
    if bytes_per_second == Some(0) {
        return invalid("The rate of an operation must be at least 1 byte per second.");
    }
    if let Some(number) = removed_by(image, kind) {
        return Ok((number, Vec::new()));
    }
    if kind.is_automatic_rebalance() && !membership.operations.is_empty() {
        return invalid("An automatic rebalance does not begin beside another operation.");
    }
    let rival = membership.operations.values().find(|other| other.kind.subject() == kind.subject());
    if let Some(automatic) = rival.filter(|rival| rival.kind.is_automatic_rebalance()) {
        // An operator's rebalance takes the automatic one over, with the moves that are under way.
        check_kind(image, kind)?;
        let taken = Operation { kind, bytes_per_second, ..automatic.clone() };
        return Ok((taken.number, vec![MembershipChange::BeginOperation(taken)]));
    }
    if let Some(same) = rival.filter(|rival| is_same_aim(rival.kind, kind)) {
        // Repeating a request can change the rate limit, or add the permission to reduce replicas. If the repeat omits
        // either option, the earlier value stays.
        let kind =
            if matches!(kind, OperationKind::Decommission { reduce_replicas: true, .. }) { kind } else { same.kind };
        let again = Operation { kind, bytes_per_second: bytes_per_second.or(same.bytes_per_second), ..same.clone() };
        return Ok((
            same.number,
            (again != *same).then_some(MembershipChange::BeginOperation(again)).into_iter().collect(),
        ));
    }
    let superseded = match rival {
        Some(rival) if supersedes(kind, rival.kind) => {
            Some(MembershipChange::EndOperation(rival.number, Ended::Cancelled))
        }
        Some(Operation { number, kind, .. }) => {
            let whose = kind.subject().map_or_else(String::new, |id| format!(" of broker {id}"));
            let text =
                format!("Operation {number}, a {}{whose}, is in progress. Wait for it, or cancel it.", kind.name());
            return Err(ItemError::new(ErrorCode::ReassignmentInProgress, text));
        }
        None if membership.operations.len() >= MAX_OPERATIONS => {
            let text = format!("{MAX_OPERATIONS} operations are in progress. Wait until one has ended.");
            return Err(ItemError::new(ErrorCode::ThrottlingQuotaExceeded, text));
        }
        None => None,
    };
    check_kind(image, kind)?;
    let operation = Operation { number: membership.last_operation + 1, kind, bytes_per_second, moved: 0 };
    let number = operation.number;
    let mut changes: Vec<_> = superseded.into_iter().chain([MembershipChange::BeginOperation(operation)]).collect();
    if let Some(subject) = kind.leaving() {
        let mut after = image.clone();
        for change in &changes {
            apply_change(&mut after, &Change::Membership(change.clone()))
                .or_else(|error| invalid(error.to_string()))?;
        }
        check_departure(&after, kind, subject)?;
    } else if image.brokers().len() == 1 {
        // A single broker is already balanced, so end the operation in the same entry. Otherwise it might never end:
        // operations are run by the code that connects brokers to each other, and a single broker may run without that
        // code.
        changes.push(MembershipChange::EndOperation(number, Ended::Done));
    }
    Ok((number, changes))
}

/// If `kind` asks to remove a broker that an equal operation has already removed, returns that operation's number. A
/// client that retries after a timeout then gets the number instead of an error.
fn removed_by(image: &Image, kind: OperationKind) -> Option<u64> {
    kind.leaving().filter(|id| image.broker(*id).is_none())?;
    let mut done = image.membership().ended.iter().rev().filter(|one| one.ended == Ended::Done);
    done.find(|one| is_same_aim(one.operation.kind, kind)).map(|one| one.operation.number)
}

fn is_same_aim(one: OperationKind, other: OperationKind) -> bool {
    use OperationKind::Decommission;
    one == other
        || matches!((one, other), (Decommission { broker, .. }, Decommission { broker: same, .. }) if broker == same)
}

/// Whether the operation `new` replaces `old`, which concerns the same broker. Moves that `old` has begun continue.
const fn supersedes(new: OperationKind, old: OperationKind) -> bool {
    use OperationKind::{Decommission, Drain, Heal, Replace};
    matches!(
        (new, old),
        (Decommission { .. } | Replace { .. }, Drain { .. } | Heal { .. }) | (Heal { .. }, Drain { .. })
    )
}

fn check_registered(image: &Image, id: BrokerId) -> Outcome<()> {
    if image.broker(id).is_some() {
        return Ok(());
    }
    let text = if image.membership().has_removed_id(id) {
        format!("Broker {id} was already removed from the cluster.")
    } else {
        format!("Broker {id} is not registered. `millrace cluster status` lists the brokers.")
    };
    Err(ItemError::new(ErrorCode::BrokerIdNotRegistered, text))
}

fn check_kind(image: &Image, kind: OperationKind) -> Outcome<()> {
    kind.subject().map_or(Ok(()), |id| check_registered(image, id))?;
    crate::plan::apps::check_operation(image, kind)?;
    let holds_data = |id: BrokerId| image.broker(id).is_some_and(|broker| broker.holds_data());
    let brokers = image.data_brokers().count();
    match kind {
        OperationKind::Drain { broker } if image.brokers().len() == 1 => {
            invalid(format!("Broker {broker} is the only broker, so no other can lead its partitions."))
        }
        OperationKind::Replace { old, new } if old == new => invalid(format!("Broker {old} cannot replace itself.")),
        OperationKind::Replace { new, .. } if image.membership().is_leaving(new) => {
            invalid(format!("Broker {new} is leaving the cluster, so it cannot replace another."))
        }
        OperationKind::Replace { old, new } => {
            check_registered(image, new)?;
            if holds_data(old) == holds_data(new) {
                return Ok(());
            }
            invalid(format!("Broker {new} cannot replace broker {old}: one holds data, and the other is a witness."))
        }
        OperationKind::Rebalance { replicas: Some(count) } if usize::from(count) > brokers => {
            let text = format!("Partitions cannot have {count} replicas: {brokers} broker(s) can hold one.");
            Err(ItemError::new(ErrorCode::InvalidReplicationFactor, text))
        }
        OperationKind::Heal { broker, start } if !super::is_still_lost(image, broker, start) => {
            invalid(format!("Broker {broker} is not lost: it is reachable, or has started again."))
        }
        _ => Ok(()),
    }
}

/// Checks that enough brokers remain without the leaving broker `subject`. `image` must already contain the new
/// operation.
fn check_departure(image: &Image, kind: OperationKind, subject: BrokerId) -> Outcome<()> {
    let brokers = image.data_brokers().count();
    if brokers == 0 {
        return invalid(format!("Broker {subject} cannot leave: no other broker would hold data. Add a broker first."));
    }
    if does_what_it_can(kind) {
        return Ok(());
    }
    let remedy = "Add a broker first, or decommission with --reduce-replicas.";
    let holds_data = image.broker(subject).is_some_and(|broker| broker.holds_data());
    let is_short = |topic: &Topic, known: &Assignment| {
        holds_data && known.target_replicas().len() > brokers && !may_lower(kind, topic) && lacks_receiver(image, known)
    };
    if let Some(names) = named(image, is_short) {
        let text = format!(
            "Without broker {subject}, {brokers} broker(s) remain: too few for the replicas of {names}. {remedy}"
        );
        return Err(ItemError::new(ErrorCode::InvalidReplicationFactor, text));
    }
    let loses_witness = |topic: &Topic, known: &Assignment| {
        known.target_witness() == Some(subject) && lacks_witness_host(image, known, subject) && !may_lower(kind, topic)
    };
    named(image, loses_witness).map_or(Ok(()), |names| {
        let text = format!("Without broker {subject}, no broker can hold the witness of {names}. {remedy}");
        Err(ItemError::new(ErrorCode::InvalidReplicationFactor, text))
    })
}

/// Whether the operation begins although too few brokers remain for some partitions.
#[mutation(HealAllOrNothing => false)]
fn does_what_it_can(kind: OperationKind) -> bool {
    matches!(kind, OperationKind::Heal { .. })
}

/// Names the first few partitions that meet `condition`, for an error message, as in "t-0, t-1 and 7 more". Returns
/// `None` if no partition meets it.
fn named(image: &Image, condition: impl Fn(&Topic, &Assignment) -> bool) -> Option<String> {
    let mut found = image.topics().flat_map(|topic| {
        let meeting = topic.partitions.iter().enumerate().filter(|(_, known)| condition(topic, known));
        meeting.map(|(number, _)| (&topic.name, number))
    });
    let first: Vec<String> = found.by_ref().take(MAX_NAMED).map(|(name, number)| format!("{name}-{number}")).collect();
    let more = match found.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!first.is_empty()).then(|| first.join(", ") + &more)
}
