//! Exactly once: the committed output of a consume-transform-produce application has each committed input record once,
//! in the order of the input.

use millrace_types::Offset;

use crate::ledger::{Ledger, find_tag};

/// The offsets up to which an input partition and its output partition have been compared.
#[derive(Debug, Clone, Copy, Default)]
pub struct Compared {
    input: Offset,
    output: Offset,
}

impl Compared {
    /// Compares the output's new stable records with the input. The key of an output record is the tag of its input.
    ///
    /// # Errors
    /// An input record is repeated or missing in the output.
    pub fn check(&mut self, input: &Ledger, output: &Ledger) -> Result<(), String> {
        for copy in output.committed(self.output..output.stable()) {
            let source = copy.key.as_deref().and_then(find_tag);
            let next = input.committed(self.input..input.stable()).next();
            let Some(next) = next.filter(|next| next.id == source) else {
                let next = next.map(|next| (next.id, next.offset));
                return Err(format!("offset {} is a copy of {source:?}, but the next input is {next:?}", copy.offset));
            };
            self.input = next.offset + 1;
        }
        self.output = output.stable();
        Ok(())
    }

    /// The offset of the first committed input record that has no copy yet.
    #[must_use]
    pub fn waiting(&self, input: &Ledger) -> Option<Offset> {
        input.committed(self.input..input.end).next().map(|record| record.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::testing::ledger;

    #[test]
    fn a_repeated_missing_or_aborted_input_is_a_violation() {
        let input = ledger("a=1 7:a=2 7:abort a=3");
        let waiting = |output| {
            let mut compared = Compared::default();
            compared.check(&input, &ledger(output)).map(|()| compared.waiting(&input)).ok()
        };
        assert_eq!(waiting("8:record#0;=x 8:abort 8:record#0;=x 8:commit"), Some(Some(3)));
        assert_eq!(waiting("record#0;=x record#3;=x"), Some(None));
        for wrong in ["record#0;=x record#0;=x", "record#3;=x", "record#0;=x record#1;=x"] {
            assert_eq!(waiting(wrong), None, "{wrong}");
        }
    }
}
