//! The rules of a reset of offsets. `millrace group reset-offsets` applies them too, since it also serves Kafka.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use futures_util::future::join3;
use millrace_client::OffsetSpec;
use millrace_types::Offset;

use crate::position::Target;

pub(super) const MEMBERS: &str = "stop them first, since they would overwrite the offsets";

/// Returns the reason why the offsets of `group` cannot be reset while it has so many members.
#[must_use]
pub fn obstacle(group: &str, members: usize) -> Option<String> {
    match members {
        0 => None,
        1 => Some(format!("{group} has a member; stop it first, since it would overwrite the offsets")),
        count => Some(format!("{group} has {count} members; {MEMBERS}")),
    }
}

/// Returns the number of a `target` that is probably a time, since no partition has `reached` it as an offset. Such a
/// mistake moves a group past all its unread records.
pub fn mistaken_time(target: Target, mut reached: impl Iterator<Item = Offset>) -> Option<Offset> {
    match target {
        Target::Offset(number) if crate::time::is_plausible(number) && reached.all(|offset| offset != number) => {
            Some(number)
        }
        _ => None,
    }
}

/// The offsets that a reset needs from the leaders of its partitions.
pub struct LogOffsets<P> {
    starts: BTreeMap<P, Offset>,
    ends: BTreeMap<P, Offset>,
    /// It is empty unless the target is a time.
    by_time: BTreeMap<P, Offset>,
}

impl<P: Ord> LogOffsets<P> {
    /// `find` asks the leaders for one offset of each partition. It may leave out those that get no answer.
    pub async fn look_up<E>(
        target: Target,
        find: impl AsyncFn(OffsetSpec) -> Result<BTreeMap<P, Offset>, E>,
    ) -> Result<Self, E> {
        let by_time = async {
            if let Target::Time(time) = target { find(OffsetSpec::Timestamp(time)).await } else { Ok(BTreeMap::new()) }
        };
        let (starts, ends, by_time) = join3(find(OffsetSpec::Earliest), find(OffsetSpec::Latest), by_time).await;
        Ok(Self { starts: starts?, ends: ends?, by_time: by_time? })
    }

    /// Returns the new offset and the log in which it lies, or `None` if the partition's leader has not answered.
    pub fn resolve(&self, at: &P, target: Target, old: Option<Offset>) -> Option<(Offset, RangeInclusive<Offset>)> {
        let log = *self.starts.get(at)?..=*self.ends.get(at)?;
        let by_time = if matches!(target, Target::Time(_)) { *self.by_time.get(at)? } else { -1 };
        Some((target.offset(log.clone(), old, by_time), log))
    }
}
