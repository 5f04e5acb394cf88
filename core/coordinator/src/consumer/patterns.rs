//! Resolves the regular expressions of subscriptions to topic names (groups A8).
//!
//! Matching thousands of names would delay the other groups of the shard, so a search runs in slices between requests.
//! After a change of the topics, only the new names are matched.
//!
//! No assignment is computed until a new pattern has been matched against all topics. Its member would otherwise seem
//! to subscribe to nothing, and lose its partitions for a moment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Change, ConsumerGroup};
use crate::memory::COPIES;
use crate::pattern::Pattern;
use crate::record::{ConsumerKey, PatternValue, RecordKey};
use crate::work::GroupContext;

/// The work of one slice, in the unit of [`Pattern::cost`]. It is enough for about 400 names and a typical pattern.
const SLICE_COST: usize = 32 << 20;

/// The cost of a name whose result is known from the previous search.
const KNOWN_NAME_COST: usize = 4 << 10;

/// All topic names of the cluster, sorted.
type Names = Arc<[Arc<str>]>;

/// The searches of one group.
#[derive(Debug, Default)]
pub(super) struct Searches {
    running: BTreeMap<Arc<str>, Search>,
    /// For each pattern, the metadata version and the names of its last complete search.
    finished: BTreeMap<Arc<str>, (i64, Names)>,
}

#[derive(Debug)]
struct Search {
    version: i64,
    names: Names,
    /// The position in `names` at which the next slice begins.
    next: usize,
    found: BTreeSet<Arc<str>>,
}

impl Searches {
    pub(super) fn is_running(&self) -> bool {
        !self.running.is_empty()
    }
}

impl ConsumerGroup {
    /// Drops the patterns that no member uses, starts a search for each new or outdated one, and runs one slice.
    /// Returns whether the topics of a pattern have changed. The caller must then raise the group epoch.
    pub(super) fn follow_patterns(&mut self, work: &mut GroupContext<'_>) -> bool {
        let used: BTreeSet<Arc<str>> = self.subscriptions.keys().filter_map(|used| used.pattern.clone()).collect();
        for unused in self.patterns.keys().filter(|pattern| !used.contains(*pattern)).cloned().collect::<Vec<_>>() {
            self.write(Change::Pattern(unused, None), work);
        }
        self.searches.running.retain(|pattern, _| used.contains(pattern));
        self.searches.finished.retain(|pattern, _| used.contains(pattern));
        let version = work.catalog.version();
        for pattern in used {
            let stored = self.patterns.get(&pattern).map(|stored| stored.version);
            let searched = self.searches.finished.get(&pattern).map(|(version, _)| *version);
            // A new coordinator may lag behind the previous one. Its older metadata must not undo a stored result.
            if stored.max(searched).is_none_or(|known| known < version) {
                let search = || Search { version, names: work.catalog.topic_names(), next: 0, found: BTreeSet::new() };
                self.searches.running.entry(pattern).or_insert_with(search);
            }
        }
        self.search_slice(work)
    }

    /// Runs the next slice of a search, and raises the group epoch if the search finds other topics than before.
    pub(crate) fn continue_search(&mut self, work: &mut GroupContext<'_>) {
        if self.search_slice(work) {
            self.raise_epoch(work);
        }
    }

    fn search_slice(&mut self, work: &mut GroupContext<'_>) -> bool {
        let Some((pattern, mut search)) = self.searches.running.pop_first() else { return false };
        // Compiling again for each slice is cheap, and a waiting search then holds no compiled pattern in memory.
        let compiled = Pattern::of_topics(&pattern).ok();
        let previous = self.searches.finished.get(&pattern).zip(self.patterns.get(&pattern));
        let mut cost = 0;
        while cost < SLICE_COST
            && let Some(name) = search.names.get(search.next)
        {
            let (is_match, name_cost) = match (previous, &compiled) {
                (Some(((_, names), stored)), _) if names.binary_search(name).is_ok() => {
                    (stored.topics.contains(name), KNOWN_NAME_COST)
                }
                (_, Some(compiled)) => (compiled.matches(name), compiled.cost(name)),
                (_, None) => (false, KNOWN_NAME_COST),
            };
            search.found.extend(is_match.then(|| name.clone()));
            search.next += 1;
            cost += name_cost;
        }
        if search.next < search.names.len() {
            self.searches.running.insert(pattern, search);
            return false;
        }
        self.finish_search(pattern, search, work)
    }

    /// Stores the result of a search, and returns whether it differs from the previous one.
    fn finish_search(&mut self, pattern: Arc<str>, search: Search, work: &mut GroupContext<'_>) -> bool {
        let Search { version, mut names, found, .. } = search;
        if version != work.catalog.version() {
            // The topics have changed during the search, so the next heartbeat must start another one.
            self.compared_version = None;
        }
        let mut value = PatternValue { topics: found, version, timestamp: work.now.wall };
        let key = ConsumerKey::Pattern(pattern.clone());
        let bytes = key.encoded_len(&self.id) + value.encode().len();
        let stored = self.patterns.get(&pattern).map(|stored| &stored.topics);
        let growth = COPIES * bytes.saturating_sub(self.records.stored_bytes(&key));
        if bytes > work.config.max_record_bytes || work.check_room(growth).is_err() {
            tracing::warn!(
                group = &*self.id,
                bytes,
                "a subscription's pattern keeps its old topics: the matching names exceed max.message.bytes of \
                 __consumer_offsets, or the coordinator is out of room"
            );
            value.topics = stored.cloned().unwrap_or_default();
            names = Names::default();
        }
        let has_changed = stored != Some(&value.topics);
        self.searches.finished.insert(pattern.clone(), (version, names));
        if has_changed {
            self.write(Change::Pattern(pattern, Some(value)), work);
        }
        has_changed
    }
}
