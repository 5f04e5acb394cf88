//! Names the unused groups that fill the pool `groups`.
//!
//! The broker deletes none of them before `offsets.retention.minutes`. An application that runs once a week looks like
//! an abandoned one, and would skip or repeat records without its offsets. So the operator decides.

use std::cmp::Reverse;

use futures_util::future::{Either, select};
use millrace_cluster::concern::Concern;
use millrace_pools::Kind;
use millrace_types::acl::ResourceType;

use super::summary::listed;
use crate::caller::Caller;

/// The times that the advice proposes, the longest first.
const PROPOSALS: [(u64, &str); 5] = [(86_400, "1d"), (3_600, "1h"), (600, "10min"), (60, "1min"), (5, "5s")];

/// The most groups that the note names.
const NAMED_MAX: usize = 3;

/// A coordinator that is still loading must not delay the broker's report of its health.
const TIMEOUT: std::time::Duration = std::time::Duration::from_millis(500);

/// Returns a note on the idle groups of the largest owner, if it has little room left on this broker. A user who may
/// read the health may also list all groups.
pub(crate) async fn idle_concern(caller: &Caller) -> Option<Concern> {
    let pool = caller.node.pools.get(Kind::Groups);
    let owner = pool.largest().filter(|account| account.room() < pool.size() / 16)?.owner().clone();
    let listing = select(Box::pin(listed(caller, caller.me())), caller.host.sleep(TIMEOUT)).await;
    let Either::Left((Ok(groups), _)) = listing else { return None };
    let image = caller.node.directory.image();
    let idle = groups.iter().filter_map(|group| Some((group.idle_seconds?, group.summary.id.as_str())));
    let owned = idle.filter(|(_, id)| image.name_owner(ResourceType::Group, id) == owner);
    describe(&owner.to_string(), owned.collect())
}

/// Proposes the longest time that frees a quarter of the `idle` groups, which are given as seconds and id.
fn describe(owner: &str, mut idle: Vec<(u64, &str)>) -> Option<Concern> {
    idle.sort_by_key(|(seconds, _)| Reverse(*seconds));
    let (quartile, _) = *idle.get(idle.len() / 4)?;
    let (least, time) = PROPOSALS.into_iter().find(|(seconds, _)| *seconds <= quartile)?;
    let prefix = shared_prefix(idle.iter().map(|(_, id)| *id));
    let filter = if prefix.is_empty() { String::new() } else { format!(" --prefix {prefix}") };
    idle.retain(|(seconds, _)| *seconds >= least);
    let named: Vec<String> = idle.iter().take(NAMED_MAX).map(|(_, id)| format!("{id:.100}")).collect();
    let summary = format!(
        "{} groups of {owner} have had no member and no commit for {time}, such as {}",
        idle.len(),
        named.join(", ")
    );
    let advice = format!(
        "`millrace group delete --idle {time}{filter}` lists them. With --yes it deletes them and their offsets, which \
         makes room for new groups."
    );
    Some(Concern { is_note: true, ..Concern::new("idle-groups", summary, &advice) })
}

/// Returns the beginning that all `ids` share, as far as a shell takes it without quotes.
fn shared_prefix<'a>(mut ids: impl Iterator<Item = &'a str>) -> String {
    let first = ids.next().unwrap_or_default();
    let shared = |id: &str| first.bytes().zip(id.bytes()).take_while(|(one, other)| one == other).count();
    let length = ids.map(shared).min().unwrap_or(first.len());
    let is_plain = |letter: &char| letter.is_ascii_alphanumeric() || "._-".contains(*letter);
    first.chars().take_while(is_plain).take(length.min(100)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_spares_recent_groups_and_needs_no_quotes() {
        let command = |idle: &[(u64, &str)]| {
            let concern = describe("User:red", idle.to_vec())?;
            concern.advice.split('`').nth(1).map(|line| line.replace("millrace group delete ", ""))
        };
        let groups = [(90_000, "red.a"), (4_000, "red.b"), (70, "red.c"), (0, "red.d")];
        assert_eq!(command(&groups).unwrap(), "--idle 1h --prefix red.");
        assert_eq!(command(&[(60, "a b1"), (60, "a b2")]).unwrap(), "--idle 1min --prefix a");
        assert_eq!(command(&[(60, "ä1"), (60, "ö2")]).unwrap(), "--idle 1min");
        assert_eq!([command(&[]), command(&[(4, "red.a")])], [None, None]);
        let summary = describe("User:red", groups.to_vec()).unwrap().summary;
        assert_eq!(summary, "2 groups of User:red have had no member and no commit for 1h, such as red.a, red.b");
    }
}
