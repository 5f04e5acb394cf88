//! Locks for workers that are no members and have no lasting connection, such as those over HTTP.
//!
//! A broker fetches for such a worker under a new *holder* id. It confirms the jobs that it is about to hand out, and
//! the others are free again without a lost delivery. From then on only the holder's calls and the time end a lock.
//! The id has the lock's time, so a new coordinator needs no further state.
//!
//! Jobs that the broker does not confirm are free again at once, or after 5 s if that broker dies, and lose none of
//! their attempts.
//!
//! An HTTP worker gets a *receipt* with each job, which has the job's place in the log and the holder id. Renewals and
//! acknowledgements with that receipt go straight to the coordinator, so they need neither the partition's leader nor
//! the broker that delivered the job.
//!
//! A worker may repeat an acceptance. The coordinator confirms it again if it is among the partition's last 1,024, or
//! among the last 32 after a change of the coordinator. An older one counts as a lost lock, although its job stays
//! done.
//!
//! With order by key, a renewal after the lock has expired is refused. Such a job has `"ordered": true`, and its worker
//! must stop before its `ttl_ms` runs out. Renewals keep a job for at most `share.worker.max.lock.ms` after the take.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_types::{ErrorCode, Instant, Offset};

use super::acquire::FetchLimit;
use super::delayed::PAGE;
use super::delivery::{Delivery, Lock, RecordRun, Response};
use super::locks::{Custody, remember};
use super::queue::Rules;
use super::{ShareContext, ShareGroup};
use crate::record::flexible::{decode, encode, read_all, read_partition, write_partition};
use crate::record::{FormatError, Reader, Writer};
use crate::request::share::{AckType, Acknowledgement, Job, LeaseCall, LeaseStep, MAX_SHARE_MEMBER_ID};
use crate::response::GroupResponse;
use crate::response::share::{LeaseAnswer, ShareResponse};

/// The time in which a broker must confirm the jobs that it has acquired.
const UNCONFIRMED: Duration = Duration::from_secs(5);
/// The response of a confirmed lock. Until then it has none, which makes it count as unsent.
const CONFIRMED: Response = Response { connection: 0, number: u64::MAX };
/// How long a fetch shows that a worker is present.
const PRESENCE: Duration = Duration::from_secs(10);

impl LeaseCall {
    /// Returns a new holder id. Without a `ttl`, its locks have the group's duration.
    #[must_use]
    pub fn holder(ttl: Option<Duration>, random: u128) -> Arc<str> {
        format!("lease:{}:{random:032x}", ttl.unwrap_or_default().as_millis()).into()
    }

    /// Whether `id` is the id of a holder.
    #[must_use]
    pub fn is_holder(id: &str) -> bool {
        ttl_ms(id).is_some()
    }

    pub(super) fn write(&self, writer: &mut Writer) {
        writer.string(&self.holder);
        writer.int8(self.step as i8);
        writer.count(self.jobs.len());
        for (partition, offset) in &self.jobs {
            write_partition(writer, *partition);
            writer.int64(*offset);
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, FormatError> {
        use LeaseStep::{Accept, Confirm, Reject, Release, Renew, Return};
        let holder: Arc<str> = reader.string("holder")?.into();
        let number = reader.int8("step")?;
        let step = [Confirm, Renew, Accept, Release, Reject, Return].into_iter().find(|step| *step as i8 == number);
        let step = match step {
            Some(step) if Self::is_holder(&holder) => step,
            _ => return Err(FormatError::Truncated { field: "lease" }),
        };
        let jobs = read_all(reader, 28, "jobs", |reader| Ok((read_partition(reader)?, reader.int64("offset")?)))?;
        Ok(Self { holder, step, jobs })
    }
}

fn ttl_ms(holder: &str) -> Option<u32> {
    let (millis, random) = holder.strip_prefix("lease:")?.split_once(':')?;
    if random.len() != 32 || holder.len() > MAX_SHARE_MEMBER_ID {
        return None;
    }
    millis.parse().ok()
}

impl LeaseAnswer {
    /// Encodes the answer for another broker.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(|writer| {
            writer.count(self.0.len());
            for time in &self.0 {
                writer.int64(time.map_or(-1, |time| i64::try_from(time.as_millis()).unwrap_or(i64::MAX)));
            }
        })
    }

    /// Decodes an answer.
    ///
    /// # Errors
    /// When the bytes are not such an answer.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let time = |millis: i64| u64::try_from(millis).ok().map(Duration::from_millis);
        decode(bytes, "LeaseAnswer", |reader| read_all(reader, 8, "jobs", |it| it.int64("time").map(time))).map(Self)
    }
}

impl Lock {
    /// Whether a holder's worker has the job. Its delivery then counts, also under another leader.
    pub(super) fn is_confirmed(&self) -> bool {
        self.response.is_some() && LeaseCall::is_holder(&self.owner)
    }

    /// The end of a holder's lock whose time begins now; `None` for the lock of a member.
    pub(super) fn holder_end(&self, rules: &Rules) -> Option<Instant> {
        let millis = ttl_ms(&self.owner)?;
        let settings = &rules.settings;
        if self.response.is_none() {
            return Some(rules.now.instant.after(UNCONFIRMED));
        }
        let ttl = if millis == 0 { settings.lock_duration } else { Duration::from_millis(millis.into()) };
        let longest = if settings.may_renew { settings.max_lock_duration } else { Duration::ZERO };
        Some(rules.now.instant.after(ttl).min(self.custody.since.after(longest.max(settings.lock_duration))))
    }
}

impl FetchLimit {
    /// Lets a holder acquire all that it asks for. Its delivery counts only once it is confirmed (queues Q18).
    #[mutation(CountUnconfirmedJob)]
    pub(super) fn grant_to_holder(&mut self, now: Instant) {
        self.granted = self.wanted;
        self.lock.until = now.after(UNCONFIRMED);
        self.lock.response = None;
    }
}

impl Delivery {
    /// Notes a fetch of `holder`, which shows that its broker lacks the jobs of its earlier ones.
    pub(super) fn note_take(&mut self, holder: &str, now: Instant) {
        self.queue.taken_at = Some(now);
        self.take_back(|lock| &*lock.owner == holder && lock.response.is_none(), |_| None);
    }

    /// Estimates the workers that are no members: all, and the idle ones. `busy` holders have jobs of the group.
    pub(super) fn holders(&self, busy: i64, now: Instant) -> (i64, i64) {
        let idle = i64::from(busy == 0 && self.queue.taken_at.is_some_and(|at| now.since(at) < PRESENCE));
        (busy + idle, idle)
    }

    /// Returns the expired lock of `holder` if nobody has got its job since (queues Q12), and brings that job into
    /// flight. With order by key, a worker must have ended the job by then.
    fn reclaim(&mut self, holder: &str, offset: Offset, rules: &Rules) -> Option<Lock> {
        let offsets = offset..=offset;
        let mut lapsed = self.queue.ended.lapsed.iter();
        let lock = lapsed.find(|(span, lock)| span.contains(&offset) && &*lock.owner == holder)?.1.clone();
        if rules.settings.is_ordered || !lock.is_confirmed() || lock.holder_end(rules)? <= rules.now.instant {
            return None;
        }
        let parked = self.queue.parked.within(offsets.clone()).find(|job| job.cause.is_none()).copied();
        if let Some(job) = parked
            && self.room(rules) > 0
        {
            self.queue.parked.change(offset / PAGE, |jobs| jobs.retain(|job| job.offset != offset));
            self.queue.parked.moved.insert(offset / PAGE);
            self.insert(vec![RecordRun { count: job.count, ..RecordRun::fresh(offset, offset, None) }]);
        }
        self.overlapping(&offsets).find(|run| run.lock.is_none() && !run.awaits_dead_letter())?;
        self.queue.ended.contest(&offsets);
        Some(lock)
    }

    /// Applies a call to one job. Returns the time for which it stays locked, or `None` if the holder has lost it.
    fn apply(&mut self, call: &LeaseCall, offset: Offset, rules: &Rules) -> Option<Duration> {
        let offsets = offset..=offset;
        let now = rules.now.instant;
        let own = self.overlapping(&offsets).find_map(|run| run.lock.clone()).filter(|lock| lock.owner == call.holder);
        let ended = &self.queue.ended;
        let receipt = Job::hash(Some(format!("{} {offset}", call.holder).as_bytes()));
        let ack = match call.step {
            // A finished job may be dead or purged, so only a known acceptance is confirmed again.
            LeaseStep::Accept if own.is_none() && ended.lapsed_at(&offsets).all(|lock| lock.owner != call.holder) => {
                return ended.accepted.contains(&receipt).then_some(Duration::ZERO);
            }
            LeaseStep::Accept => AckType::Finish,
            LeaseStep::Release => AckType::Release,
            LeaseStep::Reject => AckType::Reject,
            LeaseStep::Confirm | LeaseStep::Renew => {
                let own = own.or_else(|| self.reclaim(&call.holder, offset, rules))?;
                let mut lock = Lock { response: Some(CONFIRMED), ..own };
                lock.until = lock.holder_end(rules).filter(|end| *end > now)?;
                self.edit(&[offsets], |run, _| Some(RecordRun { lock: Some(lock.clone()), hold: None, ..run }));
                return Some(lock.until.since(now));
            }
            LeaseStep::Return => {
                own.as_ref()?;
                self.give_back(offset);
                return Some(Duration::ZERO);
            }
        };
        let caller = Lock { owner: call.holder.clone(), until: now, response: None, custody: Custody::default() };
        let result = self.acknowledge(Some(&caller), false, &[Acknowledgement { offsets, ack }], rules);
        if (ack, result) == (AckType::Finish, ErrorCode::None) {
            remember(&mut self.queue.ended.accepted, receipt);
        }
        (result == ErrorCode::None).then_some(Duration::ZERO)
    }

    fn give_back(&mut self, offset: Offset) {
        self.edit(&[offset..=offset], |run, _| Some(RecordRun { count: (run.count - 1).max(0), lock: None, ..run }));
    }
}

impl ShareGroup {
    /// Whether `id` may acquire records.
    pub(super) fn is_worker(&self, id: &str, is_queue: bool) -> bool {
        self.members.contains_key(id) || (is_queue && LeaseCall::is_holder(id))
    }

    /// Whether the group has no member, and no holder with a job.
    pub(super) fn is_unused(&self) -> bool {
        let mut runs = self.partitions.values().flat_map(|delivery| &delivery.runs);
        self.members.is_empty() && !runs.any(|run| run.lock.as_ref().is_some_and(Lock::is_confirmed))
    }

    /// Answers a call about the jobs of a holder.
    pub(super) fn lease(&mut self, token: u64, call: &LeaseCall, work: &mut ShareContext<'_, '_>) {
        let mut changed: BTreeSet<_> = call.jobs.iter().map(|(partition, _)| *partition).collect();
        if call.step == LeaseStep::Confirm {
            for (partition, delivery) in &mut self.partitions {
                let held = delivery.held_by(&call.holder).flat_map(|run| run.first..=run.last);
                for offset in held.filter(|at| !call.jobs.contains(&(*partition, *at))).collect::<Vec<_>>() {
                    delivery.give_back(offset);
                    changed.insert(*partition);
                }
            }
            // The holder fetches no more, and its waits would fill the group's places.
            for key in self.waits.keys().filter(|key| key.0 == call.holder).cloned().collect::<Vec<_>>() {
                self.end_wait(key, work);
            }
        }
        let times = call.jobs.iter().map(|(partition, offset)| {
            let delivery = self.partitions.get_mut(partition).filter(|it| (0..it.next).contains(offset))?;
            let rules = delivery.configure(work.rules());
            delivery.apply(call, *offset, &rules)
        });
        let answer = LeaseAnswer(times.collect());
        for partition in changed {
            self.store(partition, work);
        }
        work.env.out.reply(token, GroupResponse::Share(ShareResponse::Lease(answer)));
    }
}
