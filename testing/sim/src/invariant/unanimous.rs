//! Invariant I8: a unanimous election may lose committed records only if no voter has them any more.
//!
//! An election needs the votes of all data voters when too many voters may have lost acknowledged records (rule R13).

use millrace_raft::ReplicaKey;
use millrace_types::Offset;

use crate::ghost::{Ghost, Mirror};

/// Returns the base offset of the first committed batch that is not in `leader`, the log of a unanimously elected
/// leader. Returns `Offset::MAX` if that log has all committed batches.
#[must_use]
pub fn end(ghost: &Ghost, leader: &Mirror) -> Offset {
    let required = [&ghost.committed, &ghost.passed].into_iter().flat_map(|required| required.range(leader.start..));
    let lost = required.filter(|(base, (batch, _))| leader.batches.get(base) != Some(batch));
    lost.map(|(base, _)| *base).min().unwrap_or(Offset::MAX)
}

/// Checks that a unanimously elected leader may give up the records at `end` and above. `voters` has the logs of the
/// running voters.
///
/// # Errors
/// A voter still has an acknowledged or committed batch at `end` or above.
pub fn check(ghost: &Ghost, end: Offset, voters: &[(ReplicaKey, &Mirror)]) -> Result<(), String> {
    for (what, required) in [("committed", &ghost.committed), ("acknowledged", &ghost.passed)] {
        for (base, (batch, since)) in required.iter().rev().take_while(|(_, (batch, _))| batch.last >= end) {
            if let Some((key, _)) = voters.iter().find(|(_, mirror)| mirror.batches.get(base) == Some(batch)) {
                return Err(format!(
                    "{batch:?} at {base}, {what} in epoch {since}, is given up (from {end} on), but {key} has it"
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ghost::Rec;
    use millrace_types::{BrokerId, DirectoryId};

    #[test]
    fn giving_up_a_batch_that_a_voter_has_is_a_violation() {
        let batch = |last| Rec { last, epoch: 1, crc: 7 };
        let key = ReplicaKey { broker: BrokerId(1), directory: DirectoryId::from_u128(1) };
        let mut ghost = Ghost::default();
        ghost.passed.insert(0, (batch(4), 1));
        ghost.passed.insert(5, (batch(9), 1));
        let mut mirror = Mirror { end: 10, ..Mirror::default() };
        mirror.batches.insert(0, batch(4));
        assert_eq!(end(&ghost, &mirror), 5);
        assert_eq!(check(&ghost, 5, &[(key, &mirror)]), Ok(()), "the voter has lost the batch too");
        mirror.batches.insert(5, batch(9));
        assert!(check(&ghost, 5, &[(key, &mirror)]).is_err());
        assert_eq!(check(&ghost, 10, &[(key, &mirror)]), Ok(()), "nothing is given up");
        assert_eq!(end(&ghost, &mirror), Offset::MAX, "a leader with all batches gives up nothing");
        mirror.batches.insert(5, Rec { crc: 8, ..batch(9) });
        assert_eq!(end(&ghost, &mirror), 5, "the leader has a different batch at offset 5");
        assert_eq!(check(&ghost, 5, &[(key, &mirror)]), Ok(()), "a different batch is not a copy");
    }
}
