//! Sets the offsets of groups at the source.

use std::collections::BTreeMap;

use millrace_client::core::raw::Target;
use millrace_host::{group_offsets, together};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Offset};

use crate::error::{Error, Result};
use crate::job::context::Progress;
use crate::job::side::Side;
use crate::source::{self, Group, ask};

/// The offset of a group in a partition.
#[derive(Clone, Copy)]
pub(super) struct Position<'a> {
    pub(super) group: &'a Group,
    pub(super) topic: &'a str,
    pub(super) partition: i32,
    pub(super) metadata: &'a str,
    /// Our offset, until it is translated.
    pub(super) offset: Offset,
    /// The offset that the group had at the source when the run began.
    pub(super) theirs: Option<Offset>,
    pub(super) has_members_there: bool,
}

/// Returns the positions of our groups in each partition.
pub(super) fn positions<'a>(ours: &'a [Group], theirs: &[Group]) -> BTreeMap<(&'a str, i32), Vec<Position<'a>>> {
    let theirs: BTreeMap<&str, &Group> = theirs.iter().map(|group| (&*group.id, group)).collect();
    let mut positions = BTreeMap::<_, Vec<_>>::new();
    for group in ours {
        let there = theirs.get(&*group.id);
        for (key @ (topic, partition), committed) in &group.offsets {
            positions.entry((&**topic, *partition)).or_default().push(Position {
                group,
                topic,
                partition: *partition,
                metadata: &committed.metadata,
                offset: committed.offset,
                theirs: there.and_then(|group| Some(group.offsets.get(key)?.offset)),
                has_members_there: there.is_some_and(|group| group.has_members == Some(true)),
            });
        }
    }
    positions
}

/// Sets translated positions, with one request for each group.
pub(super) async fn set(theirs: &Side<'_>, mut positions: Vec<Position<'_>>) -> Result<()> {
    positions.retain(|position| position.theirs != Some(position.offset));
    positions.sort_by_key(|position| (&position.group.id, position.topic));
    let groups = positions.chunk_by(|one, next| one.group.id == next.group.id);
    let results = together(groups.map(|group| theirs.retry(async move || commit(theirs, group).await))).await;
    results.into_iter().collect::<Result<()>>()?;
    (theirs.job.progress)(Progress::GroupOffsets(positions.len() as u64));
    Ok(())
}

async fn commit(theirs: &Side<'_>, positions: &[Position<'_>]) -> Result<()> {
    let Group { id, is_share, .. } = positions[0].group;
    let to = Target::Coordinator(id.as_str().into());
    let check = |api, code, topic: &str| match ErrorCode::from_code(code) {
        ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup => Err(Error::refused(has_members(id))),
        ErrorCode::TopicAuthorizationFailed => source::check(api, code, Operation::Read, topic),
        _ => source::check(api, code, Operation::Read, id),
    };
    if *is_share {
        let starts: Vec<_> = positions.iter().map(|at| (at.topic, at.partition, at.offset)).collect();
        let response = ask!(theirs.brokers, to, AlterShareGroupOffsets, group_offsets::set_starts(id, &starts))?;
        check("AlterShareGroupOffsets", response.error_code, "")?;
        return response.responses.iter().try_for_each(|topic| {
            topic
                .partitions
                .iter()
                .try_for_each(|row| check("AlterShareGroupOffsets", row.error_code, &topic.topic_name))
        });
    }
    let offsets: Vec<_> = positions.iter().map(|at| (at.topic, at.partition, at.offset, at.metadata)).collect();
    let request = group_offsets::commit(id, &offsets);
    ask!(theirs.brokers, to, OffsetCommit, request)?.topics.iter().try_for_each(|topic| {
        topic.partitions.iter().try_for_each(|row| check("OffsetCommit", row.error_code, &topic.name))
    })
}

pub(super) fn has_members(group: &str) -> String {
    format!("group {group} has members at the source, so its offsets cannot be set")
}
