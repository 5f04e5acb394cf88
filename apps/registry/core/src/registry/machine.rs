//! The registry of one broker, as it follows the log.

use std::sync::{Arc, Mutex};

use millrace_types::Offset;

use super::catalog::{BYTES_MAX, Catalog};
use super::error::{Code, RegistryError};
use super::last_values::LastValues;
use super::parsed::ParserState;
use super::record::{Position, Record};
use super::view::View;

/// The least memory for the digests of retired ids.
const RETIRED_BYTES_MIN: usize = 4 << 10;

/// Committed records, read from [`Registry::position`].
#[derive(Debug, Clone)]
pub struct Page {
    /// The records that compaction has left. `None` is one without a key, or a transaction marker.
    pub records: Vec<Option<Record>>,
    /// The place after them.
    pub next: Position,
    /// The end of the committed records.
    pub end: Offset,
}

#[derive(Default)]
struct Replayed {
    catalog: Arc<Catalog>,
    position: Position,
    /// Set if a replay of all records was too large. The log is then read twice: for these, and for the catalog.
    last_values: Option<LastValues>,
}

/// The schemas as one broker knows them.
pub struct Registry {
    current: Replayed,
    /// A replay from the start of the log. It replaces `current` when it has reached the end.
    loading: Option<Replayed>,
    parsed: Arc<Mutex<ParserState>>,
    max_bytes: usize,
    /// The memory that a replay may take whatever `max_bytes` is.
    pub(super) least_replay_bytes: usize,
}

impl Default for Registry {
    fn default() -> Self {
        Self {
            current: Replayed::default(),
            loading: Some(Replayed::default()),
            parsed: Arc::default(),
            max_bytes: BYTES_MAX,
            least_replay_bytes: BYTES_MAX,
        }
    }
}

impl Registry {
    /// Sets the memory for schemas. The host keeps to it by [`super::Plan::growth`].
    pub fn within(&mut self, bytes: usize) -> &mut Self {
        self.max_bytes = bytes;
        self
    }

    /// The place from which the next page must be read.
    #[must_use]
    pub fn position(&self) -> Position {
        self.loading.as_ref().unwrap_or(&self.current).position
    }

    /// Whether a replay from the start of the log is under way. Answers are then those of the state before it.
    #[must_use]
    pub const fn is_loading(&self) -> bool {
        self.loading.is_some()
    }

    /// Starts over, because the log is not the one that was read, or because a load was interrupted. During a long
    /// pause, compaction could remove the tombstone of a record that the load has read.
    pub fn reload(&mut self) {
        self.loading = Some(Replayed::default());
    }

    /// Applies a page, and returns the number of records that have no meaning here.
    ///
    /// # Errors
    /// The last values of the log are more than the registry may keep in memory.
    pub fn replay(&mut self, Page { records, next, end }: &Page) -> Result<usize, RegistryError> {
        let has_gap = usize::try_from(next.offset - self.position().offset) != Ok(records.len());
        if has_gap && !self.is_loading() {
            // One of the compacted records may have been the tombstone of a version that the state still has.
            self.reload();
            return Ok(0);
        }
        let target = self.loading.as_mut().unwrap_or(&mut self.current);
        // Only a copied log, or one of a leader with a higher limit, gets that far.
        let most = self.max_bytes.saturating_mul(2).max(self.least_replay_bytes);
        if target.catalog.bytes > most && target.last_values.is_none() {
            // Later records may delete these schemas.
            self.loading = Some(Replayed { last_values: Some(LastValues::default()), ..Replayed::default() });
            return Ok(0);
        }
        if target.last_values.as_ref().is_some_and(|last| last.bytes.max(target.catalog.bytes) > most) {
            return Code::Log.refuse(format!(
                "The log has more than {} MiB of schemas: raise schema.registry.max.bytes.",
                most >> 20
            ));
        }
        if let Some(last) = target.last_values.as_mut().filter(|last| last.end.is_none()) {
            records.iter().flatten().for_each(|record| last.note(record));
            last.end = Some(next.offset).filter(|offset| offset >= end);
            target.position = if last.end.is_some() { Position::default() } else { *next };
            return Ok(0);
        }
        let skipped = records
            .iter()
            .flatten()
            .filter(|record| target.last_values.as_ref().is_none_or(|last| !last.replaces(record, next.offset)))
            .filter(|record| Arc::make_mut(&mut target.catalog).apply(record).is_none())
            .count();
        // A catalog that a view still shares has not changed.
        if let Some(catalog) = Arc::get_mut(&mut target.catalog) {
            catalog.trim_retired((self.max_bytes / 16).max(RETIRED_BYTES_MIN));
        }
        target.position = *next;
        if let Some(mut loaded) = self.loading.take_if(|_| next.offset >= *end) {
            Arc::make_mut(&mut loaded.catalog).inherit_ids(&self.current.catalog);
            self.current = Replayed { last_values: None, ..loaded };
            self.parsed = Arc::default();
        }
        Ok(skipped)
    }

    /// An estimate of the memory that the schemas take.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.loading.as_ref().unwrap_or(&self.current).catalog.bytes
    }

    /// Returns the present state.
    #[must_use]
    pub fn view(&self) -> View {
        let Replayed { catalog, position, .. } = &self.current;
        let parsed = Some(Arc::clone(&self.parsed));
        View { catalog: Arc::clone(catalog), position: *position, parsed, max_bytes: self.max_bytes }
    }
}
