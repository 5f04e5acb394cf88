//! A bounded number of series, and the choice of those that are kept.
//!
//! The history keeps the series of at most 1,000 topics, 1,000 groups and 128 brokers, which together fit into 16 MiB.
//!
//! When the table of series is full, a weight decides which series stay. The weight is the series' traffic or lag: it
//! follows a rise at once, and then decays by half every 40 minutes.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};
use millrace_pools::Owner;

use super::series::{Column, Series, Slot, Span};

/// The factor by which a weight fades with each sample. It halves in 40 minutes.
const FADING: f32 = 0.997;

/// Keeps at most `max` of `items`, which begin with the most important one. Their owners take turns, so that one with
/// many items displaces no other.
pub(super) fn keep_in_turns<T>(items: &mut Vec<T>, max: usize, owner: impl Fn(&T) -> Owner) {
    if items.len() <= max {
        return;
    }
    let mut turns = BTreeMap::<Owner, usize>::new();
    let with_turn = |item: T| (*turns.entry(owner(&item)).and_modify(|turn| *turn += 1).or_default(), item);
    let mut all: Vec<_> = items.drain(..).map(with_turn).collect();
    all.sort_by_key(|(turn, _)| *turn);
    items.extend(all.into_iter().take(max).map(|(_, item)| item));
}

/// One sample of one series.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) key: String,
    /// The importance of the series, if the table is full.
    pub(super) weight: f32,
    pub(super) values: Vec<Option<f64>>,
}

/// Series with the same columns, by key.
#[derive(Debug, Clone)]
pub(super) struct Table {
    columns: &'static [Column],
    capacity: usize,
    /// Each series with its greatest recent weight.
    series: BTreeMap<String, (Series, f32)>,
}

impl Table {
    pub(super) const fn new(columns: &'static [Column], capacity: usize) -> Self {
        Self { columns, capacity, series: BTreeMap::new() }
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.series.retain(|key, _| is_kept(key));
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &String> {
        self.series.keys()
    }

    pub(super) fn get(&self, key: &str) -> Option<&Series> {
        self.series.get(key).map(|(series, _)| series)
    }

    /// Drops the rows beyond their owner's part of the table. Their series get no more samples, and are then replaced.
    pub(super) fn divide(&self, rows: &mut Vec<Row>, owner: impl Fn(&str) -> Owner) {
        // An existing series has the same advantage as in `record`.
        let weigh = |row: &Row| self.series.get(&row.key).map_or(row.weight, |(_, it)| 2.0 * it.max(row.weight) + 1.0);
        rows.sort_by_cached_key(|row| std::cmp::Reverse(weigh(row) as u64));
        keep_in_turns(rows, self.capacity, |row| owner(&row.key));
    }

    /// Stores a sample, and returns whether it differs from the previous one. Keys above 255 bytes are not kept.
    ///
    /// In a full table, a new series replaces one that has had no sample for five minutes, or else one with less than
    /// half its weight. The factor keeps series of similar weight from replacing each other in turn.
    pub(super) fn record(&mut self, slot: Slot, rows: &[Row]) -> bool {
        self.series.retain(|_, (series, _)| slot.abs_diff(series.newest) < Span::Day.steps() * Span::Day.slots());
        let mut differs = false;
        let mut new = Vec::new();
        for row in rows.iter().filter(|row| u8::try_from(row.key.len()).is_ok()) {
            match self.series.get_mut(&row.key) {
                Some((series, weight)) => {
                    differs |= series.put(self.columns, slot, &row.values);
                    *weight = row.weight.max(*weight * FADING);
                }
                None => new.push(row),
            }
        }
        new.sort_by(|one, other| other.weight.total_cmp(&one.weight));
        let mut lightest =
            if self.series.len() + new.len() > self.capacity { self.by_weight(slot) } else { Vec::new() };
        for row in new {
            if self.series.len() >= self.capacity {
                let Some((_, key)) = lightest.pop().filter(|(weight, _)| row.weight > 2.0 * weight) else { break };
                self.series.remove(&key);
            }
            let mut series = Series::new(self.columns.len());
            differs |= series.put(self.columns, slot, &row.values);
            self.series.insert(row.key.clone(), (series, row.weight));
        }
        differs
    }

    /// Returns the keys with their weights, the lightest last.
    fn by_weight(&self, slot: Slot) -> Vec<(f32, String)> {
        let weigh = |(key, (series, weight)): (&String, &(Series, f32))| {
            (if slot.abs_diff(series.newest) > Span::Day.slots() { -1.0 } else { *weight }, key.clone())
        };
        let mut all: Vec<_> = self.series.iter().map(weigh).collect();
        all.sort_by(|one, other| other.0.total_cmp(&one.0));
        all
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(self.series.len() * (Series::size(self.columns.len()) + 64));
        out.put_u32(self.series.len() as u32);
        for (key, (series, weight)) in &self.series {
            out.put_u8(key.len() as u8);
            out.put_slice(key.as_bytes());
            out.put_u32(series.newest);
            out.put_f32(*weight);
            out.put_slice(series.bytes());
        }
    }

    /// Adds the series that [`Self::encode`] has written. Returns `None` if the bytes are malformed.
    pub(super) fn decode(&mut self, bytes: &mut &[u8]) -> Option<()> {
        let count = usize::try_from(bytes.try_get_u32().ok()?).ok().filter(|count| *count <= self.capacity)?;
        for _ in 0..count {
            let length = usize::from(bytes.try_get_u8().ok()?);
            let key = std::str::from_utf8(bytes.split_off(..length)?).ok()?.to_owned();
            let newest = bytes.try_get_u32().ok()?;
            let weight = bytes.try_get_f32().ok()?;
            let series = Series::from_bytes(newest, bytes.split_off(..Series::size(self.columns.len()))?);
            self.series.insert(key, (series, weight));
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(table: &mut Table, slot: Slot, rows: &[(&str, f32)]) -> String {
        let row =
            |(key, weight): &(&str, f32)| Row { key: (*key).to_owned(), weight: *weight, values: vec![Some(1.0)] };
        table.record(slot, &rows.iter().map(row).collect::<Vec<_>>());
        table.keys().cloned().collect()
    }

    #[test]
    fn an_owner_with_many_series_displaces_no_other() {
        let mut names = vec!["red-1", "red-2", "red-3", "blue"];
        keep_in_turns(&mut names, 3, |name| Owner::of_name(name));
        assert_eq!(names, ["red-1", "blue", "red-2"]);
    }

    #[test]
    fn a_full_table_keeps_the_heaviest_series_without_flapping() {
        let table = &mut Table::new(&[Column { name: "lag", is_peak: true }], 2);
        assert_eq!(record(table, 1, &[("a", 1.0), ("b", 10.0), ("c", 5.0), (&"x".repeat(256), 99.0)]), "bc");
        assert_eq!(record(table, 2, &[("a", 9.0), ("b", 0.0), ("c", 5.0)]), "bc", "a quiet moment costs no history");
        assert_eq!(record(table, 3, &[("a", 11.0), ("b", 0.0), ("c", 5.0)]), "ab");
        assert_eq!(record(table, 4, &[("a", 0.0), ("d", 0.0)]), "ab", "b may only have missed a sample");
        assert_eq!(record(table, 40, &[("a", 0.0), ("d", 0.0)]), "ad");
        assert_eq!(record(table, 40 + 8_639, &[("a", 0.0)]), "ad");
        assert_eq!(record(table, 40 + 8_640, &[]), "a", "d has no point of the last day");
    }
}
