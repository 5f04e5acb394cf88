//! The three tables of a broker, and their bytes in a file.

use bytes::{Buf, BufMut};
use millrace_protocol::{Codec, Levels, crc32c};
use serde::{Deserialize, Serialize};

use super::series::Column;
use super::table::Table;

/// The bound of the tables' memory, and so of their encoding.
pub(super) const BYTES_MAX: usize = 16 << 20;

/// The first bytes of the file, with the version of its format.
const MAGIC: &[u8] = b"MRHI\0\x01";

const fn sum(name: &'static str) -> Column {
    Column { name, is_peak: false }
}

const fn peak(name: &'static str) -> Column {
    Column { name, is_peak: true }
}

const TOPIC: &[Column] = &[sum("bytes_in"), sum("records_in"), sum("bytes_out"), sum("records_out"), sum("bytes")];
const GROUP: &[Column] = &[peak("lag"), peak("lag_seconds")];
const BROKER: &[Column] = &[TOPIC[0], TOPIC[1], TOPIC[2], TOPIC[3], sum("disk_used_bytes"), peak("produce_p99_ms")];

/// The subject of a series.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Subject {
    /// Its key is the topic's id, so that a new topic does not inherit the past of a deleted one.
    Topic,
    Group,
    Broker,
}

impl Subject {
    pub(super) const fn columns(self) -> &'static [Column] {
        match self {
            Self::Topic => TOPIC,
            Self::Group => GROUP,
            Self::Broker => BROKER,
        }
    }
}

/// All points that a broker keeps.
#[derive(Debug, Clone)]
pub(super) struct Tables([Table; 3]);

impl Default for Tables {
    fn default() -> Self {
        Self([Table::new(TOPIC, 1_000), Table::new(GROUP, 1_000), Table::new(BROKER, 128)])
    }
}

impl Tables {
    pub(super) const fn of(&self, subject: Subject) -> &Table {
        &self.0[subject as usize]
    }

    pub(super) const fn of_mut(&mut self, subject: Subject) -> &mut Table {
        &mut self.0[subject as usize]
    }

    /// Copies the tables. That is quick, and so it is separate from [`seal`].
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut plain = Vec::new();
        self.0.iter().for_each(|table| table.encode(&mut plain));
        plain
    }

    /// Reads a file; `None` if it is corrupt or has another format.
    pub(super) fn unseal(file: &[u8]) -> Option<Self> {
        let mut packed = file.strip_prefix(MAGIC)?;
        (packed.try_get_u32().ok()? == crc32c(packed)).then_some(())?;
        let plain = Codec::Zstd.decompress(packed, BYTES_MAX).ok()?;
        let mut tables = Self::default();
        let mut rest = &*plain;
        tables.0.iter_mut().try_for_each(|table| table.decode(&mut rest))?;
        Some(tables)
    }
}

/// Turns the result of [`Tables::encode`] into a file.
pub(super) fn seal(plain: &[u8]) -> Option<Vec<u8>> {
    let mut packed = Vec::new();
    let mut file = MAGIC.to_vec();
    Codec::Zstd.compress(plain, Levels::default(), &mut packed).ok()?;
    file.put_u32(crc32c(&packed));
    file.put_slice(&packed);
    Some(file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::table::Row;

    fn filled(count: usize, key_length: usize) -> Tables {
        let mut tables = Tables::default();
        for subject in [Subject::Topic, Subject::Group, Subject::Broker] {
            let values = vec![Some(7.0); subject.columns().len()];
            let row = |number| Row { key: format!("{number:0key_length$}"), weight: 1.0, values: values.clone() };
            tables.of_mut(subject).record(5, &(0..count).map(row).collect::<Vec<_>>());
        }
        tables
    }

    #[test]
    fn full_tables_fit_their_bound() {
        let tables = filled(1_100, 255);
        let series: usize = tables.0.iter().map(|table| table.keys().count()).sum();
        // The map and the allocator take less than 200 bytes for each series.
        assert!(series == 2_128 && tables.encode().len() + 200 * series < BYTES_MAX, "{}", tables.encode().len());
    }

    #[test]
    fn a_file_is_read_whole_or_not_at_all() {
        let plain = filled(2, 1).encode();
        let file = seal(&plain).expect("compressed");
        assert_eq!(Tables::unseal(&file).expect("intact").encode(), plain);
        for at in 0..file.len() {
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert!(Tables::unseal(&changed).is_none() && Tables::unseal(&file[..at]).is_none(), "byte {at}");
        }
        assert!(Tables::unseal(&seal(&plain[..plain.len() - 1]).expect("compressed")).is_none());
    }
}
