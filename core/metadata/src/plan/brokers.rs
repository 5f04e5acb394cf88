//! Plans the commands that give a broker its id (admission), register it, remove it, and finalize an upgrade.
//!
//! Each registration gives the broker's process a start number. The number is one more than the broker's previous start
//! number, or its *incarnation* if that is higher. The incarnation is the count of starts that its data directory
//! keeps. A process that registers a second time keeps its number.

use millrace_mutation::mutation;
use millrace_types::{BrokerId, DirectoryId, ErrorCode};

use super::membership::{done, duty_of, removal};
use super::{CommandPlan, internal_topic, operations};
use crate::broker::Broker;
use crate::entry::Change;
use crate::force::SKIPPED_NUMBERS;
use crate::image::Image;
use crate::membership::{
    Admission, Applicant, Feature, MAX_BROKER_ID, MembershipChange, MembershipCommand, MembershipResult, OperationKind,
    returned_directory,
};
use crate::outcome::CommandResult;

/// The most brokers that are admitted and not yet registered.
const MAX_ADMITTED: usize = 256;

/// Plans a membership command. In a cluster that comes from release 0.1.0, every command except a finalization is
/// refused, because that release could not read the resulting entry (membership U5).
pub(super) fn plan(image: &Image, command: MembershipCommand) -> CommandPlan {
    match command {
        MembershipCommand::Finalize => finalize(image, &[]),
        MembershipCommand::FinalizeWithout(lost) => finalize(image, &lost),
        _ if !image.membership().supports(Feature::DynamicMembership) => CommandPlan::refused(
            ErrorCode::UnsupportedVersion,
            "The cluster's upgrade is not finalized. Upgrade all brokers, then run `millrace cluster finalize`.",
        ),
        MembershipCommand::Open => done((!image.membership().is_open()).then_some(MembershipChange::Open)),
        MembershipCommand::Admit(applicant) => admit(image, applicant),
        MembershipCommand::Forget(id) => forget(image, id),
        MembershipCommand::ForgetAdmission(id, directory) => {
            let admitted = image.membership().admitted.get(&id).filter(|one| one.directory == directory);
            done(admitted.map(|_| MembershipChange::ForgetAdmission(id)))
        }
        MembershipCommand::Begin { kind, bytes_per_second } => operations::begin(image, kind, bytes_per_second),
        MembershipCommand::Cancel(number) => operations::cancel(image, number),
        MembershipCommand::Move { operation, moves, stuck } => {
            operations::start_moves(image, operation, &moves, &stuck)
        }
        MembershipCommand::Finish(number) => operations::finish(image, number),
        MembershipCommand::AddWitnesses => super::reassignments::add_witnesses(image),
        MembershipCommand::AddSchemaIds(_) if !image.membership().supports(Feature::SchemaIdRanges) => {
            let text = "This needs a finalized upgrade: run `millrace cluster finalize`.";
            CommandPlan::refused(ErrorCode::UnsupportedVersion, text)
        }
        MembershipCommand::AddSchemaIds(ranges) => {
            done((!image.membership().schema_ids.includes(&ranges)).then_some(MembershipChange::AddSchemaIds(ranges)))
        }
        MembershipCommand::ReserveProducerIds => CommandPlan::new(
            vec![Change::Membership(MembershipChange::ReserveProducerIds)],
            CommandResult::Membership(MembershipResult::Reserved(image.membership().producer_id_ranges)),
        ),
    }
}

/// Replaces the claim [`Broker::COPY_OF`] by its result. A process that registers a second time keeps its result.
fn judge_move(image: &Image, broker: &Broker) -> Broker {
    let mut judged = broker.without_move();
    let known = image.broker(broker.id).filter(|known| known.directory == broker.directory);
    let is_true = |(known, claim): (&Broker, &String)| {
        if known.incarnation == broker.incarnation { known.has_moved() } else { is_last_start(known, claim) }
    };
    if known.zip(broker.policy.get(Broker::COPY_OF)).is_some_and(is_true) {
        judged.policy.insert(Broker::MOVED.to_owned(), broker.incarnation.to_string());
    }
    judged
}

/// Whether the original has registered no start after the one that was copied (M19).
#[mutation(OldCopyHasMoved => true)]
fn is_last_start(known: &Broker, copied: &str) -> bool {
    copied.parse() == Ok(known.incarnation)
}

pub(super) fn register(image: &Image, broker: &Broker) -> CommandPlan {
    let broker = judge_move(image, broker);
    let is_newer = |other: &Broker| other.directory == broker.directory && other.incarnation > broker.incarnation;
    if image.broker(broker.id).is_some_and(is_newer) {
        return CommandPlan::refused(ErrorCode::StaleBrokerEpoch, "A later process of this broker has registered.");
    }
    if is_removed(image, broker.directory) || image.is_vacated(broker.id) {
        return refused_as_removed();
    }
    let is_known = image.broker(broker.id) == Some(&broker);
    // A data directory can end up with two broker ids. The cluster gives it an id, but the answer is delayed and the
    // cluster forgets that id. The broker asks again and is given a second id, and then the first answer arrives. So
    // release every id of this directory except the one that it registers with.
    let admitted = image.membership().admitted.iter();
    let unused = admitted.filter(|(id, admission)| **id != broker.id && admission.directory == broker.directory);
    let mut changes: Vec<Change> =
        unused.map(|(id, _)| Change::Membership(MembershipChange::ForgetAdmission(*id))).collect();
    changes.extend(skipped_starts(image, broker.id));
    changes.extend((!is_known).then_some(Change::RegisterBroker(broker)));
    CommandPlan::new(changes, CommandResult::Registered)
}

/// Lets a new broker of a forced log skip the starts that lost entries may have given to its id (M16).
#[mutation(NewcomerRepeatsStarts => None)]
fn skipped_starts(image: &Image, id: BrokerId) -> Option<Change> {
    let skipped = (id, image.generation() * SKIPPED_NUMBERS);
    let all = || image.starts.iter().map(|(id, start)| (*id, *start)).chain([skipped]).collect();
    (image.generation() > 0 && image.start_of(id).is_none()).then(|| Change::BrokerStarts(all()))
}

/// Whether the directory belongs to a removed broker. Its replicas are outdated, so it must not return.
#[mutation(RegisterRemoved => false)]
fn is_removed(image: &Image, directory: DirectoryId) -> bool {
    image.membership().has_removed(directory)
}

fn refused_as_removed() -> CommandPlan {
    let text = "This broker was removed from the cluster. Start it on an empty data directory to join again.";
    CommandPlan::refused(ErrorCode::BrokerIdNotRegistered, text)
}

/// Raises the feature level. The entry also repeats the registration of every broker.
///
/// Release 0.1.0 omits peer addresses and feature levels from its snapshots. A broker that loaded such a snapshot gets
/// them back from the repeated registrations (membership U3). The operator has declared the brokers `lost`, which may
/// therefore have an earlier release.
fn finalize(image: &Image, lost: &[BrokerId]) -> CommandPlan {
    if !image.has_upgrade_to_finalize() {
        return done(None);
    }
    let mut outdated = outdated_brokers(image);
    outdated.retain(|id| !lost.contains(id) || (image.broker(*id).is_some() && !image.is_unreachable(*id)));
    if !outdated.is_empty() {
        let list = outdated.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let text = format!(
            "These brokers have not started with this release yet: {list}. Upgrade them first. `millrace cluster \
             finalize --without BROKERS` leaves out those that are unreachable and lost for good."
        );
        return CommandPlan::refused(ErrorCode::FeatureUpdateFailed, &text);
    }
    let level = Change::Membership(MembershipChange::SetFeature(image.local().release_level));
    let brokers = image.brokers().values().cloned().map(Change::RegisterBroker);
    let shrunk = if image.membership().supports(Feature::Compaction) {
        None
    } else {
        internal_topic::shrink_offsets_segments(image)
    };
    let changes = std::iter::once(level).chain(sizing(image)).chain(brokers).chain(shrunk);
    CommandPlan::new(changes.collect(), CommandResult::Membership(MembershipResult::Done))
}

/// Lets the replication factors follow the size if no release without that default has ever run in the cluster, however
/// often its founders have restarted.
fn sizing(image: &Image) -> Option<Change> {
    let is_new = image.founding_level >= Feature::ReplicationBySize.level();
    let is_readable = image.local().release_level >= Feature::RecordedSizing.level();
    (is_new && is_readable && !image.membership().follows_size)
        .then_some(Change::Membership(MembershipChange::FollowSize))
}

/// The brokers that keep an upgrade from being finalized: their last process did not report this release's feature
/// level, or they are acceptors that never registered (membership U4).
#[must_use]
#[mutation(FinalizeEarly => Vec::new())]
pub fn outdated_brokers(image: &Image) -> Vec<BrokerId> {
    let level = image.local().release_level;
    let older = image.brokers().values().filter(|broker| broker.feature_level < level).map(|broker| broker.id);
    let unknown = image.acceptors().iter().map(|acceptor| acceptor.broker).filter(|id| image.broker(*id).is_none());
    older.chain(unknown).collect()
}

fn admit(image: &Image, applicant: Applicant) -> CommandPlan {
    let Applicant { directory, id, peer } = applicant;
    let former =
        image.membership().removed.iter().find(|one| one.was_lost && returned_directory(one.directory) == directory);
    let is_superseded = former.is_some_and(|one| !image.may_return(one.directory)) && id_of(image, directory).is_none();
    if is_removed(image, directory) || is_superseded {
        return refused_as_removed();
    }
    let id = match (id_of(image, directory), id) {
        (Some(known), Some(wanted)) if known != wanted => {
            let text = format!("This data directory was admitted as broker {known}, but its node.id is {wanted}.");
            return CommandPlan::refused(ErrorCode::InvalidRegistration, &text);
        }
        (Some(known), _) => known,
        (None, Some(wanted)) if is_taken(image, wanted) => {
            let text = format!("A running broker has the id {wanted}. Stop it, or choose another node.id or none.");
            return CommandPlan::refused(ErrorCode::DuplicateBrokerRegistration, &text);
        }
        (None, _) if image.membership().admitted.len() >= MAX_ADMITTED => {
            let text = format!("{MAX_ADMITTED} admitted brokers have not registered yet. Try again later.");
            return CommandPlan::refused(ErrorCode::ThrottlingQuotaExceeded, &text);
        }
        (None, wanted) => wanted.unwrap_or_else(|| next_id(image)),
    };
    if !(BrokerId(0)..=MAX_BROKER_ID).contains(&id) {
        let text = format!("The broker id {id} is not between 0 and {MAX_BROKER_ID}. Set node.id to an unused id.");
        return CommandPlan::refused(ErrorCode::InvalidRegistration, &text);
    }
    let admission = Admission { directory, peer };
    let is_registered = image.broker(id).is_some_and(|broker| broker.directory == directory);
    let is_new = !is_registered && image.membership().admitted.get(&id) != Some(&admission);
    let change = is_new.then_some(Change::Membership(MembershipChange::AdmitBroker(id, admission)));
    CommandPlan::new(change.into_iter().collect(), CommandResult::Membership(MembershipResult::Admitted(id)))
}

/// The id that the directory already has. A joining broker that crashed before storing its id asks again, and must get
/// the same id (membership J3).
#[mutation(AdmitTwice => None)]
fn id_of(image: &Image, directory: DirectoryId) -> Option<BrokerId> {
    let registered = image.broker_on(directory).map(|broker| broker.id);
    let admitted = || image.membership().admitted.iter().find(|(_, one)| one.directory == directory).map(|(id, _)| *id);
    registered.or_else(admitted)
}

/// Whether a broker with another data directory may be using `id`: that broker is registered and reachable, or is in
/// the middle of joining (membership J4).
#[mutation(AdmitOverLiving => false)]
fn is_taken(image: &Image, id: BrokerId) -> bool {
    let is_running = image.broker(id).is_some() && !image.is_unreachable(id);
    is_running || image.membership().admitted.contains_key(&id)
}

/// Returns an id higher than every id that was ever given out. The id of a removed broker is not given again
/// (membership J4).
fn next_id(image: &Image) -> BrokerId {
    let acceptors = image.acceptors().iter().map(|acceptor| acceptor.broker);
    let highest = image.brokers().keys().copied().chain(acceptors).chain(image.membership().highest_id).max();
    BrokerId(highest.map_or(1, |id| id.0.saturating_add(1)))
}

fn forget(image: &Image, id: BrokerId) -> CommandPlan {
    if image.broker(id).is_none() {
        if image.membership().admitted.contains_key(&id) {
            return done([MembershipChange::ForgetAdmission(id)]);
        }
        let text = format!("Broker ID {id} is not currently registered");
        return CommandPlan::refused(ErrorCode::BrokerIdNotRegistered, &text);
    }
    if let Some(duty) = duty_of(image, id) {
        if has_only_witnesses(image, id) {
            return operations::begin(image, OperationKind::Decommission { broker: id, reduce_replicas: false }, None);
        }
        let text = format!("Broker {id} cannot be removed: {duty}. Run `millrace cluster decommission {id}`.");
        return CommandPlan::refused(ErrorCode::InvalidRequest, &text);
    }
    done(removal(image, id))
}

/// Whether a data broker has no duty but witnesses, which Kafka's tools can neither see nor move.
fn has_only_witnesses(image: &Image, id: BrokerId) -> bool {
    image.membership().supports(Feature::AutomaticWitnesses)
        && image.broker(id).is_some_and(|broker| broker.holds_data())
        && image.acceptors().iter().all(|acceptor| acceptor.broker != id)
        && image.unsorted_topics().all(|topic| topic.partitions_on(id).next().is_none())
}
