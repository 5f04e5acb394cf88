//! The registry of one broker: it follows the log, answers queries, and plans changes.

use std::sync::Arc;

use millrace_types::{LeaderEpoch, Offset, SKIPPED_EPOCHS, generation_of};
use serde_json::Value;

use super::access::Access;
use super::catalog::{Catalog, no_schema};
use super::context::{BYTES_MAX, CHANGE_BYTES_MAX, Context};
use super::error::{Code, RegistryError};
use super::model::Id;
use super::parsed::{self, Parsed};
use super::record::Record;
use super::request::{Change, Query};
use super::{delete, read, register, settings};
use crate::format::Schema;

/// The estimated memory at which a replay fails. Only an imported log can reach it.
const REPLAY_BYTES_MAX: usize = 4 * BYTES_MAX;

/// The most ids that another registry has retired, and that one change records in passing.
const RETIREMENTS_MAX: usize = 100;

/// The ids that each generation skips.
const LEAP: Id = 1_000_000;

/// A place in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The offset of the next record.
    pub offset: Offset,
    /// The leader epoch of the record before it, by which the log's leader notices a reader of another history.
    pub epoch: LeaderEpoch,
}

impl Default for Position {
    fn default() -> Self {
        Self { offset: 0, epoch: -1 }
    }
}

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

/// The outcome of a change that is allowed.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The records, which must be appended as one batch. There are none if nothing changes.
    pub records: Vec<Record>,
    /// The offset that the first record must get.
    pub at: Offset,
    /// The response, for the time when the records are committed.
    pub answer: Value,
}

#[derive(Default)]
struct Replayed {
    catalog: Catalog,
    position: Position,
}

/// The schemas as one broker knows them.
pub struct Registry {
    current: Replayed,
    /// A replay from the start of the log. It replaces `current` when it has reached the end.
    loading: Option<Replayed>,
    parsed: Parsed,
    max_bytes: usize,
}

impl Default for Registry {
    fn default() -> Self {
        Self {
            current: Replayed::default(),
            loading: Some(Replayed::default()),
            parsed: Parsed::default(),
            max_bytes: BYTES_MAX,
        }
    }
}

impl Registry {
    /// Lowers the memory above which the registry takes nothing new to `bytes`.
    pub fn within(&mut self, bytes: usize) -> &mut Self {
        self.max_bytes = bytes.min(BYTES_MAX);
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
    /// The log holds more than the registry may keep in memory.
    pub fn replay(&mut self, Page { records, next, end }: &Page) -> Result<usize, RegistryError> {
        let has_gap = usize::try_from(next.offset - self.position().offset) != Ok(records.len());
        if has_gap && !self.is_loading() {
            // One of the compacted records may have been the tombstone of a version that the state still has.
            self.reload();
            return Ok(0);
        }
        let target = self.loading.as_mut().unwrap_or(&mut self.current);
        if target.catalog.bytes > REPLAY_BYTES_MAX {
            return Code::Log.refuse(format!("The log has more than {} MiB of schemas.", REPLAY_BYTES_MAX >> 20));
        }
        let skipped = records.iter().flatten().filter(|record| target.catalog.apply(record).is_none()).count();
        target.position = *next;
        if let Some(mut loaded) = self.loading.take_if(|_| next.offset >= *end) {
            loaded.catalog.inherit_ids(&self.current.catalog);
            (self.current, self.parsed) = (loaded, Parsed::default());
        }
        Ok(skipped)
    }

    /// Parses up to `count` schemas that have never been parsed. A registration compares its schema with all others,
    /// and would otherwise have to parse them first.
    pub fn prepare(&self, count: usize) {
        let catalog = &self.current.catalog;
        let fresh = catalog.schemas.values().filter(|stored| stored.fingerprint.get().is_none());
        fresh.take(count).for_each(|stored| _ = parsed::fingerprint(catalog, stored));
    }

    fn context<'a>(&'a mut self, access: Access<'a>) -> Context<'a> {
        Context { catalog: &self.current.catalog, parsed: &mut self.parsed, access, max_bytes: self.max_bytes }
    }

    /// Answers a query. With `as_descriptor`, a Protobuf schema is a descriptor in Base64 instead of text.
    ///
    /// # Errors
    /// The refusal for the client.
    pub fn read(&mut self, query: &Query, as_descriptor: bool, access: Access<'_>) -> Result<Value, RegistryError> {
        read::answer(&mut self.context(access), query, as_descriptor)
    }

    /// Returns the parsed schema `id`, to decode records.
    ///
    /// # Errors
    /// There is no such schema for this user, or it cannot be parsed.
    pub fn schema(&mut self, id: Id, access: Access<'_>) -> Result<Arc<Schema>, RegistryError> {
        let cx = self.context(access);
        let stored = if cx.may_read_any([id]) { cx.catalog.schema(id) } else { no_schema(id) }?;
        cx.parsed.get(cx.catalog, stored)
    }

    /// Plans the leap of the ids that must precede any change by the leader of `epoch`, if one is due.
    ///
    /// A restore or a forced recovery skips many epochs, and may have lost the newest schemas while records with their
    /// ids survive. Each generation leaps further, so two restores of one copy give different ids.
    #[must_use]
    pub fn plan_leap(&self, epoch: LeaderEpoch) -> Option<Plan> {
        let Replayed { catalog, position } = &self.current;
        if i64::from(epoch) - i64::from(position.epoch) < SKIPPED_EPOCHS {
            return None;
        }
        let generations = generation_of(epoch).saturating_sub(generation_of(position.epoch));
        let leap = Id::try_from(generations).ok()?.saturating_mul(LEAP).max(LEAP / 10);
        let id = [leap, LEAP / 10].into_iter().find_map(|leap| catalog.highest_id().checked_add(leap))?;
        Some(Plan { records: vec![delete::retirement(catalog, id, 0)], at: position.offset, answer: Value::Null })
    }

    /// Plans a change. The state stays as it is until the records are replayed.
    ///
    /// # Errors
    /// The refusal for the client.
    pub fn plan(&mut self, change: &Change, access: Access<'_>) -> Result<Plan, RegistryError> {
        let at = self.current.position.offset;
        let (mut cx, (operation, topic)) = (self.context(access), change.permission());
        cx.require(operation, topic)?;
        let (mut records, answer) = match change {
            Change::Register(subject, draft) => register::plan(&mut cx, subject, draft),
            Change::Delete { subject, version, is_permanent } => delete::plan(&cx, subject, *version, *is_permanent),
            Change::Level(subject, level) => settings::set_level(&cx, subject.as_deref(), *level),
            Change::Mode(subject, mode, is_forced) => settings::set_mode(&cx, subject.as_deref(), *mode, *is_forced),
        }?;
        // A record takes up to 16 bytes besides its key and value.
        let size = |record: &Record| 16 + record.key.len() + record.value.as_ref().map_or(0, |value| value.len());
        if records.iter().map(size).sum::<usize>() > CHANGE_BYTES_MAX {
            return Code::TooLarge.refuse(format!("The change needs records of more than {CHANGE_BYTES_MAX} bytes."));
        }
        if !records.is_empty() {
            let ids = cx.catalog.unrecorded.iter().rev().take(RETIREMENTS_MAX);
            records
                .extend(ids.filter_map(|id| Some(delete::retirement(cx.catalog, *id, *cx.catalog.retired.get(id)?))));
        }
        Ok(Plan { records, at, answer })
    }
}
