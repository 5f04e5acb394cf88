//! An application that writes keyed records and tombstones. With a transactional id, it commits and aborts
//! transactions, and sometimes crashes or hangs in the middle of one.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::{ClientError, ProducerRecord};
use millrace_support::SeededRng;
use millrace_types::{Instant, Offset, TransactionOutcome};

use super::session::{Session, Stage};
use crate::observed::Part;
use crate::options::{ExactlyOnceOptions, Options, PAYMENTS, TABLE};
use crate::workload::{Client, Context, Wire};

/// An application with one producer.
#[derive(Debug)]
pub struct Writer {
    session: Session,
    /// The transactional id, or `None` if the application writes without transactions.
    id: Option<String>,
    own: ExactlyOnceOptions,
    /// The number of records that the open transaction has yet to send.
    left: u64,
    /// The time of the next record, or of the next step of the transaction.
    next: Instant,
    /// The longest pause between two steps, in microseconds.
    gap: u64,
    /// The time at which the application crashes and restarts.
    crash: Instant,
    /// Whether the application has finished: the faults have ended, and it has committed a transaction since then.
    is_done: bool,
    remade: bool,
    rng: SeededRng,
}

impl Writer {
    /// Creates the application.
    ///
    /// # Errors
    /// The randomly drawn client configuration is invalid.
    pub fn new(
        id: Option<String>,
        options: &Options,
        own: &ExactlyOnceOptions,
        mut rng: SeededRng,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            session: Session::new(id.clone(), options, false, &mut rng)?,
            gap: if id.is_some() && options.adoption.is_none() {
                options.interval(rng.pick(&[20_000, 60_000]), 250_000)
            } else {
                own.keyed_gap
            },
            id,
            own: own.clone(),
            left: 0,
            next: Instant::ZERO,
            crash: Instant::NEVER,
            is_done: false,
            remade: false,
            rng,
        })
    }

    fn later(&mut self, cx: &Context<'_>, longest: u64) -> Instant {
        cx.now.instant.after(Duration::from_micros(1 + self.rng.below(longest)))
    }

    /// Replaces the producer. If the transactional id changes too, only its timeout ends the open transaction.
    fn restart(&mut self, cx: &mut Context<'_>, changes_id: bool) {
        if let Some(id) = self.id.as_mut().filter(|_| changes_id) {
            id.push('+');
        }
        match Session::new(self.id.clone(), cx.options, cx.calm, &mut self.rng) {
            Ok(session) => {
                self.session = session;
                self.remade = true;
                self.crash = Instant::NEVER;
            }
            Err(error) => cx.history.violated("simulator", format!("cannot create a producer: {error}")),
        }
    }

    fn begin(&mut self, cx: &mut Context<'_>) {
        self.session.begin(cx);
        self.left = self.rng.between(1, 6);
        if !cx.calm && self.rng.chance(self.own.mishap_percent) {
            self.crash = self.later(cx, 5 * self.gap);
        }
    }

    fn send(&mut self, cx: &mut Context<'_>) {
        let is_mixed = cx.options.tiered.is_some() || cx.options.adoption.is_some() || cx.options.share.is_some();
        let name =
            if (self.id.is_some() || is_mixed) && !self.rng.chance(self.own.table_percent) { PAYMENTS } else { TABLE };
        let partitions = cx.options.topics.iter().find(|topic| topic.name == name).map_or(1, |topic| topic.partitions);
        let partition = i32::try_from(self.rng.below(partitions.unsigned_abs().into())).unwrap_or(0);
        // Low keys are more frequent. The last record of a rare key then stays the last one through many passes.
        let bound = self.rng.between(1, self.own.keys);
        let mut record = ProducerRecord::to(name).partition(partition).key(format!("key-{}", self.rng.below(bound)));
        if is_mixed && name == PAYMENTS {
            // Searches and retention must not rely on ascending timestamps.
            record = record.timestamp(cx.now.wall + self.rng.pick(&[0, 0, 0, 0, 0, -300, -50, 200]));
        }
        if let Some(longest) = cx.options.delay_ms(name).filter(|_| self.rng.chance(50)) {
            record = record.timestamp(cx.now.wall + self.rng.below(longest).cast_signed());
        }
        let is_tombstone = name == TABLE && self.rng.chance(self.own.tombstone_percent);
        let padding = self.rng.below(cx.options.padding + 1);
        if self.session.send(cx, record, (!is_tombstone).then_some(padding)) {
            self.left = self.left.saturating_sub(1);
        }
    }

    /// Ends the open transaction, or hangs for so long that the transaction may time out.
    fn end(&mut self, cx: &mut Context<'_>) {
        if !cx.calm && self.rng.chance(self.own.mishap_percent / 2) {
            self.next = self.later(cx, 1_500_000);
            self.left = self.rng.below(2);
        } else if !cx.calm && self.rng.chance(25) {
            self.session.end(cx, TransactionOutcome::Abort);
        } else {
            self.session.end(cx, TransactionOutcome::Commit);
        }
    }
}

impl Client for Writer {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.session.core
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        let stage = self.session.stage(cx);
        self.is_done |= cx.calm && (self.id.is_none() || stage == Stage::Ended(TransactionOutcome::Commit));
        if self.is_done || self.next > cx.now.instant {
            return false;
        }
        if self.crash <= cx.now.instant && !cx.calm {
            let changes_id = self.rng.chance(30);
            self.restart(cx, changes_id);
            return true;
        }
        // In a pause of the keyed producer, compaction can reach the end of the log.
        let longest = if self.id.is_none() && self.rng.chance(2) { 800_000 } else { self.gap };
        self.next = self.later(cx, longest);
        match stage {
            Stage::Waiting | Stage::Ended(_) => return false,
            Stage::Ready
                if !cx.calm
                    && let Some(id) = cx.history.aged_ids.pop() =>
            {
                self.id = Some(id);
                self.restart(cx, false);
            }
            Stage::Ready => self.begin(cx),
            Stage::Open if self.left > 0 || self.id.is_none() => self.send(cx),
            Stage::Open => self.end(cx),
            // The pause lets another application with the same transactional id commit before this one fences it.
            Stage::Failed if self.rng.chance(85) => return false,
            Stage::Failed => {
                cx.history.service.failed(self.session.describe(), cx.now);
                cx.history.reached.fenced += 1;
                self.restart(cx, false);
            }
        }
        true
    }

    fn wake(&self) -> Instant {
        if self.is_done { Instant::NEVER } else { self.next }
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        (!self.is_done || !self.session.is_flushed()).then(|| format!("writer {}", self.session.describe()))
    }

    fn take_remade(&mut self) -> bool {
        std::mem::take(&mut self.remade)
    }
}
