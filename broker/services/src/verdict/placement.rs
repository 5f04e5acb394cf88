//! Notes brokers that are empty or lopsided, and preferred racks that no broker has.
//!
//! A broker is named only if a plan would change it by a quarter of its fair bytes. So racks or one huge partition cause
//! no note that a rebalance could not end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use indicatif::DecimalBytes;
use millrace_metadata::config::{AUTO_REBALANCE_ENABLE, LEADER_PREFERRED_RACKS};
use millrace_metadata::moves::{Planner, Shift};
use millrace_metadata::{Image, LeaderRacks};
use millrace_types::{BrokerId, Instant};
use parking_lot::Mutex;

use super::holdings::{Estimates, Holdings};
use super::report::Report;

/// The part of its fair bytes by which a broker must change, in percent.
const LEAST_SHIFT: u64 = 25;

/// A plan costs more than the rest of a survey, so it is reused for this long for each partition of the cluster.
const TTL_PER_PARTITION: Duration = Duration::from_micros(500);

/// A cause that leaves the cluster healthy.
#[derive(Debug, Clone)]
pub(super) struct Note {
    pub(super) kind: &'static str,
    pub(super) broker: Option<BrokerId>,
    pub(super) summary: String,
    pub(super) advice: String,
}

/// The notes of the last plan.
#[derive(Debug, Default)]
pub(super) struct Placement(Mutex<Option<Planned>>);

#[derive(Debug)]
struct Planned {
    until: Instant,
    last_operation: u64,
    brokers: usize,
    notes: Vec<Note>,
}

impl Placement {
    /// Returns the notes about the cluster of `image`.
    pub(super) fn notes(&self, now: Instant, image: &Arc<Image>, reports: &BTreeMap<BrokerId, Report>) -> Vec<Note> {
        let mut notes = Vec::from_iter(unknown_racks(image));
        let holdings =
            image.data_brokers().map(|broker| Some((broker.id, reports.get(&broker.id)?.holdings.as_ref()?)));
        let is_moving = image.membership().operations.values().any(|one| one.kind.subject() == one.kind.leaving());
        let Some(holdings) = holdings.collect::<Option<BTreeMap<_, _>>>().filter(|all| all.len() > 1 && !is_moving)
        else {
            return notes;
        };
        let last_operation = image.membership().last_operation;
        let brokers = holdings.len();
        let mut last = self.0.lock();
        last.take_if(|last| last.until <= now || (last.last_operation, last.brokers) != (last_operation, brokers));
        let planned = last.get_or_insert_with(|| Planned {
            until: now.after(TTL_PER_PARTITION * u32::try_from(image.partition_count()).unwrap_or(u32::MAX)),
            last_operation,
            brokers,
            notes: uneven(image, &holdings),
        });
        notes.extend(planned.notes.iter().cloned());
        notes
    }
}

/// Names each empty broker, or else the one that is furthest from its fair bytes.
fn uneven(image: &Arc<Image>, holdings: &BTreeMap<BrokerId, &Holdings>) -> Vec<Note> {
    let estimates = Estimates::new(holdings.clone());
    let mut planner = Planner::trial(Arc::clone(image), None).with_space(estimates.space());
    let plan = planner.advance(usize::MAX, &|at| estimates.load(image, at));
    let mut shifts = plan.map(|plan| plan.shifts).unwrap_or_default();
    shifts.retain(|shift| shift.reaches(LEAST_SHIFT));
    if shifts.iter().any(|shift| shift.before == 0) {
        shifts.retain(|shift| shift.before == 0);
    } else {
        let distance = |shift: &Shift| shift.before.abs_diff(shift.fair).saturating_mul(100) / shift.fair.max(1);
        shifts = Vec::from_iter(shifts.into_iter().max_by_key(distance));
    }
    shifts.iter().filter_map(|shift| Some(note(image, shift, holdings.get(&shift.broker)?))).collect()
}

fn note(image: &Image, shift: &Shift, own: &Holdings) -> Note {
    let id = shift.broker;
    let (kind, summary) = if shift.before == 0 {
        ("broker-empty", format!("Broker {id} holds no replica"))
    } else {
        let replicas: usize = image.unsorted_topics().map(|topic| topic.partitions_on(id).count()).sum();
        let percent = shift.before.saturating_mul(100) / shift.fair.max(1);
        let bytes = DecimalBytes(own.bytes);
        let disk = DecimalBytes(own.capacity);
        let held = format!("{bytes} in {replicas} replica(s), on a disk of {disk}");
        ("broker-lopsided", format!("Broker {id} holds {percent} % of its fair share: {held}"))
    };
    let advice = if image.layers().get(AUTO_REBALANCE_ENABLE) {
        "The cluster evens the brokers out when it has been calm for a while, but not for a day after a cancelled \
         rebalance. `millrace cluster rebalance` does it now."
    } else {
        "`millrace cluster rebalance` evens the brokers out. With auto.rebalance.enable, the cluster does so by itself."
    };
    Note { kind, broker: Some(id), summary, advice: advice.to_owned() }
}

fn unknown_racks(image: &Image) -> Option<Note> {
    let unknown = Some(LeaderRacks::of(image).unknown).filter(|names| !names.is_empty())?.join(", ");
    let mut racks: Vec<&str> = image.data_brokers().filter_map(|broker| broker.rack.as_deref()).collect();
    racks.sort_unstable();
    racks.dedup();
    let present = if racks.is_empty() {
        "No broker has broker.rack".to_owned()
    } else {
        format!("The racks are {}", racks.join(", "))
    };
    let key = LEADER_PREFERRED_RACKS.name;
    Some(Note {
        kind: "unknown-rack",
        broker: None,
        summary: format!("{key} names {unknown:.200}, where no broker holds data"),
        advice: format!("{present}. Correct the list, or empty it: `millrace cluster config --set {key}=`."),
    })
}
