//! One run of `millrace consume`: polls and prints records. On exit, a group member commits offsets only for records
//! that were actually printed.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use millrace_client::{
    Assignor, ClientError, Consumer, ConsumerConfig, ConsumerRecord, Isolation, OffsetReset, OffsetSpec,
    PartitionDescription, RebalanceListener, TopicPartition,
};
use millrace_server::clock::Clock;
use millrace_services::records::form::{Filter, Start};

use super::ConsumeArgs;
use super::decode::Schemas;
use super::format::json_line;
use super::partitions::{Changes, NOT_ALL_READ, Partitions};
use super::start::{Offsets, Range, UNKNOWN_END, ends, some};
use crate::app::Apps;
use crate::connect::{LEADER_WAIT, describe_partitions};
use crate::error::CliError;
use crate::exit_code::EXIT_REFUSED;
use crate::outage::{Outage, WARNING_DELAY};
use crate::printer::{self, Printer};
use crate::progress::Progress;

/// How long a poll waits for records.
const POLL_TIMEOUT: Duration = Duration::from_millis(250);

/// How long a pending write to the output may take when the command is ending.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a new group member waits for partitions before the command prints a notice. The notice explains that the
/// sessions of dead members must expire first.
const JOIN_NOTICE_DELAY: Duration = Duration::from_secs(5);

/// How long a new group member waits for an assignment with `--exit-at-end`. This is long enough for a dead member's
/// session to expire.
const JOIN_MAX: Duration = Duration::from_secs(60);

/// After every this many polls, a group member checks whether it has read all its assigned partitions to the end.
const POLLS_PER_END_CHECK: u64 = 64;

/// The maximum age of the metadata. Each refresh may find new partitions.
const METADATA_AGE: Duration = Duration::from_secs(2);

const NOT_COMMITTED: &str =
    "the offsets of the printed records are not committed, and the group will read these records again";

/// A run of the command: its consumer and its output.
pub(super) struct Run<'a> {
    args: &'a ConsumeArgs,
    consumer: Consumer,
    filter: Filter,
    /// `None` without `--decode`.
    schemas: Option<Schemas>,
    /// Whether the group has given this member its partitions.
    joined: Arc<FirstAssignment>,
    /// The number of records that may still be printed before `--max` is reached.
    left: u64,
    /// The end offsets of the partitions that are not fully read yet; `None` without `--exit-at-end`.
    unread: Option<BTreeMap<i32, i64>>,
    printer: Printer,
    /// The records of the last poll, each with the number of bytes of total output up to the end of its text. A record
    /// counts as printed once that many bytes are written.
    given: Vec<(ConsumerRecord, u64)>,
    progress: Progress,
    polls: u64,
    silence: Duration,
    partitions: Partitions,
    outage: Outage,
    /// When the command started, in milliseconds since 1970.
    started: i64,
    clock: Clock,
    /// The time of the next metadata check, counted from the start of `clock`.
    next_look: Duration,
}

/// Records that the group has sent this member its first partition assignment, even an empty one.
#[derive(Default)]
struct FirstAssignment {
    is_assigned: AtomicBool,
}

impl RebalanceListener for FirstAssignment {
    fn assigned<'a>(&'a self, _: &'a Consumer, _: &'a [TopicPartition]) -> BoxFuture<'a, ()> {
        self.is_assigned.store(true, Ordering::Relaxed);
        Box::pin(std::future::ready(()))
    }

    fn revoked<'a>(&'a self, _: &'a Consumer, _: &'a [TopicPartition]) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }

    fn lost<'a>(&'a self, _: &'a Consumer, _: &'a [TopicPartition]) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }
}

impl<'a> Run<'a> {
    /// Connects the consumer, looks up the topic's partitions, and sets the offsets at which reading starts.
    pub(super) async fn start(args: &'a ConsumeArgs, apps: Apps) -> Result<Self, CliError> {
        let started = Clock::start().now().wall;
        let admin = args.connect.admin().await?;
        let described = describe_partitions(&admin, &args.topic, &args.partition).await?;
        admin.close().await;
        let schemas = if args.decode { Some(Schemas::connect(apps, &args.connect).await?) } else { None };
        let config = args.connect.secure(config(args))?;
        let consumer = match args.connect.explicit_timeout() {
            Some(timeout) => config.connect_within(timeout).await?,
            None => config.connect().await?,
        };
        let clock = Clock::start();
        let partition = |one: &PartitionDescription| TopicPartition::new(args.topic.as_str(), one.partition);
        let led: Vec<TopicPartition> = described.iter().filter(|one| one.leader >= 0).map(partition).collect();
        let mut unreached = consumer.reach_leaders(&led, WARNING_DELAY).await;
        let has_waited = !unreached.is_empty();
        unreached.extend(described.iter().filter(|one| one.leader < 0).map(|one| {
            let topic = args.topic.as_str().into();
            let replicas = one.replicas.as_slice().into();
            (partition(one), ClientError::NoLeader { topic, partition: one.partition, replicas })
        }));
        let mut run = Self {
            args,
            consumer,
            filter: args.filter(),
            schemas,
            joined: Arc::default(),
            left: args.max.unwrap_or(u64::MAX),
            unread: None,
            printer: Printer::default(),
            given: Vec::new(),
            // No progress line is needed when the records are printed to the terminal.
            progress: Progress::new(std::io::stderr().is_terminal() && !std::io::stdout().is_terminal(), None),
            polls: 0,
            silence: Duration::ZERO,
            partitions: Partitions::new(args, &described, &unreached),
            outage: Outage::default(),
            started,
            clock,
            next_look: Duration::ZERO,
        };
        let all = described.iter().map(partition);
        let (postponed, led): (Vec<_>, Vec<_>) = all.partition(|one| run.partitions.is_postponed(one.partition));
        // A leaderless partition's end offset is unknown until it has a leader.
        run.unread = args.exit_at_end.then(|| postponed.iter().map(|one| (one.partition, UNKNOWN_END)).collect());
        run.begin(led, postponed.is_empty(), has_waited).await?;
        if args.group.is_some() {
            run.consumer.hold(&postponed);
            let joined: Arc<dyn RebalanceListener> = Arc::clone(&run.joined) as _;
            run.consumer.subscribe_with(&[&args.topic], joined)?;
        }
        Ok(run)
    }

    /// Starts reading `partitions`, which must have leaders. `are_all` is true if the command reads no other
    /// partitions. `is_late` is true if the command has had to wait for a leader.
    async fn begin(&mut self, partitions: Vec<TopicPartition>, are_all: bool, is_late: bool) -> Result<(), CliError> {
        if partitions.is_empty() {
            return Ok(());
        }
        // Records may have arrived while the command waited for a leader, and starting at the current end offset would
        // skip them. So find the offsets at which the partitions ended when the command started, and take those as the
        // end.
        let late = match records_before_end(self.args).filter(|_| is_late) {
            Some(count) => Some(Range::before(&self.consumer, self.started, count, &partitions).await?.from),
            None => None,
        };
        if self.args.group.is_some() {
            return self.begin_in_group(&partitions, &late.unwrap_or_default()).await;
        }
        if let Some(from) = late {
            self.assign(&partitions)?;
            return self.seek(&from);
        }
        let start = match self.args.offset {
            // No seek is needed: the consumer's `offset_reset` policy selects the start offset.
            None if !self.args.exit_at_end => return self.assign(&partitions),
            None => Start::Beginning,
            Some(start) => start,
        };
        let Range { mut from, ends } = Range::find(&self.consumer, start, &partitions, are_all).await?;
        if let Some(unread) = &mut self.unread {
            for (partition, end) in ends {
                if from.get(&partition).is_some_and(|offset| *offset < end) {
                    unread.insert(partition.partition, end);
                } else {
                    unread.remove(&partition.partition);
                    from.remove(&partition);
                }
            }
        }
        self.assign(&from.keys().cloned().collect::<Vec<_>>())?;
        if start == Start::Beginning {
            return Ok(());
        }
        self.seek(&from)
    }

    fn seek(&self, from: &Offsets) -> Result<(), CliError> {
        from.iter().try_for_each(|(partition, offset)| Ok(self.consumer.seek(partition, *offset)?))
    }

    /// Lets this group member read `partitions`. A partition that had to wait for a leader and has no committed offset
    /// starts at its offset in `from`.
    async fn begin_in_group(&mut self, partitions: &[TopicPartition], from: &Offsets) -> Result<(), CliError> {
        if let Some(unread) = &mut self.unread {
            let ends = ends(&self.consumer, partitions).await?;
            unread.extend(ends.into_iter().map(|(partition, end)| (partition.partition, end)));
        }
        self.consumer.release(partitions, from);
        Ok(())
    }

    /// Adds partitions to the assignment.
    fn assign(&self, partitions: &[TopicPartition]) -> Result<(), CliError> {
        Ok(self.consumer.assign(&[&self.consumer.assignment(), partitions].concat())?)
    }

    /// Starts reading partitions that are new or have gained a leader, and warns about leaderless partitions.
    async fn follow_metadata(&mut self) -> Result<(), CliError> {
        let now = Duration::from_micros(self.clock.instant().as_micros());
        if now < self.next_look {
            return Ok(());
        }
        self.next_look = now + POLL_TIMEOUT;
        let obstacle = self.consumer.obstacle();
        self.outage.update(now, obstacle.as_ref());
        // If no broker is reachable, one notice covers all partitions.
        if matches!(obstacle, Some(ClientError::NoBroker { .. })) {
            return Ok(());
        }
        let wanted = self.partitions.wanted(&self.consumer.known_partitions(&self.args.topic));
        let unreached = self.consumer.reach_leaders(&wanted, Duration::ZERO).await;
        let Changes { added, led, overdue } = self.partitions.update(now, wanted, &unreached);
        if !overdue.is_empty() {
            crate::complain(&format!("waiting: {}", self.partitions.explain(&overdue)));
        }
        if !added.is_empty() {
            self.assign(&added)?;
            // Read new partitions from the beginning, since all their records were written after the command started.
            added.iter().try_for_each(|partition| self.consumer.seek_to(partition, OffsetSpec::Earliest))?;
        }
        self.begin(led, false, true).await?;
        if now < self.args.connect.explicit_timeout().unwrap_or(LEADER_WAIT) {
            Ok(())
        } else {
            self.give_up_leaderless()
        }
    }

    /// With `--exit-at-end`, fails if every partition left to read has been leaderless since the command started.
    fn give_up_leaderless(&self) -> Result<(), CliError> {
        let Some(unread) = &self.unread else { return Ok(()) };
        let own: Vec<i32> = if self.args.group.is_some() {
            self.consumer.assignment().iter().map(|one| one.partition).filter(|one| unread.contains_key(one)).collect()
        } else {
            unread.keys().copied().collect()
        };
        if own.is_empty() || !own.iter().all(|number| self.partitions.is_postponed(*number)) {
            return Ok(());
        }
        self.partitions.failure(&own).map_or(Ok(()), Err)
    }

    /// Prints records until the `--max` limit is reached or, with `--exit-at-end`, until the end offsets are. If the
    /// future is cancelled, `self.given` still shows which polled records were not printed.
    pub(super) async fn print_all(&mut self) -> Result<(), CliError> {
        while self.left > 0 && !self.unread.as_ref().is_some_and(BTreeMap::is_empty) {
            let records = self.consumer.poll(POLL_TIMEOUT).await?;
            self.polls += 1;
            for reset in self.consumer.take_resets() {
                crate::complain(&reset.to_string());
            }
            if records.is_empty() {
                self.silence += POLL_TIMEOUT;
            } else {
                self.silence = Duration::ZERO;
                self.print(records).await?;
            }
            self.follow_metadata().await?;
            if self.silence > Duration::ZERO {
                self.look_around()?;
            }
            if self.polls.is_multiple_of(POLLS_PER_END_CHECK) || self.silence > Duration::ZERO {
                self.leave_to_others();
            }
        }
        Ok(())
    }

    async fn print(&mut self, records: Vec<ConsumerRecord>) -> Result<(), CliError> {
        if let Some(schemas) = &mut self.schemas {
            // If the command ends while it waits for a schema, none of these records is committed.
            self.given = records.iter().map(|record| (record.clone(), u64::MAX)).collect();
            schemas.learn(&records).await?;
        }
        let begin = self.printer.position();
        let mut count = 0;
        self.given.clear();
        for record in records {
            if self.left == 0 {
                self.given.push((record, u64::MAX));
                continue;
            }
            let decoded = self.schemas.as_ref().map(|schemas| schemas.decoded(&record));
            let shown = decoded.as_ref().unwrap_or(&record);
            if self.is_wanted(&record) && self.filter.admits(shown) {
                let text = &mut self.printer.text;
                if self.args.connect.json {
                    writeln!(
                        text,
                        "{}",
                        self.schemas.as_ref().map_or_else(|| json_line(&record), |all| all.json_line(&record))
                    )?;
                } else {
                    self.args.format.write(shown, self.args.null.as_deref().unwrap_or_default(), text);
                }
                self.left -= 1;
                count += 1;
            }
            self.given.push((record, self.printer.position()));
        }
        let bytes = self.printer.position() - begin;
        self.printer.flush().await?;
        self.progress.advance(count, bytes);
        Ok(())
    }

    /// Returns whether to print `record`. With `--exit-at-end`, also marks its partition as fully read once the end
    /// offset is reached.
    fn is_wanted(&mut self, record: &ConsumerRecord) -> bool {
        let Some(unread) = &mut self.unread else { return true };
        let end = unread.get(&record.partition).copied();
        if end.is_some_and(|end| record.offset + 1 >= end) {
            unread.remove(&record.partition);
        }
        // A group member prints every record that it polls, even beyond the end offset.
        self.args.group.is_some() || end.is_some_and(|end| record.offset < end)
    }

    /// Handles an empty poll. Fails if the output is closed, or if `--exit-at-end` has waited too long for records.
    fn look_around(&mut self) -> Result<(), CliError> {
        if printer::is_closed() {
            return Err(CliError::with_code(0, "standard output is closed"));
        }
        let obstacle = self.consumer.obstacle();
        let waits = self.args.group.is_some() && !self.joined.is_assigned.load(Ordering::Relaxed) && obstacle.is_none();
        if waits && self.silence == JOIN_NOTICE_DELAY {
            crate::complain("waiting for partitions: the group removes dead members only when their sessions expire");
        }
        let Some(unread) = &mut self.unread else { return Ok(()) };
        // A partition's last offsets may hold no record that a poll returns, such as transaction markers. So also count
        // a partition as fully read once the consumer's position has reached its end offset.
        let positions = self.consumer.positions();
        let position = |number: i32| positions.get(&TopicPartition::new(self.args.topic.as_str(), number)).copied();
        unread.retain(|number, end| position(*number).is_none_or(|position| position < *end));
        let timeout = self.args.connect.timeout();
        let timeout = if waits { timeout.max(JOIN_MAX) } else { timeout };
        if unread.is_empty() || self.silence < timeout {
            return Ok(());
        }
        let cause = obstacle.map(|error| CliError::about(NOT_ALL_READ, &error));
        if let Some(error) = cause.or_else(|| self.partitions.failure(&unread.keys().copied().collect::<Vec<_>>())) {
            return Err(error);
        }
        let at =
            |number: i32| position(number).map_or_else(|| "no offset".to_owned(), |offset| format!("offset {offset}"));
        let of = |end: i64| {
            if end == UNKNOWN_END { "an end that its broker cannot read".to_owned() } else { end.to_string() }
        };
        let missing: Vec<String> = unread
            .iter()
            .map(|(number, end)| format!("{}-{number} at {} of {}", self.args.topic, at(*number), of(*end)))
            .collect();
        let text = format!(
            "timed out waiting for records: {}\n  The broker's log says whether the partition has no leader, or its records are corrupt. In a scheduled topic, the next one may not be due.",
            some(&missing)
        );
        Err(CliError::with_code(EXIT_REFUSED, text))
    }

    /// Ends the run when this member's partitions are fully read. The other members read the remaining partitions.
    fn leave_to_others(&mut self) {
        let Some(unread) = self.unread.as_mut().filter(|_| self.args.group.is_some()) else { return };
        let own = self.consumer.assignment();
        if self.joined.is_assigned.load(Ordering::Relaxed) && !own.iter().any(|p| unread.contains_key(&p.partition)) {
            unread.clear();
        }
    }

    /// Commits the offsets of the printed records, leaves the group, and returns the command's result.
    pub(super) async fn close(mut self, result: Result<(), CliError>) -> Result<(), CliError> {
        if result.is_err() {
            let _as_far_as_it_went = tokio::time::timeout(FINAL_WRITE_TIMEOUT, self.printer.flush()).await;
        }
        let taken = self.printer.taken();
        let mut unprinted = BTreeMap::new();
        for (record, place) in &self.given {
            if *place > taken {
                unprinted.entry(record.partition).or_insert(record.offset);
            }
        }
        for (number, offset) in unprinted {
            // Rewind to the first unprinted record, so that closing commits only printed ones. The seek fails if the
            // partition has moved to another member, but then this member does not commit its offset anyway.
            let _gone = self.consumer.seek(&TopicPartition::new(self.args.topic.as_str(), number), offset);
        }
        self.progress.finish();
        let closed = self.consumer.close().await;
        match (result, closed) {
            (Ok(()), Err(error)) => Err(CliError::about(NOT_COMMITTED, &error)),
            (Err(error), Err(closing)) if self.args.group.is_some() => {
                crate::complain(&format!("{NOT_COMMITTED}: {closing}"));
                Err(error)
            }
            (result, _) => result,
        }
    }
}

/// Returns how many records before each partition's end the command starts reading. Returns `None` with
/// `--exit-at-end`, and if the starting position is not given relative to the end.
fn records_before_end(args: &ConsumeArgs) -> Option<i64> {
    match args.offset {
        _ if args.from_beginning || args.exit_at_end => None,
        None | Some(Start::End) => Some(0),
        Some(Start::Last(count)) => Some(count),
        Some(_) => None,
    }
}

fn config(args: &ConsumeArgs) -> ConsumerConfig {
    let mut config = ConsumerConfig { client: args.connect.client(), ..ConsumerConfig::new("") };
    config.fetch_max_wait = config.fetch_max_wait.min(config.client.request_timeout / 2);
    if !args.exit_at_end {
        config.client.metadata_max_age = METADATA_AGE;
    }
    config.group_id.clone_from(&args.group);
    config.assignors = vec![Assignor::Range, Assignor::CooperativeSticky];
    config.allow_auto_create_topics = false;
    // Reset to the earliest offset whenever the user asked for old records.
    let early = args.from_beginning || args.exit_at_end || args.offset.is_some_and(|start| start != Start::End);
    config.offset_reset = if early { OffsetReset::Earliest } else { OffsetReset::Latest };
    config.isolation = if args.read_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted };
    // With a filter, any number of records may precede the wanted ones.
    if let Some(max) = args.max.and_then(|max| usize::try_from(max).ok()).filter(|_| args.filter().is_empty()) {
        config.max_poll_records = config.max_poll_records.min(max.max(1));
    }
    config
}
