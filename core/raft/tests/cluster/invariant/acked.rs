//! I5, I8: records below the high watermark are acknowledged. They never change, and every later leader holds them.

use millrace_raft::Status;
use millrace_types::LeaderEpoch;

use super::Checked;
use crate::world::World;

/// Checks that host `at`, the leader of `epoch`, holds all records acknowledged in earlier epochs.
pub(super) fn check_leader(world: &World, at: usize, epoch: LeaderEpoch) -> Checked {
    let log = &world.hosts[at].log;
    for (offset, (record, acked_in)) in world.ghost.acked.range(log.start..) {
        if *acked_in < epoch && log.get(*offset) != Some(*record) {
            return Err(format!("{} leads without record {offset}, acknowledged in {acked_in}", world.hosts[at].key));
        }
    }
    Ok(())
}

/// Checks that the follower's records below its high watermark match the records acknowledged at those offsets.
pub(super) fn check_follower(world: &World, at: usize, status: &Status) -> Checked {
    let log = &world.hosts[at].log;
    for (offset, (record, _)) in world.ghost.acked.range(log.start..status.high_watermark.max(log.start)) {
        if log.get(*offset).is_some_and(|held| held != *record) {
            return Err(format!("{} takes its record {offset} for committed", world.hosts[at].key));
        }
    }
    Ok(())
}

/// Remembers the records below the leader's high watermark as acknowledged. Fails if a different record was already
/// acknowledged at the same offset.
pub(super) fn check_passed(world: &mut World, at: usize, status: &Status) -> Checked {
    let known = world.ghost.high_watermarks.get(&status.epoch).copied();
    let from = known.unwrap_or(0).max(status.log_start);
    world.ghost.high_watermarks.insert(status.epoch, status.high_watermark.max(known.unwrap_or(0)));
    for offset in from..status.high_watermark {
        let Some(record) = world.hosts[at].log.get(offset) else { continue };
        let acked = world.ghost.acked.entry(offset).or_insert((record, status.epoch));
        if acked.0 != record {
            return Err(format!("record {offset} is acknowledged with epoch {} and {}", acked.0.epoch, record.epoch));
        }
    }
    Ok(())
}
