//! Every acknowledged value is at its offset in the final log. Refused values are not in the log, and records do not
//! reappear after their deletion was acknowledged.

use super::{FinalLog, violation};
use crate::observed::{Outcome, Part, Partition, Violation};

const NAME: &str = "acked";

/// Checks one partition. Records that a client asked to delete may be missing.
///
/// # Errors
/// The first violation.
pub fn check(partition: &Partition, part: &Part, log: &FinalLog) -> Result<(), Violation> {
    if log.start > partition.trim_asked {
        return violation(
            NAME,
            format!("{part} begins at {}, but deletion was requested only below {}", log.start, partition.trim_asked),
        );
    }
    if log.start < partition.trim_acked {
        let text =
            format!("{part} begins at {}, but deletion below {} was acknowledged", log.start, partition.trim_acked);
        return violation(NAME, text);
    }
    for (offset, ack) in partition.acked.range(log.start..) {
        match log.records.get(offset) {
            Some(value) if *value == ack.value => {}
            found => {
                let text = format!("{part} has {found:?} at {offset}, where {} was acknowledged", ack.value);
                return violation(NAME, text);
            }
        }
    }
    for (offset, value) in &log.records {
        match partition.sent.get(value).map(|sent| sent.outcome) {
            None => return violation(NAME, format!("{part} has {value} at {offset}, which no producer sent")),
            Some(Outcome::Refused) => {
                return violation(NAME, format!("{part} has {value} at {offset}, which was refused"));
            }
            Some(Outcome::Unknown | Outcome::Acked(_)) => {}
        }
    }
    Ok(())
}
