//! The periodic and the final checks of transactions and their copies.

use bytes::Buf;
use millrace_metadata::CONSUMER_OFFSETS;

use crate::invariant::stable;
use crate::ledger::Ledger;
use crate::observed::{Commit, Part};
use crate::options::{COPIERS, COPIES, PAYMENTS, TRANSACTION_TIMEOUT_MS};
use crate::queue::Micros;
use crate::workload::CommittedOffsets;
use crate::world::{Phase, World};

/// After the faults, a transaction must end within this time after its timeout, in microseconds. The time covers the
/// election of a coordinator and one marker that is lost on its way.
const END_WITHIN: Micros = 20_000_000;

impl World {
    /// Compares the copiers' output with their input, and checks that no transaction hangs after the faults. In a run
    /// with a focus, it may also inject a fault.
    pub(in crate::world) fn check_transactions(&mut self) {
        self.strike();
        let now = self.micros();
        if matches!(self.phase, Phase::Setup | Phase::Safety) {
            self.exactly_once.calm_since = now;
        }
        let limit = now.saturating_sub(1_000 * TRANSACTION_TIMEOUT_MS + END_WITHIN);
        let mut found = Vec::new();
        for (part, ledger) in &self.history.ledgers {
            if limit > self.exactly_once.calm_since {
                found.push(("ended", part.clone(), stable::check_ended(ledger, limit)));
            }
            let is_output = part.topic == COPIES;
            if is_output && let Some(input) = self.history.ledgers.get(&Part::new(PAYMENTS, part.partition)) {
                let compared = self.exactly_once.compared.entry(part.partition).or_default();
                found.push(("once", part.clone(), compared.check(input, ledger)));
            }
        }
        for (invariant, part, result) in found {
            result.unwrap_or_else(|text| self.history.violated(invariant, format!("{part}: {text}")));
        }
    }

    /// Describes an open transaction, or an input record that the copiers have not copied yet.
    pub(in crate::world) fn unfinished_transactions(&self) -> Option<String> {
        self.history.ledgers.iter().find_map(|(part, ledger)| {
            let compared = self.exactly_once.compared.get(&part.partition).filter(|_| part.topic == PAYMENTS);
            let output = compared.zip(self.history.ledgers.get(&Part::new(COPIES, part.partition)));
            let waiting = output.and_then(|(compared, output)| compared.waiting(ledger, output));
            let open = stable::check_ended(ledger, Micros::MAX).err();
            let text = open.or_else(|| waiting.map(|offset| format!("offset {offset} has no copy")))?;
            Some(format!("{part}: {text}"))
        })
    }

    /// Adds a client that fetches the copiers' offsets. It must get those of the last committed transactions.
    pub(in crate::world) fn seat_offsets_of_copiers(&mut self) {
        if self.options.exactly_once.as_ref().is_none_or(|own| own.copiers == 0) {
            return;
        }
        let Some(topic) = self.options.topics.iter().find(|topic| topic.name == PAYMENTS).cloned() else { return };
        let ledgers = self.history.ledgers.iter().filter(|(part, _)| part.topic == CONSUMER_OFFSETS);
        for (partition, offset) in ledgers.flat_map(|(_, ledger)| copied_offsets(ledger)) {
            let commit = Commit { offset, invoked: 0, acked: Some(0), epoch: 0 };
            self.history.commits.insert((COPIERS.to_owned(), Part::new(PAYMENTS, partition)), vec![commit]);
        }
        let rng = self.exactly_once.rng.split();
        self.seat_made(CommittedOffsets::new(COPIERS, &topic, &self.options, rng));
    }

    /// Checks every replica's whole log, that no record of a client is lost, and that no deleted record is back.
    pub(in crate::world) fn check_ledgers(&mut self) {
        for at in 0..self.brokers.len() {
            let views = self.brokers[at].process.iter().flat_map(|process| process.views());
            for partition in views.map(|view| view.partition).collect::<Vec<_>>() {
                self.watch_ledger(at, partition, true);
            }
        }
        self.history.check(self.history.transactions.check_final());
        for (part, view) in self.leaders() {
            let start = view.log.log_start();
            let deleted = self.history.parts[&part].trim_acked;
            if start < deleted && self.history.ledgers.contains_key(&part) {
                self.history.violated("acked", format!("{part} begins at {start}, but was deleted below {deleted}"));
            }
        }
    }
}

/// Returns the last committed offset of each partition that the copiers read. Only their offsets have a tag.
fn copied_offsets(ledger: &Ledger) -> impl Iterator<Item = (i32, i64)> {
    let latest = ledger.latest.values().filter_map(|offset| Some(ledger.record(*offset)?.1));
    latest.filter(|record| record.id.is_some()).filter_map(|record| {
        // The key ends with the partition number. In the value, the offset follows a version of two bytes.
        let partition = i32::from_be_bytes(*record.key.as_ref()?.last_chunk()?);
        Some((partition, record.value.as_ref()?.get(2..)?.try_get_i64().ok()?))
    })
}
