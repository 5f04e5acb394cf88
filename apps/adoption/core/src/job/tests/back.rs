//! A return with a fault at each of its requests, and its refusals.

use futures_util::FutureExt;
use kafka_protocol::messages::RequestKind;
use millrace_fake::{Fault, TopicAcl};
use millrace_host::ClusterAccess;
use millrace_metadata::adoption::{AdoptionCommand, FenceAcl};
use millrace_protocol::{BatchBuilder, BatchHeader, Codec, RecordFields};
use millrace_replica::apps::redriven::{REDRIVE_PRODUCER, REDRIVE_SEQUENCE, is_redriven};
use millrace_types::ErrorCode;

use super::world::{World, remove, script, write};
use crate::executor::Watch;
use crate::host::LocalCluster;
use crate::job::{Progress, give_back};
use crate::mutation::{Mutation, assert_noticed};
use crate::promotion::{Dropped, recopy};
use crate::readiness::Condition;

const RETURNED: &str = "a1 b1 c1 d1 f1 c2 g- h1 i1 j1";

/// The source's offset for each of ours.
const TRANSLATED: [i64; 16] = [0, 1, 2, 3, 4, 4, 4, 4, 5, 6, 7, 8, 9, 10, 10, 10];

/// A promoted topic with a group at each offset, and one beyond the end.
fn world() -> World {
    let mut world = World::new("compact", "a1 b1 c1 ?d1 | !e1 | f1+c2+g-+h1+i1 ?j1 |", "a1 b1", Some(2));
    (0..16).for_each(|at| world.ours.get_mut().commit(&format!("g{at:02}"), "t", at));
    world.theirs.get_mut().commit("g00", "t", 2);
    world
}

fn result(world: &World) -> (String, Vec<i64>) {
    assert_eq!(world.run(give_back), Some(Ok(())));
    let source = world.theirs.borrow();
    (script(&source), source.groups.values().flatten().map(|(_, (offset, _))| *offset).collect())
}

fn interrupted(fault: Fault) -> impl Iterator<Item = World> {
    (1..).map_while(move |at| {
        let mut world = world();
        world.finalize();
        world.theirs.get_mut().fault = Some((at, fault));
        let outcome = world.run(give_back);
        assert!(at == 1 || !matches!(outcome, Some(Err(_))), "{outcome:?}");
        (world.theirs.get_mut().asked >= at).then_some(world)
    })
}

#[track_caller]
fn assert_refused(world: &World, part: &str) {
    let error = world.run(give_back).unwrap().unwrap_err().to_string();
    assert!(error.contains(part), "{error}");
}

#[test]
fn records_and_offsets_are_exact_after_any_fault() {
    for fault in [Fault::KilledBefore, Fault::KilledAfter, Fault::KilledInFlight, Fault::ResponseLost] {
        for (at, world) in interrupted(fault).enumerate() {
            assert_eq!(result(&world), (RETURNED.to_owned(), TRANSLATED.to_vec()), "{fault:?} at {at}");
            assert!(!world.has_warning(|text| !text.contains("goes back")), "{:?}", world.steps);
        }
    }
}

#[test]
fn compaction_between_two_runs_loses_and_skips_nothing() {
    for mut world in interrupted(Fault::KilledAfter).filter(|world| world.theirs.borrow().ends("t")[0] > 2) {
        remove(world.ours.get_mut(), 2);
        let (records, offsets) = result(&world);
        assert_eq!((&*records, offsets.len()), (RETURNED, TRANSLATED.len()));
        assert!(offsets.iter().zip(TRANSLATED).all(|(set, exact)| *set <= exact), "{offsets:?}");
        assert!(offsets == TRANSLATED || world.has_warned("again"), "{offsets:?}");
    }
}

#[test]
fn a_second_return_adds_new_records_and_rewinds_no_group() {
    let mut world = world();
    result(&world);
    assert!(world.has_warned("g00 goes back at the source, from offset 2 to 0"));
    write(world.ours.get_mut(), "k1");
    world.ours.get_mut().commit("g00", "t", 8);
    world.theirs.get_mut().commit("g01", "t", 9);
    let (records, offsets) = result(&world);
    assert_eq!((records, &offsets[..2]), (format!("{RETURNED} k1"), &[5, 9][..]));
}

#[test]
fn other_records_at_the_source_are_never_taken_for_ours() {
    for mut world in interrupted(Fault::KilledBefore) {
        for _ in 0..4 {
            write(world.theirs.get_mut(), "x1");
            assert_refused(&world, "has records that this cluster lacks");
        }
    }
    let mut world = world();
    world.theirs.get_mut().meanwhile =
        Some(|kafka, request| write(kafka, if matches!(request, RequestKind::Produce(_)) { "x1" } else { "" }));
    assert_refused(&world, "at 3 instead of 2");
}

#[test]
fn active_clients_are_refused() {
    let mut worlds = [world(), world(), world()];
    worlds[0].ours.get_mut().meanwhile = Some(|kafka, _| write(kafka, "x1"));
    worlds[1].ours.get_mut().group_state = Some("Stable");
    worlds[2].theirs.get_mut().group_state = Some("Stable");
    for (world, part) in worlds.iter().zip(["is still written", "members here", "g00 has members at the source"]) {
        assert_refused(world, part);
        assert_eq!((world.theirs.borrow().ends("t")[0], world.theirs.borrow().groups.len()), (2, 1));
    }
    let mut late = world();
    late.ours.get_mut().meanwhile =
        Some(|kafka, request| write(kafka, if matches!(request, RequestKind::Fetch(_)) { "x1" } else { "" }));
    assert_refused(&late, "meanwhile");
    assert_refused(&World::new("delete", "a1", "a1", None), "no topic was adopted and promoted");
}

#[test]
fn an_old_format_stops_a_return_before_it_changes_anything() {
    let mut world = world();
    world.theirs.get_mut().configure(&[("message.format.version", "0.10.2-IV0")]);
    assert_refused(&world, "[formats]");
    assert_eq!((world.theirs.borrow().ends("t")[0], world.theirs.borrow().groups.len()), (2, 1));
}

#[test]
fn stray_and_deleted_records_stop_a_return_unless_they_are_waived() {
    let mut world = world();
    write(world.theirs.get_mut(), "x1");
    world.theirs.get_mut().takes_any_first_sequence = true;
    world.ours.get_mut().log("t", 0).start = 3;
    for (condition, case) in
        [(Condition::Gaps, "t-0 has lost offsets 2 to 2 here"), (Condition::Stray, "ends at offset 3")]
    {
        assert_refused(&world, case);
        assert_eq!(script(&world.theirs.borrow()), "a1 b1 x1");
        world.waived.push(condition);
    }
    assert_eq!(result(&world).0, "a1 b1 x1 d1 f1 c2 g- h1 i1 j1");
}

#[test]
fn a_redriven_job_keeps_its_mark_and_a_bare_letter_names_no_offset() {
    let mut world = World::new("delete", "a1 b1", "a1 b1", Some(2));
    for (name, sequence) in [(&b"__dlq.errors.offset"[..], -1), (&b"q"[..], REDRIVE_SEQUENCE), (REDRIVE_PRODUCER, -1)] {
        let mut batch = BatchBuilder::new(0, Codec::None).producer(-1, -1, sequence);
        batch.append(0, &RecordFields { key: None, value: None, headers: std::iter::once((name, Some(&b"x"[..]))) });
        world.ours.get_mut().log("t", 0).append(&batch.build().unwrap());
    }
    assert_eq!(world.run(give_back), Some(Ok(())));
    let mut found = Vec::new();
    for bytes in world.theirs.get_mut().log("t", 0).batches.values().skip(2) {
        let is_renamed = String::from_utf8_lossy(bytes).contains("returned.offset");
        found.push((is_renamed, is_redriven(&BatchHeader::parse(bytes).unwrap(), bytes)));
    }
    assert_eq!(found, [(true, false), (false, true), (false, false)]);
}

fn strays(world: &World) -> usize {
    let mut watch = Watch::default();
    let mut errors = Vec::new();
    watch.round(&world.theirs, world, &mut errors).now_or_never().unwrap().unwrap();
    assert!(errors.is_empty(), "{errors:?}");
    watch.found().len()
}

fn is_read_only(world: &World) -> bool {
    let image = world.image();
    image.return_refusal(image.topic("t").unwrap()).is_some()
}

#[test]
fn other_writes_at_the_source_are_stray_until_the_return_is_done() {
    for mut world in [Fault::KilledBefore, Fault::KilledAfter].into_iter().flat_map(interrupted) {
        assert_eq!((strays(&world), is_read_only(&world)), (0, false));
        write(world.theirs.get_mut(), "x1");
        assert_eq!(strays(&world), 1);
    }
    let mut world = world();
    world.finalize();
    result(&world);
    write(world.theirs.get_mut(), "x1");
    assert_eq!((strays(&world), is_read_only(&world)), (0, true));
}

fn raise(world: &World) {
    let id = world.image().topic("t").unwrap().id;
    world.decide(AdoptionCommand::Fence(vec![(id, [FenceAcl::DenyWrite].into())]));
    world.theirs.borrow_mut().acls.insert(("t".to_owned(), TopicAcl::DenyWrite));
}

#[test]
fn a_batch_that_lands_behind_a_stray_record_is_counted_and_named() {
    let mut world = world();
    raise(&world);
    // The first pause is among the checks, and the second follows the removal of the fence.
    world.meanwhile.set(|world| world.meanwhile.set(|world| write(&mut world.theirs.borrow_mut(), "x1")));
    assert_refused(&world, "at 3 instead of 2");
    assert!(world.steps.borrow().iter().any(|step| matches!(step, Progress::Records(1..))), "{:?}", world.steps);
    assert_refused(&world, "(leave out offsets 3 to ");
    world.waived.push(Condition::Stray);
    world.theirs.get_mut().takes_any_first_sequence = true;
    assert_eq!(result(&world).0, RETURNED.replace("b1", "b1 x1"));
}

#[test]
fn a_failed_return_puts_the_fence_back() {
    for is_raised_during_checks in [false, true] {
        let mut world = world();
        if is_raised_during_checks {
            world.meanwhile.set(raise)
        } else {
            raise(&world)
        }
        world.theirs.get_mut().produce_error = ErrorCode::InvalidRecord.code();
        assert_refused(&world, "our records from offset 2");
        assert_eq!(world.theirs.borrow().acls, [("t".to_owned(), TopicAcl::DenyWrite)].into(), "{:?}", world.steps);
        world.theirs.get_mut().produce_error = 0;
        assert_eq!(result(&world).0, RETURNED);
        assert!(world.theirs.borrow().acls.is_empty());
    }
}

#[test]
fn a_return_asks_nothing_while_another_task_holds_the_fence() {
    let world = world();
    let held = world.fence_lock().hold([world.image().topic("t").unwrap().id]).unwrap();
    // Only the end of the link ends this wait.
    let end = |world: &World| world.decide(AdoptionCommand::End { keep_mirrors: false });
    world.meanwhile.set(end);
    assert_refused(&world, "no link");
    assert_eq!(world.theirs.borrow().asked, 0);
    drop(held);
}

#[test]
fn an_unguarded_return_is_noticed() {
    let scenarios = [
        (Mutation::FailedReturnLiftsFence, a_failed_return_puts_the_fence_back as fn()),
        (Mutation::ReturnWithoutTombstones, a_return_over_a_new_link_is_refused_if_compaction_has_removed_records),
        (Mutation::ShareFence, a_return_asks_nothing_while_another_task_holds_the_fence),
        (Mutation::ReturnWithoutStages, other_writes_at_the_source_are_stray_until_the_return_is_done),
    ];
    assert_noticed("an_unguarded_return_is_noticed", &scenarios);
}

#[test]
fn a_recopy_names_only_the_records_that_have_not_returned() {
    let mut world = world();
    result(&world);
    write(world.ours.get_mut(), "k1");
    let dropped = recopy(&world.theirs, &world, "t", &world.ours, false).now_or_never().unwrap().unwrap().dropped;
    assert_eq!(dropped, [Dropped { partition: 0, from: 14, to: 15 }]);
}

#[test]
fn a_return_over_a_new_link_is_refused_if_compaction_has_removed_records() {
    for is_compacted in [false, true] {
        let mut world = world();
        world.finalize();
        let link = world.image().link().unwrap().clone();
        world.decide(AdoptionCommand::End { keep_mirrors: false });
        world.decide(AdoptionCommand::Link(link));
        if is_compacted {
            remove(world.ours.get_mut(), 2);
            assert_refused(&world, "t-0 may have lost tombstones");
            world.waived.push(Condition::Gaps);
        }
        result(&world);
    }
}
