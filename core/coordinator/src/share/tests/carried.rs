//! Tests of the deliveries that restore points and links carry into the group `q`.

use std::sync::Arc;
use std::time::Duration;

use millrace_types::{ErrorCode, Offset};

use super::imports::MIRROR;
use super::stage::{ACCEPT, PARTITION, RELEASE, Stage, thirty};
use crate::deliveries::{Hold, Place, Span};
use crate::mutation::{Mutation, assert_noticed};
use crate::*;

/// A minute after the stage's time.
const LATER: i64 = (1 << 40) + 60_000;

fn queue() -> Stage {
    Stage::new(|config| {
        config.share.is_queue = true;
        config.share.has_dead_letters = true;
        config.share.backoff = Duration::from_secs(100);
    })
}

fn job(offset: Offset, count: i16, place: Place, hold: Hold, due: i64) -> Span {
    Span { offsets: offset..offset + 1, count, place, hold, due, key: 0 }
}

fn each_kind() -> Deliveries {
    let spans = vec![
        Span { key: 7, ..job(1, 0, Place::Delayed, Hold::Nothing, LATER) },
        job(3, 2, Place::Parked, Hold::Backoff, LATER),
        job(5, 1, Place::Parked, Hold::Rejected, 0),
        job(7, 1, Place::Flight, Hold::Nothing, 0),
        Span { offsets: 70..80, ..job(0, 0, Place::Surplus, Hold::Nothing, LATER) },
    ];
    Deliveries { next: 1_000, first_partitions: 1, spans }
}

fn export(stage: &mut Stage, group: &str) -> Option<Deliveries> {
    let GroupResponse::Fetch(all) = stage.ask(GroupRequest::Share(ShareRequest::Export(group.into()))) else {
        panic!()
    };
    Deliveries::decode(all.topics.first()?.partitions[0].metadata.as_bytes())
}

/// Returns the number of written records.
fn import(stage: &mut Stage, group: &str, state: &Deliveries, is_restore: bool) -> usize {
    let offsets = [(PARTITION, (state.start(), state.encode().into()))].into();
    let before = stage.log.len();
    let import = Import::decode(&Import { epoch: 5, is_share: true, is_restore, offsets }.encode()).unwrap();
    assert!(matches!(stage.ask(GroupRequest::Import(group.into(), import)), GroupResponse::Import(_)));
    stage.log.len() - before
}

#[test]
fn finished_jobs_stay_finished_and_only_failed_deliveries_count() {
    let mut old = Stage::new(|_| {});
    let mut new = Stage::new(|_| {});
    old.fetch("a", 30, thirty());
    assert_eq!(old.acknowledge("a", &[(0, 0, RELEASE), (1, 28, ACCEPT)]), ErrorCode::None);
    import(&mut new, "g", &export(&mut old, "g").unwrap(), true);
    assert_eq!(new.fetch("a", 30, thirty()), [(0, 0, 2), (29, 29, 1)]);
}

#[test]
fn a_standby_stores_only_changes_and_writes_dead_letters_after_its_promotion() {
    let mut stage = queue();
    let mut state = each_kind();
    stage.shard.set_catalog(Arc::new(MIRROR));
    import(&mut stage, "q", &state, false);
    assert_eq!(import(&mut stage, "q", &state, false), 0);
    state.spans.remove(1);
    assert_eq!(import(&mut stage, "q", &state, false), 2);
    stage.pass(1_000);
    assert!(stage.shard.next_dead_letter_call().is_none());
    stage.shard.set_catalog(Arc::new(AdoptedTopic { is_mirror: false, ..MIRROR }));
    stage.pass(1_000);
    assert!(stage.shard.next_dead_letter_call().is_some());
    stage.restart();
    assert_eq!(export(&mut stage, "q"), Some(state));
}

#[test]
fn a_crash_among_the_pages_loses_no_job() {
    let spans = (0..600).map(|page| job(page * 64, 0, Place::Delayed, Hold::Nothing, LATER)).collect();
    let mut stage = queue();
    let state = Deliveries { next: 50_000, first_partitions: 1, spans };
    import(&mut stage, "q", &state, true);
    stage.log.truncate(300);
    stage.restart();
    assert_eq!(export(&mut stage, "q").map(|found| found.finished()), Some(0));
    import(&mut stage, "q", &state, true);
    stage.restart();
    assert_eq!(export(&mut stage, "q"), Some(state));
}

#[test]
fn a_client_sets_the_deliveries_only_of_an_empty_group_and_from_its_start_on() {
    let mut stage = queue();
    let text = each_kind().encode();
    stage.share(ShareRequest::AlterOffsets("q".into(), vec![("t".into(), vec![(0, 2, 1)])]));
    let errors = [("g", text.clone()), ("q", "?".to_owned()), ("q", text)].map(|(group, text)| {
        let request = ShareRequest::Resume(group.into(), vec![("t".into(), vec![(0, text.into())])]);
        let ShareResponse::Offsets(result) = stage.share(request) else { panic!() };
        result.err().map(|refusal| refusal.error)
    });
    assert_eq!(errors, [Some(ErrorCode::NonEmptyGroup), Some(ErrorCode::InvalidRequest), None]);
    assert_eq!(export(&mut stage, "q").unwrap().spans, each_kind().spans[1..]);
}

#[test]
fn a_loss_of_carried_deliveries_is_noticed() {
    assert_noticed(
        "a_loss_of_carried_deliveries_is_noticed",
        &[
            (Mutation::CarryOnlyStart, finished_jobs_stay_finished_and_only_failed_deliveries_count),
            (Mutation::CarryPagesUnguarded, a_crash_among_the_pages_loses_no_job),
        ],
    );
}
