//! Tests of members and their assignments.

use super::*;

#[test]
fn members_survive_a_restart_with_new_session_timeouts() {
    let mut host = Host::new();
    let joining = host.ask(join());
    host.advance(3_000);
    let Some(GroupResponse::Join(joined)) = host.responses.remove(&joining) else { panic!("joined") };
    let assignments = vec![(joined.member_id.clone(), bytes::Bytes::from_static(b"all"))];
    let sync = GroupRequest::Sync(SyncGroup {
        group: "members".into(),
        member_id: joined.member_id.clone(),
        instance_id: None,
        generation: 1,
        protocol_type: None,
        protocol: None,
        assignments,
    });
    assert!(matches!(host.answer(sync), GroupResponse::Sync(synced) if synced.assignment == "all"));
    host.advance(9_000);
    let mut host = host.crash(CrashKind::Power);
    host.advance(9_000);
    let heartbeat = |generation| {
        GroupRequest::Heartbeat(Heartbeat {
            group: "members".into(),
            member_id: joined.member_id.clone(),
            instance_id: None,
            generation,
        })
    };
    assert_eq!(host.answer(heartbeat(1)), GroupResponse::Heartbeat(ErrorCode::None));
    host.advance(10_000);
    assert_eq!(host.answer(heartbeat(1)), GroupResponse::Heartbeat(ErrorCode::UnknownMemberId));
    assert_eq!(host.core.stats().members, 0);
}

#[test]
fn the_size_of_a_group_is_limited_by_max_message_bytes() {
    for (max_message_bytes, assigned, error) in [
        ("1048588", 1_000_000, ErrorCode::None),
        ("1048588", 3 << 20, ErrorCode::UnknownServerError),
        ("4000000", 3 << 20, ErrorCode::None),
        ("4000000", 4 << 20, ErrorCode::UnknownServerError),
        ("2000", 3_000, ErrorCode::UnknownServerError),
    ] {
        let mut host = Host::new();
        host.configure(&[("max.message.bytes", max_message_bytes)]);
        let joining = host.ask(join());
        host.advance(3_000);
        let Some(GroupResponse::Join(joined)) = host.responses.remove(&joining) else { panic!("joined") };
        let sync = GroupRequest::Sync(SyncGroup {
            group: "members".into(),
            member_id: joined.member_id.clone(),
            instance_id: None,
            generation: 1,
            protocol_type: None,
            protocol: None,
            assignments: vec![(joined.member_id, vec![7; assigned].into())],
        });
        let GroupResponse::Sync(synced) = host.answer(sync) else { panic!("a sync") };
        assert_eq!(synced.error, error, "{assigned} bytes with a limit of {max_message_bytes}");
        if error == ErrorCode::None {
            let mut host = host.crash(CrashKind::Power);
            host.advance(10);
            assert_eq!(host.core.stats().members, 1, "the group survives a restart");
        }
    }
}
