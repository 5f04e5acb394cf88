//! The latest offset that a leader returns is above every offset acknowledged before the request.

use std::collections::BTreeMap;

use millrace_types::{LeaderEpoch, Offset};

use super::violation;
use crate::observed::{Part, Partition, Tick, Violation};

/// A request for the latest offset.
#[derive(Debug)]
pub struct Question {
    /// When the request was sent.
    pub invoked: Tick,
    /// The high watermark of each epoch when the request was sent. An isolated leader's high watermark can still rise
    /// after its response, when delayed acknowledgements of followers arrive.
    pub told: BTreeMap<LeaderEpoch, Offset>,
}

impl Question {
    /// Creates a request for `partition`, with a copy of its current high watermarks.
    #[must_use]
    pub fn new(partition: &Partition, invoked: Tick) -> Self {
        Self { invoked, told: partition.told.clone() }
    }
}

/// Checks the response `latest` from the leader of `epoch`. It must cover the records acknowledged in that epoch or
/// earlier. Later epochs do not count, because the leader may not know about its successor yet.
///
/// # Errors
/// `latest` is too low.
pub fn check(
    partition: &Partition,
    part: &Part,
    question: &Question,
    (latest, epoch): (Offset, LeaderEpoch),
) -> Result<(), Violation> {
    // After a disk failure, a sole replica serves only flushed records until it restarts. If there are several
    // replicas, the failed one stops leading instead.
    if partition.damaged || (partition.limited && !partition.durable) {
        return Ok(());
    }
    let Question { invoked, told } = question;
    let reached = told.range(..=epoch).map(|(_, told)| *told).max().unwrap_or(0);
    let end = if told.is_empty() { Offset::MAX } else { reached };
    let before = partition.acked.range(..end).rev().find(|(_, ack)| ack.acked < *invoked);
    match before {
        Some((offset, _)) if *offset >= latest => {
            violation("latest", format!("{part}: latest is {latest}, but {offset} was acknowledged before"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::Ack;

    /// The leader of epoch 1 is isolated, with high watermark 2. The leader of epoch 2 found offsets 2 and 3 in its log
    /// and has acknowledged them.
    fn cut_off() -> Partition {
        let ack = |offset: Offset| (offset, Ack { value: 7, invoked: 1, acked: 5 });
        Partition { acked: (0..4).map(ack).collect(), told: BTreeMap::from([(1, 2), (2, 4)]), ..Partition::default() }
    }

    fn is_too_low(partition: &Partition, question: &Question, answer: (Offset, LeaderEpoch)) -> bool {
        check(partition, &Part::new("orders", 0), question, answer).is_err()
    }

    #[test]
    fn a_leader_tells_what_its_epoch_or_an_earlier_one_has_acknowledged() {
        let partition = cut_off();
        let question = Question::new(&partition, 9);
        assert!(is_too_low(&partition, &question, (1, 1)) && !is_too_low(&partition, &question, (2, 1)));
        assert!(is_too_low(&partition, &question, (3, 2)) && !is_too_low(&partition, &question, (4, 2)));
        let early = Question::new(&partition, 5);
        assert!(!is_too_low(&partition, &early, (0, 2)), "nothing was acknowledged yet");
    }

    #[test]
    fn what_a_leader_that_is_cut_off_hears_later_is_not_asked_of_an_earlier_answer() {
        let mut partition = cut_off();
        let question = Question::new(&partition, 9);
        partition.told.insert(1, 4);
        assert!(!is_too_low(&partition, &question, (2, 1)));
        assert!(is_too_low(&partition, &Question::new(&partition, 10), (2, 1)), "it has heard before it was asked");
    }
}
