//! `SetAcceptors`: replaces the acceptors of the metadata log, with effect from the next entry.

use millrace_types::ErrorCode;

use super::CommandPlan;
use crate::entry::Change;
use crate::identity::Acceptor;
use crate::image::Image;
use crate::outcome::CommandResult;

/// Plans a change of acceptors. Refuses an empty list, and any acceptor that does not match a registered broker and its
/// data directory, because such an acceptor could never vote.
pub(super) fn plan(image: &Image, mut acceptors: Vec<Acceptor>) -> CommandPlan {
    acceptors.sort_unstable();
    acceptors.dedup();
    let registered = |one: &Acceptor| image.broker(one.broker).is_some_and(|broker| broker.directory == one.directory);
    if acceptors.is_empty() || !acceptors.iter().all(registered) {
        return CommandPlan::refused(
            ErrorCode::InvalidRequest,
            "An acceptor is not a registered broker with its registered data directory.",
        );
    }
    let same = *acceptors == *image.acceptors();
    let changes = if same { Vec::new() } else { vec![Change::SetAcceptors { acceptors }] };
    CommandPlan::new(changes, CommandResult::AcceptorsSet)
}
