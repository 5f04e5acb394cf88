//! The write-ahead log on a full disk.

use super::*;

#[test]
fn a_write_on_a_full_disk_fails_alone() {
    let stage = Stage::new(StorageOptions::default());
    stage.disk.set_capacity(Some(0));
    let mut accepted = 0;
    let error = loop {
        let first = accepted * 100;
        let epochs = (first..first + 100).map(|number| wal::Record::Epoch { tp: tp(number), epoch: 1, start: 0 });
        stage.handle.write_wal(epochs.collect(), stage.done(0)).unwrap();
        match stage.outcome().1 {
            Ok(()) => accepted += 1,
            Err(error) => break error,
        }
    };
    assert!(error.is_full() && accepted > 10, "{error}");
    stage.disk.set_capacity(None);
    stage.handle.write_wal(vec![wal::Record::Forget { tp: tp(0) }], stage.done(0)).unwrap();
    stage.outcome().1.unwrap();
}

impl Stage {
    /// Fills the disk until the write-ahead log refuses the next record.
    fn fill(&self) {
        let is_refused = |partition| {
            self.handle.write_wal(vec![wal::Record::LogStart { tp: tp(partition), offset: 1 }], self.done(0)).unwrap();
            self.outcome().1.is_err()
        };
        self.disk.set_capacity(Some(0));
        assert!((1000..50_000).any(is_refused), "the disk never gets full");
    }

    /// Removes the disk's capacity limit and stops the storage threads.
    fn end_with_room(&self) -> Result<(), DiskError> {
        self.disk.set_capacity(None);
        self.handle.clone().stop()
    }
}

#[test]
fn an_offset_flushed_while_the_disk_was_full_is_recorded_later() {
    let stage = Stage::new(StorageOptions::default());
    let file = stage.dirty_file("data");
    stage.fill();
    stage.flush(0, 7, file);
    stage.outcome().1.unwrap();
    stage.end_with_room().unwrap();
    assert_eq!(stage.flushed(0), Some(7));
}

#[test]
fn a_flush_that_failed_while_the_disk_was_full_is_recorded_later_with_earlier_flushed_offsets() {
    let stage = Stage::new(StorageOptions::default());
    let [other, good, bad, late] = ["other", "good", "bad", "late"].map(|name| stage.dirty_file(name));
    stage.fill();
    let flush = |partition, upto, file| {
        stage.flush(partition, upto, file);
        stage.outcome().1
    };
    flush(0, 7, other).unwrap();
    flush(1, 5, good).unwrap();
    stage.disk.inject(Fault::new(Operation::Flush, 1).on("bad"));
    flush(1, 9, bad).unwrap_err();
    flush(1, 12, late).unwrap();
    stage.end_with_room().expect_err("such a stop is not clean");
    let wal = open(&stage.disk);
    let state = |partition| wal.partition(tp(partition)).map(|state| (state.flushed, state.suspect));
    assert_eq!([state(0), state(1)], [Some((Some(7), false)), Some((Some(5), true))]);
}

#[test]
fn a_removal_voids_a_suspect_record_that_waits_for_room() {
    let stage = Stage::new(StorageOptions::default());
    let bad = stage.dirty_file("bad");
    stage.fill();
    stage.disk.inject(Fault::new(Operation::Flush, 1).on("bad"));
    stage.flush(1, 9, bad);
    stage.outcome().1.unwrap_err();
    stage.disk.set_capacity(None);
    stage.handle.write_wal(vec![wal::Record::Forget { tp: tp(1) }], stage.done(0)).unwrap();
    stage.outcome().1.unwrap();
    stage.end_with_room().expect_err("such a stop is not clean");
    assert!(open(&stage.disk).partition(tp(1)).is_none());
}
