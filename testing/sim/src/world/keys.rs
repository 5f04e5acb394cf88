//! The parts of a run that only a key-value store needs: its clients, its own faults, and the input of its checkers.

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use millrace_raft::RoleKind;
use millrace_types::TopicPartition;

use super::network::home;
use super::{Phase, World};
use crate::broker::{Happening, Net};
use crate::coverage::Case;
use crate::invariant::answered;
use crate::ledger::{self, Change};
use crate::options::STORE;
use crate::workload::{User, Watcher};

impl World {
    pub(super) fn seat_key_users(&mut self) {
        let Some(own) = self.options.keys else { return };
        for number in 0..=own.writers {
            let rng = self.rng.split();
            self.seat_made(User::new(number, &self.options, own, rng));
        }
        let rng = self.rng.split();
        self.seat_made(Watcher::new(self.now, &self.options, rng));
    }

    /// In some cases, deposes the leader that gets a request, or delays the request while its client loses the
    /// connection. Returns whether the request is dealt with.
    pub(super) fn disturb_key_request(&mut self, link: u64, frame: &Bytes) -> bool {
        let Some(own) = self.options.keys.filter(|_| self.phase == Phase::Safety) else { return false };
        let at = home(link);
        if self.fault_rng.chance(own.depose_percent)
            && self.wires.are_open()
            && let Some(process) = &self.brokers[at].process
            && let Some(partition) = { process.views().find_map(|view| view.leader_epoch().map(|_| view.partition)) }
        {
            // With open routes to the leader, the answers to its last probe are among the delayed news.
            let length = self.fault_rng.between(400_000, 900_000);
            let is_deaf = self.fault_rng.chance(30);
            self.delay_news(at, partition, length);
            self.block(|from, to| from == at || (to == at && is_deaf), |_| length);
            self.history.coverage.count(Case::Deposed, true);
        }
        let is_write = frame.starts_with(&(ApiKey::Produce as i16).to_be_bytes());
        let is_cut_off = (0..self.brokers.len()).all(|other| other == at || self.wires.is_blocked(at, other));
        if own.diverts_writes && is_write && is_cut_off {
            self.send_up_after(link, 0, Net::HungUp(link));
            self.after(0, Happening::Net(Net::Lost(link)));
            return true;
        }
        // Only `disturb_request` knows when the old protocol cannot recognize a late request (transactions T9).
        let unfenced = [ApiKey::EndTxn, ApiKey::TxnOffsetCommit, ApiKey::AddPartitionsToTxn, ApiKey::AddOffsetsToTxn];
        let is_unfenced = unfenced.iter().any(|key| frame.starts_with(&(*key as i16).to_be_bytes()));
        let is_late = self.fault_rng.chance(own.late_percent) && !is_unfenced;
        if is_late {
            let longest = self.fault_rng.pick(&[1, 50_000, 500_000]);
            let delay = self.fault_rng.below(longest);
            self.send_up_after(link, delay, Net::Up(link, frame.clone()));
            self.send_up_after(link, delay + longest, Net::HungUp(link));
            self.after(0, Happening::Net(Net::Lost(link)));
        }
        is_late
    }

    /// Passes the records of the store to the checkers as soon as a high watermark has passed them.
    pub(super) fn watch_keys(&mut self, at: usize, partition: TopicPartition) {
        let (Some(_), Some(process)) = (self.options.keys, self.brokers[at].process.as_deref()) else { return };
        if process.image().topic(STORE).is_none_or(|topic| topic.id != partition.topic) {
            return;
        }
        let (Some(view), Some(raft)) = (process.view(partition), process.consensus(partition)) else { return };
        let now = self.now.instant.as_micros();
        let history = &mut self.history;
        if raft.status().role == RoleKind::Leader {
            history.keys.leases.elected.entry(raft.epoch()).or_insert(now);
        }
        for batch in ledger::read(&view.log, history.keys.log.end..view.log.high_watermark()).unwrap_or_default() {
            for (record, headers) in batch.records.iter().zip(&batch.headers) {
                let offset = record.offset;
                let change = Change::of(record, headers);
                let keys = &mut history.keys;
                self.trace.line(now, format_args!("key {offset} of {:?}: {change:?}", batch.producer));
                history.coverage.count(Case::LeaseEnd, change.is_expiry());
                let result = if change.is_expiry() {
                    keys.leases.expire(&keys.log, change.key, batch.epoch, now)
                } else {
                    answered::check_conditions(&keys.log, offset, &change)
                };
                keys.log.changes.insert(offset, change);
                history.check(result);
            }
            history.keys.log.end = batch.offsets.end;
        }
    }

    /// Describes a lease that has not ended. After the faults, every holder dies (**L9**).
    pub(super) fn unexpired_lease(&self) -> Option<String> {
        let log = &self.history.keys.log;
        let held = (0..self.options.keys?.groups as u8).find_map(|group| log.entry([group, 0], log.end))?;
        Some(format!("the lease at {} has not expired", held.0))
    }
}
