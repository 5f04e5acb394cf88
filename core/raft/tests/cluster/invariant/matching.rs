//! I2 (Log Matching): records with the same offset and epoch are identical in all logs, and their predecessors have
//! equal epochs. Each epoch starts at the same offset in all logs.

use millrace_types::Offset;

use super::{Checked, Ghost};
use crate::host::Host;

pub(super) fn check(ghost: &mut Ghost, host: &Host, from: Offset, end: Offset) -> Checked {
    for offset in from..end {
        let Some(record) = host.log.get(offset) else { continue };
        let before = if offset == host.log.start { None } else { host.log.get(offset - 1).map(|before| before.epoch) };
        let before = before.or_else(|| (offset == 0).then_some(0));
        let known = ghost.records.get(&(offset, record.epoch)).copied();
        match (known, before) {
            (Some((value, _)), _) if value != record.value => {
                return Err(format!("two records at {offset} of epoch {}", record.epoch));
            }
            (Some((_, known)), Some(before)) if known != before => {
                let epoch = record.epoch;
                return Err(format!("record {offset} of epoch {epoch} follows epochs {known} and {before}"));
            }
            (None, Some(before)) => {
                ghost.records.insert((offset, record.epoch), (record.value, before));
            }
            _ => {}
        }
    }
    let Some(raft) = &host.raft else { return Ok(()) };
    for epoch_marker in raft.epochs().rev().take(2) {
        let start = *ghost.starts.entry(epoch_marker.epoch).or_insert(epoch_marker.start);
        if start != epoch_marker.start {
            return Err(format!("epoch {} begins at {start} and at {}", epoch_marker.epoch, epoch_marker.start));
        }
    }
    Ok(())
}
