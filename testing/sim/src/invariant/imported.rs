//! Invariant I53: an imported offset neither passes our end nor replaces a commit made here. It also waits for the
//! records that other partitions had at its time (rule E10).

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use millrace_types::Offset;

use crate::ledger::Record;
use crate::observed::Part;

/// The metadata of a commit are this text, and its number in four digits.
const MARK: &str = "commit#";

/// An offset that an application has asked to commit.
#[derive(Debug)]
pub struct Commit {
    /// The group.
    pub group: &'static str,
    /// The partition.
    pub part: Part,
    /// The offset.
    pub offset: Offset,
    /// The source's last stable offsets before the request. `None` for a commit in our cluster.
    pub after: Option<BTreeMap<Part, Offset>>,
}

/// The commits of both clusters.
#[derive(Debug, Default)]
pub struct Imports {
    /// The offset up to which our `__consumer_offsets` is checked.
    pub end: Offset,
    commits: Vec<Commit>,
    /// The number of the commit that each key of our `__consumer_offsets` has.
    stored: BTreeMap<Bytes, usize>,
}

impl Imports {
    /// Records a request, and returns its metadata.
    pub fn ask(&mut self, commit: Commit) -> String {
        self.commits.push(commit);
        format!("{MARK}{:04}", self.commits.len() - 1)
    }

    /// The commit that `group` has here.
    #[must_use]
    pub fn stored(&self, group: &'static str, part: &Part) -> Option<&Commit> {
        self.stored.values().map(|number| &self.commits[*number]).find(|one| one.group == group && one.part == *part)
    }

    /// Checks a record of our `__consumer_offsets`, and returns whether it is an import. `end_of` gives
    /// our high watermarks, and `holds_back` tells the partitions for which all offsets wait.
    ///
    /// # Errors
    /// The record breaks the invariant.
    pub fn store(
        &mut self,
        record: Record,
        end_of: impl Fn(&Part) -> Offset,
        holds_back: impl Fn(&Part) -> bool,
    ) -> Result<bool, String> {
        let key = record.key.unwrap_or_default();
        let own = self.stored.remove(&key).map(|number| &self.commits[number]).filter(|old| old.after.is_none());
        let Some(value) = record.value else {
            return own.map_or(Ok(false), |own| Err(format!("{own:?} is removed, although it was made here")));
        };
        let Some((number, offset)) = parse(&value) else { return Ok(false) };
        let commit = self.commits.get(number).ok_or_else(|| format!("nobody has made commit {number}"))?;
        self.stored.insert(key, number);
        let Some(after) = &commit.after else { return Ok(false) };
        if offset > commit.offset.min(end_of(&commit.part)) {
            return Err(format!("{commit:?} is imported as {offset}, and our end is {}", end_of(&commit.part)));
        }
        if let Some(own) = own {
            return Err(format!("{commit:?} replaces {own:?}, which was made here"));
        }
        match after.iter().find(|(part, end)| holds_back(part) && end_of(part) < **end) {
            Some((part, _)) => Err(format!("{commit:?} is imported while {part} ends at {}", end_of(part))),
            None => Ok(true),
        }
    }
}

/// Returns the commit's number and the offset, which follows a version of two bytes.
fn parse(value: &[u8]) -> Option<(usize, Offset)> {
    let digits = value.windows(MARK.len() + 4).find_map(|window| window.strip_prefix(MARK.as_bytes()))?;
    Some((std::str::from_utf8(digits).ok()?.parse().ok()?, value.get(2..)?.try_get_i64().ok()?))
}
