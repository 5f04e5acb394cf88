//! A user who fills the coordinator's pool for the members of groups, again after each change of the coordinator.
//!
//! Its members stay to the end of the run, so all other groups must finish their work beside them.

use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::{JoinGroupRequest, ResponseKind};
use millrace_client::core::raw::Target;
use millrace_host::{Brokers, text};
use millrace_mirror::source::cluster_without_topics;
use millrace_types::ErrorCode;

use super::Phase;
use super::line::{Line, ask};
use super::tasks::Handle;
use crate::accounts::{GREEDY, WORKER};
use crate::coverage::Case;

/// The kibibytes of each member's metadata, which the coordinator keeps three times. Together they exceed the pool, and
/// the small ones take any room that the large ones leave.
const SIZES: [usize; 13] = [256, 256, 256, 256, 256, 128, 64, 32, 16, 8, 4, 2, 1];
const REFUSED: ErrorCode = ErrorCode::PolicyViolation;

/// Ends when, after the faults, the greedy user is refused while another one is served.
pub(super) async fn run(handle: Handle) {
    for round in 0..u64::MAX {
        let is_last = handle.with(|world| world.phase != Phase::Safety && world.has_upgraded()).await;
        if crowd(&handle, round).await.is_some() && is_last {
            return;
        }
        handle.pause(1_500_000).await;
    }
}

async fn crowd(handle: &Handle, round: u64) -> Option<()> {
    let line = Line::open_as(handle, GREEDY).await;
    let mut codes = Vec::new();
    cluster_without_topics(&line).await.ok()?;
    for (number, size) in SIZES.into_iter().enumerate() {
        codes.push(join(&line, &format!("{}-{number}", GREEDY.user), size, 600_000).await?);
    }
    (codes.contains(&ErrorCode::None) && codes.contains(&REFUSED)).then_some(())?;
    let line = Line::open_as(handle, WORKER).await;
    cluster_without_topics(&line).await.ok()?;
    let code = join(&line, &format!("neighbour-{round}"), 2, 300).await?;
    handle.act(move |world| {
        world.history.coverage.count(Case::Crowded, true);
        if code == REFUSED {
            world.history.violated("shared", format!("another user has no room after the greedy one got {codes:?}"));
        }
    });
    Some(())
}

/// Joins as the only static member of `group`. Returns `None` unless the coordinator admits or refuses it.
async fn join(line: &Line, group: &str, kibibytes: usize, timeout_ms: i32) -> Option<ErrorCode> {
    let metadata = vec![0_u8; kibibytes << 10];
    let protocol = JoinGroupRequestProtocol::default().with_name(text("any")).with_metadata(metadata.into());
    let request = JoinGroupRequest::default()
        .with_group_id(text(group).into())
        .with_group_instance_id(Some(text("only")))
        .with_session_timeout_ms(timeout_ms)
        .with_rebalance_timeout_ms(timeout_ms)
        .with_protocol_type(text("any"))
        .with_protocols(vec![protocol]);
    let code = ErrorCode::from_code(ask!(line, Target::Coordinator(group.into()), JoinGroup, request).error_code);
    [ErrorCode::None, REFUSED].contains(&code).then_some(code)
}
