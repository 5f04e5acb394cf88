//! Exactly once: the committed output of a consume-transform-produce application has each committed input record once,
//! in the order of the input.
//!
//! An input record is left out if its copy or the marker of its copy was lost.

use millrace_types::Offset;

use crate::ledger::{Excuse, Ledger, Record, find_tag, tag};

/// The offsets up to which an input partition and its output partition have been compared.
#[derive(Debug, Clone, Copy, Default)]
pub struct Compared {
    input: Offset,
    output: Offset,
    /// The losses of the output so far. After another one, the comparison begins again.
    losses: u64,
}

impl Compared {
    /// Compares the output's new stable records with the input. The key of an output record is the tag of its input.
    ///
    /// # Errors
    /// An input record is repeated or missing in the output.
    pub fn check(&mut self, input: &Ledger, output: &Ledger) -> Result<(), String> {
        let end = output.unended().map(|entry| entry.batch.offsets.start).fold(output.end, Offset::min);
        let is_first = |copy: &&Record| {
            output.record(copy.offset).is_some_and(|(entry, _)| entry.excuse != Some(Excuse::Repeated))
        };
        let is_kept = |copy: &&Record| copy.key.as_ref().is_none_or(|key| !output.lost_keys.contains(key));
        if std::mem::replace(&mut self.losses, output.losses) < output.losses {
            self.input = 0;
            self.output = 0;
        }
        for copy in output.committed(self.output..end).filter(is_first).filter(is_kept) {
            let source = copy.key.as_deref().and_then(find_tag);
            let next = input.committed(self.input..input.stable()).find(|next| is_expected(next, output));
            let Some(next) = next.filter(|next| next.id == source) else {
                let next = next.map(|next| (next.id, next.offset));
                return Err(format!("offset {} is a copy of {source:?}, but the next input is {next:?}", copy.offset));
            };
            self.input = next.offset + 1;
        }
        // A deleted transaction whose marker is lost counts as open again when its producer goes on.
        self.output = self.output.max(end);
        Ok(())
    }

    /// The offset of the first committed input record that has no copy yet.
    #[must_use]
    pub fn waiting(&self, input: &Ledger, output: &Ledger) -> Option<Offset> {
        input.committed(self.input..input.end).find(|next| is_expected(next, output)).map(|record| record.offset)
    }
}

/// Whether `output` must have exactly one copy of `record`.
fn is_expected(record: &Record, output: &Ledger) -> bool {
    output.lost_keys.is_empty() || record.id.is_none_or(|id| !output.lost_keys.contains(tag(id).as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::testing::{batches, ledger};

    #[test]
    fn a_repeated_missing_or_aborted_input_is_a_violation() {
        let input = ledger("a=1 7:a=2 7:abort a=3");
        let waiting = |output| {
            let mut compared = Compared::default();
            compared.check(&input, &ledger(output)).map(|()| compared.waiting(&input, &ledger(output))).ok()
        };
        assert_eq!(waiting("8:record#0;=x 8:abort 8:record#0;=x 8:commit"), Some(Some(3)));
        assert_eq!(waiting("record#0;=x record#3;=x"), Some(None));
        for wrong in ["record#0;=x record#0;=x", "record#3;=x", "record#0;=x record#1;=x"] {
            assert_eq!(waiting(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_loss_excuses_only_the_inputs_whose_copy_or_marker_it_took() {
        let input = ledger("a=1 a=2 a=3 a=4 a=5");
        let passes = |next: &str| {
            let mut output = ledger("record#0;=x 8:record#1;=x 8:commit record#2;=x");
            let mut compared = Compared::default();
            compared.check(&input, &output).unwrap();
            assert_eq!(output.lose(2).len(), 2);
            batches(&format!("_ _ 8:abort {next}")).into_iter().skip(2).for_each(|batch| drop(output.append(batch, 0)));
            compared.check(&input, &output).is_ok()
        };
        assert!(passes("record#3;=x") && passes("record#1;=x record#3;=x"));
        assert!(!passes("record#4;=x") && !passes("record#0;=x"));
    }
}
