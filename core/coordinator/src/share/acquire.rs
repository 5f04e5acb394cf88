//! Selects the records of an offer that a member gets.
//!
//! A record that crashes its consumer fails the deliveries of all records that come with it. They would all reach the
//! delivery limit together. So records that have used up half of their deliveries are *suspect*: they come apart from
//! all others and in ever smaller portions, and a record's last delivery has no other record.
//!
//! Some clients fetch the next response while they still process the previous one. A crash on a suspect record then
//! also fails the records that were fetched ahead. So while a member holds suspects, it gets no record that has only
//! one delivery left. A fetch that is held back for this reason returns after 20 ms. The client sends nothing else on
//! that connection while the fetch waits, not even the acknowledgements of the suspects.

use millrace_mutation::mutation;
use millrace_types::{Offset, TopicPartition};

use super::delivery::{Delivery, Lock, Offsets, RecordRun};
use super::queue::Rules;
use crate::request::share::{Offer, QueueOffer};

/// The records that a member still wants in one call, from all of its partitions.
#[derive(Debug)]
pub(super) struct FetchLimit {
    pub(super) lock: Lock,
    /// The number of records. It is checked only between batches, because the member gets whole batches anyway.
    pub(super) wanted: i64,
    /// Whether `wanted` also cuts a batch.
    pub(super) is_exact: bool,
    /// Whether the call has acquired records already.
    pub(super) has_records: bool,
    /// Whether the member holds suspect records from earlier calls. It then gets no last delivery. A client that
    /// fetches ahead would lose that record when one of the others crashes it.
    pub(super) holds_suspects: bool,
    pub(super) delivery_limit: i16,
    /// In a queue: `wanted` at the start of the call, and the only partition that may deliver.
    pub(super) granted: i64,
    pub(super) turn: Option<TopicPartition>,
    /// The value for [`ReadPlan::wait_exponent`](crate::ReadPlan::wait_exponent).
    pub(super) wait_exponent: u8,
}

/// Suspects that have failed together. Their portions are fractions of their first number, as in Kafka. Halving what is
/// left each time would cost a round trip for each bit of that number, although no portion fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Suspects {
    last: Offset,
    /// The size of a portion before the first halving.
    size: i64,
}

/// The number of failed deliveries from which a record is suspect.
fn suspect_from(limit: i16) -> i16 {
    (limit - limit / 2).max(2).min(limit - 1).max(1)
}

/// Whether a record that has been delivered `count` times is kept apart from the others (share groups D7).
#[mutation(DeliverSuspectsTogether => false)]
fn is_suspect(count: i16, limit: i16) -> bool {
    count >= suspect_from(limit)
}

/// The places that a queue's job takes in a response, or in a portion of retries.
pub(super) fn weight(count: i16, limit: i16) -> i64 {
    match is_suspect(count, limit) {
        false => 1,
        true if count >= limit - 1 => 64,
        true => 2 << (count - suspect_from(limit)).min(5),
    }
}

/// Whether the next delivery of `run` is its last one.
fn is_last(run: &RecordRun, limit: i16) -> bool {
    run.is_free() && run.count >= limit - 1 && is_suspect(run.count, limit)
}

/// An offer is used only if it begins at or before the first record that waits for delivery (share groups D3). Taking a
/// later offer would pass over records that the leader has not read.
#[mutation(TakeOfferBehindPosition => true)]
fn leaves_nothing_out(offer: &Offer, position: Offset) -> bool {
    offer.from <= position
}

impl FetchLimit {
    /// How many of `size` consecutive records of one batch the member takes.
    fn of_batch(&self, size: i64) -> i64 {
        if self.is_exact { size.min(self.wanted).max(0) } else { size }
    }
}

impl Delivery {
    /// Whether a record waits for its last delivery.
    pub(super) fn has_last_delivery(&self, limit: i16) -> bool {
        self.runs.iter().any(|run| is_last(run, limit))
    }

    /// Whether `member` holds records that were suspect when it acquired them.
    pub(super) fn has_given_suspects(&self, member: &str, limit: i16) -> bool {
        self.held_by(member).any(|run| is_suspect(run.count - 1, limit))
    }

    /// Whether the member must acknowledge other records before it gets the next one.
    pub(super) fn withholds(&self, demand: &FetchLimit) -> bool {
        let next = || self.runs.iter().find(|run| run.is_free());
        demand.holds_suspects && next().is_some_and(|run| is_last(run, demand.delivery_limit))
    }

    /// Locks records of `offer`, the lowest offsets first, and returns them with their delivery counts.
    pub(super) fn acquire(
        &mut self,
        offer: &Offer,
        log_start: Offset,
        demand: &mut FetchLimit,
        rules: &Rules,
    ) -> Vec<(Offsets, i16)> {
        // An offer without a plan has no keys, so a group with order by key admits nothing of it.
        let unplanned = QueueOffer::default();
        let is_queue = rules.settings.is_queue;
        let planned = offer.planned.as_ref().or_else(|| (is_queue || rules.settings.is_ordered).then_some(&unplanned));
        if planned.is_none() && !leaves_nothing_out(offer, self.first_available().unwrap_or(self.next)) {
            return Vec::new();
        }
        let finished = self.finished();
        self.edit(&holes(offer), |run, _| if run.lock.is_some() { Some(run) } else { run.removed(rules) });
        self.count_lost(finished, rules);
        if let Some(planned) = &offer.planned {
            self.read_surplus(offer, planned, rules);
        }
        if let Some(planned) = planned {
            self.learn_keys(Some((offer, planned)), log_start);
            // One more free job shows that the partition has work for other workers.
            self.admit(offer, planned, demand.wanted + i64::from(is_queue), rules);
            self.park(rules);
        }
        let suspect = self.runs.iter().find(|run| run.is_free() && is_suspect(run.count, demand.delivery_limit));
        let taken = match suspect.cloned() {
            _ if is_queue => self.take_jobs(offer, demand),
            Some(run) if Some(run.first) == self.first_available() => {
                self.take_suspects(&run, offer.read_end(run.first), demand)
            }
            other => {
                let room = planned.is_none().then(|| self.room(rules));
                self.take_batches(offer, other.map_or(Offset::MAX, |run| run.first), demand, room)
            }
        };
        demand.has_records |= !taken.is_empty();
        let spans: Vec<Offsets> = taken.iter().map(|run| run.first..=run.last).collect();
        for span in &spans {
            self.queue.ended.contest(span);
        }
        self.queue.is_turn_of_new_jobs &= taken.iter().all(|run| run.count > 0);
        let locked =
            |run: RecordRun| RecordRun { count: run.count.saturating_add(1), lock: Some(demand.lock.clone()), ..run };
        self.edit(&spans, |run, _| Some(locked(run)));
        taken.into_iter().map(|run| (run.first..=run.last, run.count.saturating_add(1))).collect()
    }

    /// Selects a portion of the free records that are as suspect as the `first` free run and follow it, as far as they
    /// lie below `end`. The call then acquires nothing else.
    fn take_suspects(&mut self, first: &RecordRun, end: Offset, demand: &mut FetchLimit) -> Vec<RecordRun> {
        let is_last = is_last(first, demand.delivery_limit);
        if demand.has_records || demand.wanted <= 0 || end <= first.first || (is_last && demand.holds_suspects) {
            return Vec::new();
        }
        let alike = self.runs.iter().filter(|run| run.is_free()).take_while(|run| run.count == first.count);
        let halvings = (first.count - suspect_from(demand.delivery_limit)).min(30);
        let suspects = self.suspects.filter(|known| first.first <= known.last).unwrap_or_else(|| Suspects {
            last: alike.clone().map(|run| run.last).fold(first.last, Offset::max),
            size: alike.clone().map(RecordRun::len).sum::<i64>() << halvings,
        });
        self.suspects = Some(suspects);
        let mut rest = if is_last { 1 } else { (suspects.size >> (halvings + 1)).clamp(1, demand.wanted) };
        demand.wanted = 0;
        let mut taken = Vec::new();
        for run in alike {
            if rest == 0 || run.first >= end {
                break;
            }
            let part = run.part(run.first, (run.first + rest).min(end) - 1);
            rest -= part.len();
            taken.push(part);
        }
        taken
    }

    /// Selects free jobs of a queue. Suspects come only with other suspects, but hold up no job behind them.
    fn take_jobs(&self, offer: &Offer, demand: &mut FetchLimit) -> Vec<RecordRun> {
        let mut taken = Self::default();
        let limit = demand.delivery_limit;
        let mut has_suspects = demand.has_records.then_some(false);
        for batch in &offer.batches {
            for run in self.overlapping(batch).filter(|run| run.is_free()) {
                let suspect = is_suspect(run.count, limit);
                let is_alone = is_last(run, limit);
                let must_wait = is_alone && (has_suspects.is_some() || demand.holds_suspects);
                if demand.wanted <= 0 || must_wait || has_suspects == Some(!suspect) {
                    continue;
                }
                let run = run.part(*batch.start(), *batch.end());
                let places = if is_alone { demand.wanted } else { weight(run.count, limit) };
                let size = (demand.wanted / places).max(1).min(run.len());
                taken.push(run.part(run.first, run.first + size - 1));
                demand.wanted -= size * places;
                has_suspects = Some(suspect);
            }
        }
        if has_suspects == Some(true) {
            demand.wanted = 0;
        }
        taken.runs
    }

    /// Selects free records below `end`, and as many new ones as there is `room`. These become free runs. Without a
    /// `room`, the new records have been admitted already.
    fn take_batches(
        &mut self,
        offer: &Offer,
        end: Offset,
        demand: &mut FetchLimit,
        room: Option<i64>,
    ) -> Vec<RecordRun> {
        let mut taken = Self::default();
        let admits = room.is_some();
        let mut room = room.unwrap_or(0);
        let mut reached = offer.to;
        for batch in &offer.batches {
            let first = *batch.start();
            let last = *batch.end();
            if demand.wanted <= 0 {
                reached = first;
                break;
            }
            for run in self.overlapping(batch).filter(|run| run.is_free() && run.first < end) {
                let run = run.part(first, last);
                let size = demand.of_batch(run.len());
                demand.wanted -= size;
                if size > 0 {
                    taken.push(run.part(run.first, run.first + size - 1));
                }
            }
            let first = first.max(self.next);
            let size = (last - first + 1).max(0);
            let asked = if last < end { demand.of_batch(size) } else { 0 };
            // A batch is cut at the limit of locks only if the member would otherwise get nothing.
            let fresh = if asked <= room || taken.runs.is_empty() { asked.min(room.max(0)) } else { 0 };
            if fresh > 0 {
                let run = RecordRun::fresh(first, first + fresh - 1, None);
                taken.push(run.clone());
                self.pass(run.last + 1);
                self.runs.push(run);
                room -= fresh;
                demand.wanted -= fresh;
            }
            if fresh < size || last >= end {
                reached = first;
                break;
            }
        }
        if admits {
            self.pass(reached);
        }
        taken.runs
    }
}

/// Returns the offsets that the leader has read, but that are in none of its batches.
fn holes(offer: &Offer) -> Vec<Offsets> {
    let mut others: Vec<&Offsets> = offer.batches.iter().chain(offer.unread()).collect();
    others.sort_by_key(|span| span.start());
    let starts = std::iter::once(offer.from).chain(others.iter().map(|span| span.end() + 1));
    let ends = others.iter().map(|span| *span.start()).chain([offer.to]);
    starts.zip(ends).filter(|(start, end)| start < end).map(|(start, end)| start..=end - 1).collect()
}
