//! A producer that records its transactions in the history, and that its application can restart.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::core::producer::{BatchId, ProducerCore, ProducerEvent, TransactionState};
use millrace_client::core::{Machine, Random};
use millrace_client::{ClientError, GroupOffsets, ProducerConfig, ProducerRecord, TransactionConfig};
use millrace_support::SeededRng;
use millrace_types::{Instant, TransactionOutcome};

use crate::invariant::atomic::{Attempt, Told};
use crate::invariant::degraded::Work;
use crate::ledger::tag;
use crate::observed::Value;
use crate::options::Options;
use crate::workload::producer::codec;
use crate::workload::{BOOTSTRAP, Context, client_config, encode};

/// The next thing that an application can do with its producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The producer waits for a broker.
    Waiting,
    /// A transaction can begin.
    Ready,
    /// Records can be sent.
    Open,
    /// A transaction has just ended with this outcome.
    Ended(TransactionOutcome),
    /// The producer must be replaced, for example because it was fenced.
    Failed,
}

/// One producer, from its start until its application replaces it.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) core: ProducerCore,
    /// The transactional id, or `None` for a producer that is only idempotent.
    id: Option<String>,
    /// The current transaction, and the outcome that the application has asked for.
    attempt: Option<(Attempt, Option<TransactionOutcome>)>,
    /// The time at which it has asked for that outcome.
    asked: Instant,
    batches: BTreeMap<BatchId, Vec<(i32, Value)>>,
    has_failed: bool,
}

impl Session {
    /// Starts a producer. After the faults (`calm`), its transactions get enough time on the slowest network.
    pub(super) fn new(
        id: Option<String>,
        options: &Options,
        calm: bool,
        rng: &mut SeededRng,
    ) -> Result<Self, ClientError> {
        let mut config = ProducerConfig::new(BOOTSTRAP);
        config.client = client_config(rng, id.as_deref().unwrap_or("keyed"), options);
        config.linger = Duration::from_micros(rng.pick(&[0, 500, 5_000]));
        config.batch_size = usize::try_from(options.batch_bytes).unwrap_or(1_000);
        config.delivery_timeout = config.client.request_timeout + Duration::from_millis(rng.pick(&[500, 5_000]));
        config.max_in_flight = rng.pick(&[1, 2, 5]);
        config.codec = codec(options.codec);
        let random = Random::new(rng.number());
        let core = if let Some(id) = &id {
            let mut transactions = TransactionConfig::new(id.as_str());
            let longest = options.exactly_once.as_ref().map_or(0, |own| own.max_timeout_ms);
            let timeout = options.interval(rng.pick(&[300, 1_000, 1_000, longest]), longest);
            transactions.timeout = Duration::from_millis(if calm { longest } else { timeout });
            transactions.force_v1 = options.exactly_once.as_ref().is_some_and(|own| rng.chance(own.v1_percent));
            let mut core = ProducerCore::transactional(config, transactions, random)?;
            core.init_transactions()?;
            core
        } else {
            ProducerCore::new(config, random)?
        };
        Ok(Self { core, id, attempt: None, asked: Instant::ZERO, batches: BTreeMap::new(), has_failed: false })
    }

    /// Handles the producer's events, and aborts a transaction that cannot be committed.
    pub(super) fn stage(&mut self, cx: &mut Context<'_>) -> Stage {
        while let Some(event) = self.core.poll_event() {
            let ProducerEvent::Batch(batch, result) = event else { continue };
            let records = self.batches.remove(&batch).unwrap_or_default();
            let Some(written) = result.ok().filter(|written| written.base_offset >= 0) else { continue };
            for (position, id) in records {
                cx.history.acks += 1;
                cx.history.transactions.acked(id, written.base_offset + i64::from(position));
            }
        }
        match self.core.transaction_state() {
            _ if self.has_failed => Stage::Failed,
            _ if self.id.is_none() => Stage::Open,
            TransactionState::Open => Stage::Open,
            TransactionState::Failed(_) => Stage::Failed,
            TransactionState::MustAbort(_) => {
                cx.history.service.failed(self.describe(), cx.now);
                self.end(cx, TransactionOutcome::Abort);
                self.stage(cx)
            }
            TransactionState::Ready => {
                let Some((attempt, Some(outcome))) = self.attempt.take() else { return Stage::Ready };
                tell(cx, attempt, Told::Ended(outcome));
                let id = self.id.as_deref().unwrap_or_default();
                cx.history.service.served(Work::Transaction, id, self.asked.as_micros(), cx.now);
                match outcome {
                    TransactionOutcome::Commit => cx.history.reached.committed += 1,
                    TransactionOutcome::Abort => cx.history.reached.aborted += 1,
                }
                Stage::Ended(outcome)
            }
            _ => Stage::Waiting,
        }
    }

    pub(super) fn begin(&mut self, cx: &mut Context<'_>) {
        if self.core.producer_id_and_epoch().is_some_and(|(_, epoch)| epoch == i16::MAX) {
            // No marker could have a higher epoch (transactions T7).
            cx.history.violated("sequences", format!("{} has an epoch that cannot be fenced", self.describe()));
        }
        self.has_failed |= self.core.begin_transaction().is_err();
        self.attempt = Some((cx.history.transactions.begin(self.describe()), None));
    }

    /// Sends `record` with a new tag. It gets a value with `padding` bytes, or is a tombstone if `padding` is `None`.
    /// Returns `false` if the producer does not accept the record yet.
    pub(super) fn send(&mut self, cx: &mut Context<'_>, mut record: ProducerRecord, padding: Option<u64>) -> bool {
        let id = cx.history.new_value();
        record.value = padding.map(|padding| encode(id, padding));
        match self.core.append(cx.now, &record.header("tag", tag(id))) {
            Ok(Some(appended)) => {
                cx.history.transactions.sent(id, self.attempt.map(|(attempt, _)| attempt));
                self.batches.entry(appended.batch).or_default().push((appended.position, id));
                return true;
            }
            Ok(None) => {}
            Err(error) => self.has_failed |= error.is_fatal(),
        }
        false
    }

    /// Adds a consumer's offsets to the transaction, each with a new tag. Returns whether the producer accepts them.
    pub(super) fn send_offsets(&mut self, cx: &mut Context<'_>, mut offsets: GroupOffsets) -> bool {
        let member = offsets.member_id().to_owned();
        let generation = offsets.generation();
        for committed in offsets.offsets.values_mut() {
            let id = cx.history.new_value();
            committed.metadata = tag(id);
            cx.history.transactions.sent(id, self.attempt.map(|(attempt, _)| attempt));
            cx.history.owners.sent(id, &member, generation);
        }
        self.core.send_offsets(offsets).is_ok()
    }

    /// Asks the producer to end the transaction with `outcome`.
    pub(super) fn end(&mut self, cx: &mut Context<'_>, outcome: TransactionOutcome) {
        let Some((attempt, asked)) = &mut self.attempt else { return };
        let (result, told) = match outcome {
            TransactionOutcome::Commit => (self.core.commit_transaction(), Told::Committing),
            TransactionOutcome::Abort => (self.core.abort_transaction(), Told::Ended(outcome)),
        };
        *asked = Some(outcome);
        self.asked = cx.now.instant;
        tell(cx, *attempt, told);
        self.has_failed |= result.is_err();
    }

    /// Whether every record that was sent has an outcome.
    pub(super) fn is_flushed(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether the producer has its producer id and no open transaction.
    pub(super) fn is_ready(&self) -> bool {
        self.core.transaction_state() == TransactionState::Ready
    }

    /// Describes the producer for the message of a violation.
    pub(super) fn describe(&self) -> String {
        let Self { id, core, .. } = self;
        let version = 1 + u8::from(core.uses_transactions_v2());
        let state = core.transaction_state();
        let producer = core.producer_id_and_epoch();
        let obstacle = core.transaction_obstacle();
        format!("{id:?} ({producer:?}, version {version}, {state:?}, obstacle {obstacle:?})")
    }
}

fn tell(cx: &mut Context<'_>, attempt: Attempt, told: Told) {
    let result = cx.history.transactions.told(attempt, told);
    cx.history.check(result);
}
