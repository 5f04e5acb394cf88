//! Walks through the batches of one partition in both clusters.

use std::ops::Range;

use millrace_types::Offset;

use super::suspects::Keys;
use crate::compare::first_difference;
use crate::error::Result;
use crate::job::context::{Partition, Progress, distance};
use crate::job::reader::{Batch, Reader};
use crate::job::side::Side;
use crate::source::End;

/// A partition, here and at the source.
#[derive(Clone, Copy)]
pub(super) struct Pair<'a> {
    pub(super) sides: &'a [Side<'a>; 2],
    pub(super) partition: Partition<'a>,
}

impl Pair<'_> {
    /// Describes the first difference in `range`. With `keys`, the range must be stable in both clusters.
    pub(super) async fn compare(self, range: Range<Offset>, mut keys: Option<&mut Keys>) -> Result<Option<String>> {
        let progress = self.sides[0].job.progress;
        let limit = if keys.is_some() { End::Stable } else { End::High };
        let mut readers = self.sides.each_ref().map(|side| Reader::new(side, self.partition, range.clone(), limit));
        let mut passed = range.start;
        let difference = loop {
            let mut batches = [readers[0].peek().await?, readers[1].peek().await?];
            let Some(last) = batches.iter().flatten().map(|batch| batch.header.last_offset()).min() else { break None };
            for (batch, reader) in batches.iter_mut().zip(&mut readers) {
                if batch.take_if(|batch| batch.header.base_offset > last).is_none() {
                    reader.pop();
                }
            }
            let is_trimmed = readers.iter().any(|reader| reader.skipped_to > Some(last));
            if let Some(difference) = self.difference(&batches).filter(|_| !is_trimmed) {
                break Some(difference);
            }
            if let ([Some(ours), Some(theirs)], true) = (&batches, keys.as_deref().is_none_or(Keys::is_first_pass)) {
                progress(Progress::Records(ours.header.records.min(theirs.header.records).unsigned_abs().into()));
            }
            if let Some(keys) = &mut keys {
                keys.add(&readers, &batches)?;
            }
            progress(Progress::Passed(distance(passed, range.end.min(last + 1))));
            passed = last + 1;
        };
        progress(Progress::Passed(distance(passed, range.end)));
        Ok(difference)
    }

    fn difference(self, batches: &[Option<Batch>; 2]) -> Option<String> {
        let is_whole = !self.partition.topic.settings.compact;
        if let [Some(ours), Some(theirs)] = batches {
            let lacks_records = is_whole && ours.header.records != theirs.header.records;
            let at = first_difference(&ours.bytes, &theirs.bytes)
                .or_else(|| lacks_records.then_some(ours.header.base_offset))?;
            return Some(format!("the batches differ at offset {at}"));
        }
        let (side, batch) = self.sides.iter().zip(batches).find_map(|(side, batch)| Some((side, batch.as_ref()?)))?;
        is_whole.then(|| format!("only {} has the batch at offset {}", side.name(), batch.header.base_offset))
    }
}
