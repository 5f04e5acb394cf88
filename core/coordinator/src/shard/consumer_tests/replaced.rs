//! An undo replaces a topic while a group without offsets reads `a`.

use std::sync::Arc;

use millrace_types::ErrorCode::{self, RebalanceInProgress, UnknownMemberId};

use super::migration::{everything, heartbeat, join, rebalance};
use super::stage::{Stage, full, plain};
use crate::*;

fn replace(stage: &mut Stage, name: &str) {
    stage.set_topic(name, 0);
    stage.topics.replaced = vec![name.into()];
    stage.set_topic(name, 4);
}

fn end_undo(stage: &mut Stage) {
    stage.topics.replaced.clear();
    stage.set_topic("a", 4);
}

fn fence(stage: &mut Stage, is_forced: bool) -> Result<(), ErrorCode> {
    let epoch = stage.topics.version.cast_unsigned();
    match stage.ask(GroupRequest::Fence { epoch, is_forced }) {
        GroupResponse::Fenced => Ok(()),
        GroupResponse::Failed(error) => Err(error),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_classic_member_is_fenced_by_its_heartbeat_and_returns_after_the_undo() {
    for instance_id in [None, Some(Arc::<str>::from("i"))] {
        let mut stage = Stage::new(|_| {});
        let request = JoinGroup { instance_id, ..join("", &[]) };
        let (id, generation, _) = rebalance(&mut stage, request.clone(), everything());
        replace(&mut stage, "other");
        assert_eq!((fence(&mut stage, true), heartbeat(&mut stage, &id, generation)), (Ok(()), ErrorCode::None));
        replace(&mut stage, "a");
        stage.restart();
        assert_eq!(fence(&mut stage, false), Err(RebalanceInProgress));
        assert_eq!(heartbeat(&mut stage, &id, generation), UnknownMemberId);
        let GroupResponse::Join(early) = stage.ask(GroupRequest::Join(request.clone())) else { panic!("no join") };
        assert_eq!((early.error, fence(&mut stage, false)), (ErrorCode::CoordinatorLoadInProgress, Ok(())));
        end_undo(&mut stage);
        assert_eq!(rebalance(&mut stage, request, everything()).2, [0, 1, 2, 3]);
        assert_eq!(stage.commit(&id, generation, 0), UnknownMemberId);
    }
}

#[test]
fn a_member_of_the_consumer_protocol_is_fenced_once() {
    for instance_id in [None, Some(Arc::<str>::from("i"))] {
        let mut stage = Stage::new(|_| {});
        let request = ConsumerHeartbeat { instance_id, ..full("m", 0, &[]) };
        let old = stage.beat(request.clone()).unwrap().epoch;
        replace(&mut stage, "other");
        assert_eq!((fence(&mut stage, true), stage.beat(plain("m", old)).err()), (Ok(()), None));
        replace(&mut stage, "a");
        stage.restart();
        assert_eq!(stage.commit("m", old, 0), UnknownMemberId);
        assert_eq!(fence(&mut stage, false), Err(RebalanceInProgress));
        assert_eq!(stage.beat(plain("m", old)).err(), Some(UnknownMemberId));
        let new = stage.beat(request).unwrap().epoch;
        assert_eq!((fence(&mut stage, false), stage.beat(plain("m", new)).err()), (Ok(()), None));
        end_undo(&mut stage);
        assert_eq!([old, new].map(|epoch| stage.commit("m", epoch, 0)), [ErrorCode::StaleMemberEpoch, ErrorCode::None]);
    }
}

#[test]
fn a_silent_member_is_removed_by_force_and_cannot_commit() {
    for is_mixed in [false, true] {
        let mut stage = Stage::new(|_| {});
        let (id, generation, _) = rebalance(&mut stage, join("", &[]), everything());
        if is_mixed {
            stage.beat(full("new", 0, &[])).unwrap();
        }
        stage.topics.version += 1;
        assert_eq!(fence(&mut stage, true), Err(ErrorCode::CoordinatorNotAvailable), "the shard's metadata is behind");
        replace(&mut stage, "a");
        assert_eq!([false, true].map(|is_forced| fence(&mut stage, is_forced)), [Err(RebalanceInProgress), Ok(())]);
        end_undo(&mut stage);
        stage.restart();
        assert_eq!(stage.commit(&id, generation, 0), UnknownMemberId);
    }
}
