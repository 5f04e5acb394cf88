//! Write buffers (rules F8 and F9).

use millrace_types::Instant;

use super::*;

/// The log end offset after `kill -9`.
fn end_after_kill(rig: &Rig) -> Offset {
    Rig::start(rig.disk.crash(CrashKind::Process)).unwrap().open(0).unwrap().log_end()
}

#[test]
fn small_appends_share_a_write_although_a_reader_follows_them() {
    let mut rig = Rig::new(1);
    let before = rig.disk.calls(Operation::Write);
    let log = &mut rig.logs[0];
    for offset in 1..=40 {
        log.append(valid(10, WALL), 1, now(0)).unwrap();
        assert_eq!(log.view().read(offset, offset + 1, 1, true).unwrap().next, offset + 1);
    }
    assert!(rig.disk.calls(Operation::Write) <= before + 1);
}

#[test]
pub(super) fn a_log_that_flushes_its_own_file_writes_its_buffer() {
    let mut rig = Rig::new(1);
    rig.logs[0].append(valid(100, WALL), 1, now(0)).unwrap();
    rig.logs[0].take_flush().unwrap().run().unwrap();
    rig.survives();
}

#[test]
pub(super) fn each_end_of_buffering_reaches_the_page_cache() {
    let ends: [fn(&mut Rig); 4] = [
        |rig| rig.logs[0].seal(now(0)),
        |rig| rig.logs[0].set_config(LogConfig { flush_messages: 2, ..config() }),
        |rig| rig.journal.release(tp(0), Offset::MAX).unwrap(),
        |rig| {
            for _ in 0..2 {
                rig.journal.buffers().unwrap().free_idle();
            }
        },
    ];
    for (number, end) in ends.into_iter().enumerate() {
        let mut rig = Rig::new(1);
        rig.logs[0].append(valid(100, WALL), 1, now(0)).unwrap();
        assert_eq!(end_after_kill(&rig), 1);
        end(&mut rig);
        assert_eq!((end_after_kill(&rig), rig.journal.buffered_bytes()), (2, 0), "{number}");
    }
}

#[test]
fn a_buffer_that_cannot_be_written_stops_its_log_and_loses_nothing() {
    let mut rig = Rig::new(2);
    rig.write(100).unwrap();
    // The checkpoint tries twice: for the write-back, and for the flush.
    for _ in 0..2 {
        rig.disk.inject(Fault::new(Operation::Write, 1).on(&segment(0).to_string_lossy()));
    }
    rig.journal.checkpoint().unwrap();
    assert_eq!([0, 1].map(|at| rig.logs[at].is_poisoned()), [true, false]);
    rig.survives();
}

#[test]
fn readers_that_keep_their_copies_stay_within_the_budget() {
    let mut rig = Rig::new(1);
    rig.write(1_000).unwrap();
    let kept: Vec<_> = (0..2_000).map(|_| batches(&rig.logs[0])).collect();
    assert!((OPTIONS.buffers.budget / 2..=OPTIONS.buffers.budget).contains(&rig.journal.buffered_bytes()));
    assert_eq!(kept.first(), kept.last());
    drop(kept);
    assert_eq!(rig.journal.buffered_bytes(), 0);
}

#[test]
fn a_buffer_that_cannot_be_written_is_still_read() {
    let mut rig = Rig::new(1);
    rig.write(1_000).unwrap();
    let mut kept = vec![batches(&rig.logs[0])];
    let before = rig.disk.calls(Operation::Write);
    rig.disk.inject(Fault::new(Operation::Write, 1));
    kept.extend((0..2_000).map(|_| batches(&rig.logs[0])));
    assert_eq!(rig.disk.calls(Operation::Write), before + 2);
    assert!(kept.iter().all(|one| *one == kept[0]));
}

#[test]
fn only_a_busy_broker_buffers() {
    let buffers = WriteBuffers::new(BufferOptions::within(1 << 20));
    let mut at = Instant::ZERO;
    for (spacing, expected) in [(1_000, false), (100, true), (1_000, false)] {
        let mut is_busy = !expected;
        for _ in 0..3_000 {
            at = at.after(std::time::Duration::from_micros(spacing));
            is_busy = buffers.is_busy(at);
        }
        assert_eq!(is_busy, expected);
    }
}
