//! The records of one partition on their way back, and the offsets of groups among them.

use std::time::Duration;

use bytes::Bytes;
use millrace_host::{Failure, LeaderClient, RetryBudget};
use millrace_metadata::adoption::Returned;
use millrace_protocol::conditional::is_condition;
use millrace_protocol::{BatchBuilder, Codec, RecordFields};
use millrace_replica::apps::redriven::{REDRIVE_PRODUCER, is_redriven};
use millrace_types::acl::Operation;
use millrace_types::{Offset, ProducerId};

use super::carried::Owed;
use super::check::noted;
use super::offsets::Position;
use crate::error::{Error, Result};
use crate::job::context::{Partition, Progress, distance};
use crate::job::reader::Reader;
use crate::job::side::Side;
use crate::marks::returned_name;
use crate::readiness::{CheckResults, Condition, Step};
use crate::source::{End, explain};

/// How long the source's leader waits for its replicas.
const REPLICA_WAIT: Duration = Duration::from_secs(10);

pub(super) struct Stream<'a> {
    pub(super) sides: &'a [Side<'a>; 2],
    pub(super) partition: Partition<'a>,
    pub(super) owed: Owed<'a>,
    pub(super) note: Returned,
    /// Reads from `note.upto` to our end.
    pub(super) reader: Reader<'a>,
    /// The most bytes of a batch before compression. A larger record goes alone.
    pub(super) batch_bytes: usize,
    /// The positions that are not translated yet, in falling order.
    pub(super) waiting: Vec<Position<'a>>,
    /// The translated positions. They must be set before the next note.
    pub(super) due: Vec<Position<'a>>,
}

impl<'a> Stream<'a> {
    pub(super) fn left(&self) -> u64 {
        distance(self.note.upto, self.reader.unread.end)
    }

    fn take_upto(&mut self, offset: Offset) -> Vec<Position<'a>> {
        self.waiting.split_off(self.waiting.partition_point(|position| position.offset > offset))
    }

    /// Translates the positions whose records the source has already.
    pub(super) async fn resume(&mut self) -> Result<()> {
        let start = (self.owed.from, self.owed.cut);
        let below = self.take_upto(self.owed.common);
        for Position { group, .. } in below.iter().filter(|position| position.offset > self.owed.from) {
            let text = format!("group {} may read some records of a carried transaction again", group.id);
            self.sides[0].job.warn(self.partition, &text);
        }
        let Some(earlier) = noted(self.partition) else {
            for Position { group, offset, theirs, .. } in &below {
                if let Some(theirs) = theirs.filter(|theirs| theirs > offset) {
                    let text = format!("group {} goes back at the source, from offset {theirs} to {offset}", group.id);
                    self.sides[0].job.warn(self.partition, &text);
                }
            }
            self.due = below;
            return Ok(());
        };
        below.into_iter().for_each(|position| self.raise(position, true));
        self.recount(start, (earlier.upto, earlier.source_end)).await?;
        self.recount((earlier.upto, earlier.source_end), (self.note.upto, self.note.source_end)).await
    }

    /// Translates the positions between two pairs of our offset and the source's. If records have gone here since they
    /// were returned, the result may be too low, but never too high.
    async fn recount(&mut self, from: (Offset, Offset), to: (Offset, Offset)) -> Result<()> {
        let positions = self.take_upto(to.0);
        let is_plain = |position: &Position<'_>| position.offset == to.0 || to.0 - from.0 == to.1 - from.1;
        let mut counted = Vec::new();
        let mut next = from.1;
        if !positions.iter().all(is_plain) {
            let mut reader = Reader::new(&self.sides[0], self.partition, from.0..to.0, End::Stable);
            while let Some(batch) = reader.peek().await? {
                reader.records(&batch, |offset, _| {
                    if (from.0..to.0).contains(&offset) && self.owed.has(&batch.header, offset) {
                        counted.resize(positions.len() - positions.partition_point(|one| one.offset > offset), next);
                        next += 1;
                    }
                })?;
                reader.pop();
            }
        }
        counted.resize(positions.len(), next);
        for (position, counted) in positions.into_iter().rev().zip(counted) {
            let offset = counted.max(to.1 - (to.0 - position.offset));
            self.raise(Position { offset, ..position }, next == to.1 || is_plain(&position));
        }
        Ok(())
    }

    /// An earlier run may have set the position exactly, and the group may have read on since. So it is not lowered.
    fn raise(&mut self, position: Position<'a>, is_exact: bool) {
        let warn = |text| self.sides[0].job.warn(self.partition, &format!("group {} {text}", position.group.id));
        if position.theirs < Some(position.offset) {
            self.due.push(position);
            if !is_exact {
                warn("may read some records again, since others were removed here between two runs");
            }
        } else if is_exact && position.theirs > Some(position.offset) {
            warn("is further at the source than here, and keeps that offset");
        }
    }

    /// Builds the next batch, and enters it into the note. Returns `None` if no committed record is left.
    pub(super) async fn next_batch(&mut self, producer: ProducerId) -> Result<Option<Bytes>> {
        let Returned { upto, source_end, .. } = self.note;
        let end = self.reader.unread.end;
        let mut builder = BatchBuilder::with_capacity(0);
        let mut codec = Codec::None;
        let mut full_at = None;
        let has_conditions = self.partition.topic.settings.conditional_bytes.is_some();
        let id = self.note.producer.unwrap_or(producer).to_string();
        let mut is_marked = false;
        while full_at.is_none()
            && let Some(batch) = self.reader.peek().await?
        {
            let mark = is_redriven(&batch.header, &batch.bytes).then_some((REDRIVE_PRODUCER, Some(id.as_bytes())));
            // The first record names the queue of a whole batch.
            let stays_apart = builder.records() > 0 && (is_marked || mark.is_some());
            if builder.records() == 0 {
                is_marked = mark.is_some();
                codec = batch.header.codec().unwrap_or(Codec::None);
            }
            self.reader.records(&batch, |offset, record| {
                if offset < upto || full_at.is_some() || !self.owed.has(&batch.header, offset) {
                    return;
                }
                let headers = record.headers().into_iter().flatten().flatten();
                let headers = headers.map(|(name, value)| (returned_name(record, name.unwrap_or_default()), value));
                let headers = headers.filter(|(name, _)| !has_conditions || !is_condition(name)).chain(mark);
                let fields = RecordFields { key: record.key, value: record.value, headers };
                while let Some(position) = self.waiting.pop_if(|position| position.offset <= offset) {
                    self.due.push(Position { offset: source_end + i64::from(builder.records()), ..position });
                }
                if stays_apart || (builder.records() > 0 && builder.size() + fields.max_size() > self.batch_bytes) {
                    full_at = Some(offset);
                } else {
                    builder.append(batch.header.timestamp_of(record), &fields);
                }
            })?;
            if full_at.is_none() {
                self.reader.pop();
            }
        }
        if let Some(start) = self.reader.skipped_to.take() {
            let job = self.sides[0].job;
            let mut checks = CheckResults::new(Step::Return, job.waived);
            checks.add(Condition::Gaps, [format!("{} has lost the offsets below {start} here", self.partition)]);
            job.conclude(&checks)?;
        }
        let offset = source_end + i64::from(builder.records());
        if full_at.is_none() {
            self.due.extend(self.waiting.drain(..).map(|position| Position { offset, ..position }));
        }
        self.note.sending = Some((full_at.unwrap_or(end), offset));
        let sequence = i32::try_from((source_end - self.owed.cut) & i64::from(i32::MAX)).unwrap_or(0);
        let codec = if is_marked && builder.size() <= self.batch_bytes { Codec::None } else { codec };
        let mut sealed = builder.seal(codec).map_err(|error| Error::refused(format!("{}: {error}", self.partition)))?;
        Ok((offset > source_end).then(|| sealed.stamp(*self.note.producer.get_or_insert(producer), 0, sequence)))
    }

    /// Produces the batch that the note names, and moves the note beyond it.
    pub(super) async fn send(&mut self, batch: Option<Bytes>) -> Result<()> {
        let theirs = &self.sides[1];
        let partition = self.partition;
        let expected = self.note.source_end;
        if let Some(batch) = batch {
            theirs.pace(batch.len()).await;
            let at = self.produce(batch).await?;
            if let Some((_, source_end)) = self.note.sending {
                (theirs.job.progress)(Progress::Records(distance(expected, source_end)));
            }
            if at != expected {
                return Err(Error::refused(format!(
                    "{partition}: the source has put our records from offset {} at {at} instead of {expected}, so it has \
                     another writer or has lost records",
                    self.note.upto
                )));
            }
        }
        if let Some((upto, source_end)) = self.note.sending.take() {
            (theirs.job.progress)(Progress::Passed(distance(self.note.upto, upto)));
            self.note = Returned { upto, source_end, ..self.note };
        }
        Ok(())
    }

    async fn produce(&self, batch: Bytes) -> Result<Offset> {
        let theirs = &self.sides[1];
        let partition = self.partition;
        let name = &*partition.topic.name;
        let batches = [(partition.number, batch)];
        let ask = LeaderClient {
            brokers: theirs.brokers,
            leaders: &|_, _| theirs.leader(partition),
            retry_budget: RetryBudget::NONE,
        };
        let answer = theirs.write(async || {
            let answer = ask.produce(name, &batches, REPLICA_WAIT).await.answers.remove(0);
            answer.map_err(|failure| failure.map(|error| explain(error, Operation::Write, name)))
        });
        let failed = |outcome: &str, error: Error| {
            Error::refused(format!("{partition}, our records from offset {} {outcome}: {error}", self.note.upto))
        };
        answer.await.map_err(|failure| match failure {
            Failure::Refused(error @ Error::Refused(_)) => failed("were refused", error),
            Failure::Refused(error) => error,
            Failure::Unknown(error) => failed("may have arrived, which the next run finds out", error),
        })
    }
}
