//! The size of the producer state, and the early expiry that reduces it.

use millrace_types::Offset;

use super::ProducerState;

impl ProducerState {
    /// Number of producers.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The offset below which a replay need not keep producers.
    pub(crate) const fn idle_below(&self) -> Offset {
        self.idle_below
    }

    /// Forgets the producers without an open transaction whose last record is below `offset`.
    pub(crate) fn forget_below(&mut self, offset: Offset) {
        while let Some(idlest) = self.by_activity.first_entry().filter(|idlest| *idlest.key() < offset) {
            let id = idlest.remove();
            self.forget(id);
        }
    }

    /// Raises [`Self::idle_below`] over the forgotten producers, to `most` at most. Returns it if it has risen.
    pub(crate) fn pass_forgotten(&mut self, most: Offset) -> Option<Offset> {
        let idlest = self.by_activity.keys().next().copied().unwrap_or(Offset::MAX);
        self.idle_below = Some(most.min(idlest).min(self.forgotten_below)).filter(|to| *to > self.idle_below)?;
        Some(self.idle_below)
    }
}
