//! The reserve on the simulated disk.

use std::path::Path;

use super::pieces::full_size;
use super::user::User;
use super::*;
use crate::disk::{CrashKind, Fault, FaultPlan, Operation, SimDisk};
use crate::mutation::{Mutation, assert_noticed};

const MIB: u64 = 1 << 20;
const CAPACITY: u64 = 64 * MIB;

/// A simulated disk of 64 MiB with a reserve.
pub(crate) struct Guarded {
    pub(crate) sim: SimDisk,
    pub(crate) disk: Arc<dyn Disk>,
}

impl Guarded {
    /// An empty disk with the whole reserve, after the start.
    pub(crate) fn new(seed: u64) -> Self {
        let guarded = Self::starting(SimDisk::new(seed, FaultPlan::default()));
        guarded.sim.set_capacity(Some(CAPACITY));
        guarded.reserve().end_start();
        guarded.reserve().recount(CAPACITY);
        guarded.reserve().refill().unwrap();
        guarded
    }

    pub(crate) fn starting(sim: SimDisk) -> Self {
        Self { disk: Reserve::guard(Arc::new(sim.clone()), u64::MAX), sim }
    }

    pub(crate) fn reserve(&self) -> &Reserve {
        self.disk.reserve().unwrap()
    }

    /// Lets another program take every free byte.
    pub(crate) fn fill(&self) {
        let path = Path::new("filler");
        let file = self.sim.open(path, 0).or_else(|_| self.sim.create(path, 0, 0)).unwrap();
        file.allocate(file.len() + self.sim.space().unwrap().free).unwrap();
        file.flush().and_then(|()| self.sim.sync_dir(Path::new(""))).unwrap();
        self.reserve().watch();
    }

    fn create(&self, path: &str, len: u64) -> Result<crate::FileRef, DiskError> {
        self.sim.create_dir(Path::new(path).parent().unwrap()).unwrap();
        self.disk.create(Path::new(path), len, len)
    }
}

/// A file of each user.
const USERS: [(&str, User); 11] = [
    ("qstate/qstate.spare", User::Wal),
    ("metadata/metadata.spare", User::Metadata),
    ("restored.json.tmp", User::SmallFiles),
    ("topics/t-0/00000000000000000000.log", User::Replay),
    ("journal/0000000000000007-1.tmp", User::Replay),
    ("topics/t-0/00000000000000000000.index.tmp", User::Roll),
    ("topics/t-0/00000000000000000009.snapshot.tmp", User::Roll),
    ("topics/t-0/00000000000000000000.index.3.tmp", User::Roll),
    ("topics/t-0/exchange.tmp", User::Roll),
    ("topics/t-0/00000000000000000000.log.3.tmp", User::Swap),
    ("remote/.tmp/1700000000-ab", User::Store),
];

const OTHERS: [&str; 8] = [
    "topics/t-0/00000000000000000000.log",
    "topics/t-0/00000000000000000000.log.tmp",
    "topics/t-0/next.tmp",
    "topics/t-0/committed",
    "journal/0000000000000007-1.tmp",
    "set-aside/t-0.tmp",
    "history.tmp",
    "remote/.tmp/1700000000-ab.records",
];

#[test]
fn every_user_creates_and_grows_its_file_on_a_full_disk() {
    for (path, user) in USERS {
        assert_eq!(User::of(Path::new(path), true), Some(user));
        let running = Guarded::new(1);
        let guarded = if user == User::Replay { Guarded::starting(running.sim) } else { running };
        guarded.fill();
        let file = guarded.create(path, 100).unwrap();
        guarded.fill();
        file.allocate(1_500_000).unwrap();
        assert_eq!(file.len(), 1_500_000, "{path}");
    }
}

#[test]
fn no_other_writer_gets_released_space_before_the_refill() {
    for path in OTHERS {
        let guarded = Guarded::new(1);
        let segment = guarded.create("topics/t-1/00000000000000000000.log", 100).unwrap();
        guarded.fill();
        assert!(guarded.create(path, 100).unwrap_err().is_full(), "{path}");
        let staged = guarded.create("topics/t-1/00000000000000000000.log.0.tmp", 100).unwrap();
        assert!(guarded.sim.space().unwrap().free > MIB / 2 && guarded.reserve().missing_bytes() == MIB);
        assert!(guarded.create(path, 100).is_err() && segment.allocate(10_000).is_err(), "{path}");
        assert!(guarded.reserve().refill().unwrap_err().is_full() && guarded.create(path, 100).is_err(), "{path}");

        drop(staged);
        guarded.sim.remove_file(Path::new("filler")).unwrap();
        assert!(guarded.create(path, 100).is_err(), "the reserve comes first");
        guarded.reserve().refill().unwrap();
        assert_eq!((guarded.reserve().held_bytes(), guarded.reserve().missing_bytes()), (4 * MIB, 0));
        guarded.create(path, 100).unwrap();
    }
}

#[test]
fn records_leave_room_for_a_reserve_that_has_yet_to_grow() {
    let sim = SimDisk::new(1, FaultPlan { capacity: Some(CAPACITY), ..FaultPlan::default() });
    let guarded = Guarded::starting(sim);
    guarded.reserve().end_start();
    let segment = guarded.create("topics/t-0/00000000000000000000.log", 0).unwrap();
    while segment.allocate(segment.len() + 100_000).is_ok() {}
    assert!(guarded.reserve().is_disk_full() && segment.len() > CAPACITY - 5 * MIB);
    guarded.reserve().refill().unwrap();
    assert_eq!(guarded.reserve().held_bytes(), 4 * MIB);
}

#[test]
fn a_large_copy_that_does_not_fit_leaves_the_disk_to_the_records() {
    let guarded = Guarded::new(1);
    assert!(guarded.create("set-aside/t-0.tmp", CAPACITY).is_err() && !guarded.reserve().is_disk_full());
}

#[test]
fn small_files_are_created_although_another_program_takes_each_freed_block() {
    let guarded = Guarded::new(1);
    // With less capacity than is used, no freed block ever becomes free.
    guarded.sim.set_capacity(Some(0));
    for number in 0..16 {
        guarded.create(&format!("topics/t-{number}/exchange.tmp"), 50).unwrap();
    }
    assert_eq!(guarded.create("qstate/qstate.spare", 300_000).unwrap().len(), 300_000);
}

#[test]
fn the_store_puts_manifests_after_another_program_has_taken_the_rest_of_its_pieces() {
    let guarded = Guarded::new(1);
    let put = |number: &u32| {
        guarded.fill();
        guarded.create(&format!("remote/.tmp/{number}"), 2_000).is_ok()
    };
    assert_eq!((0..100).take_while(put).count(), 2 + 24);
    assert_eq!(guarded.reserve().held_bytes(), MIB - 24 * 4_096, "the essential users keep theirs");
}

#[test]
fn a_swap_leaves_the_first_mebibyte_and_a_hopeless_user_takes_nothing() {
    let guarded = Guarded::new(1);
    guarded.fill();
    assert!(guarded.create("qstate/qstate.spare", 5 * MIB).is_err());
    assert_eq!(guarded.reserve().held_bytes(), 4 * MIB);
    let staged = guarded.create("topics/t-0/00000000000000000000.log.0.tmp", 0).unwrap();
    while staged.allocate(staged.len() + MIB / 4).is_ok() {}
    assert_eq!((staged.len(), guarded.reserve().held_bytes()), (3 * MIB, MIB));
}

#[test]
fn the_reserve_survives_a_power_loss() {
    let guarded = Guarded::new(1);
    for _ in 0..20 {
        assert_eq!(Guarded::starting(guarded.sim.crash(CrashKind::Power)).reserve().held_bytes(), 4 * MIB);
    }
}

#[test]
fn a_refill_mends_whatever_a_crash_or_another_program_has_left() {
    for changes in 0..80 {
        let guarded = Guarded::new(changes);
        guarded.sim.remove_file(Path::new("reserve/3")).unwrap();
        guarded.sim.open(Path::new("reserve/35"), 0).unwrap().truncate(5).unwrap();
        guarded.sim.set_power_off_after(Some(changes % 16));
        guarded.reserve().recount(CAPACITY);
        let _may_fail = guarded.reserve().refill();
        let next = Guarded::starting(guarded.sim.crash(CrashKind::Power));
        next.reserve().end_start();
        next.reserve().recount(CAPACITY);
        next.reserve().refill().unwrap();
        assert_eq!(next.sim.space().unwrap().free, CAPACITY - 4 * MIB, "after {changes} changes");
    }
}

#[test]
fn the_size_follows_the_filesystem_and_the_logs() {
    let totals = [0, 16 * MIB, 64 * MIB, 600 * MIB, 10 << 30, 64 << 30, 10 << 40];
    assert_eq!(totals.map(|total| full_size(total, total) / MIB), [0, 2, 4, 16, 256, 2048, 2048]);
    let held = |stored, most| {
        let disk = Reserve::guard(Arc::new(SimDisk::new(1, FaultPlan::default())), most);
        let reserve = disk.reserve().unwrap();
        reserve.end_start();
        reserve.recount(stored);
        reserve.refill().unwrap();
        (reserve.held_bytes() / MIB, reserve.segment_limit())
    };
    assert_eq!([0, 20 * MIB, 1 << 40].map(|stored| held(stored, u64::MAX).0), [2, 32, 2048]);
    assert_eq!(held(1 << 40, 8 * MIB), (8, u64::MAX));
    assert_eq!(Guarded::new(1).reserve().segment_limit(), 2 * MIB);
}

#[test]
fn the_size_follows_the_free_space_and_keeps_what_the_segments_need() {
    let sim = SimDisk::new(1, FaultPlan { capacity: Some(1 << 30), ..FaultPlan::default() });
    let filler = sim.create(Path::new("filler"), 700 * MIB, 0).unwrap();
    let size = |guarded: &Guarded, stored| {
        guarded.reserve().recount(stored);
        guarded.reserve().end_start();
        guarded.reserve().refill().unwrap();
        (guarded.reserve().held_bytes() / MIB, guarded.reserve().segment_limit() / MIB)
    };
    let guarded = Guarded::starting(sim.clone());
    assert_eq!(size(&guarded, 100 * MIB), (8, 4));
    filler.truncate(0).unwrap();
    assert_eq!(size(&guarded, 100 * MIB), (32, 16));
    guarded.fill();
    assert_eq!(size(&guarded, 100 * MIB), (32, 16));
    assert_eq!(size(&Guarded::starting(sim), 0), (32, 16), "after a restart");
}

#[test]
fn users_get_space_for_a_write_into_an_allocated_range() {
    for (path, is_user) in [("qstate/qstate.1", true), ("topics/t-0/00000000000000000000.log", false)] {
        let guarded = Guarded::new(1);
        let file = guarded.create(path, 100).unwrap();
        for _ in 0..2 {
            guarded.sim.inject(Fault::new(Operation::Write, 1).full());
        }
        assert_eq!(file.write_at(0, &[b"vote"]).is_ok(), is_user, "{path}");
        assert_eq!(guarded.reserve().missing_bytes() > 0, is_user, "{path}");
        assert!(guarded.reserve().is_disk_full());
    }
}

#[test]
fn a_reserve_without_a_size_holds_nothing_and_refuses_nothing() {
    let disk = Reserve::guard(Arc::new(SimDisk::new(1, FaultPlan::default())), 0);
    let reserve = disk.reserve().unwrap();
    reserve.recount(CAPACITY);
    reserve.end_start();
    reserve.refill().unwrap();
    assert_eq!((reserve.held_bytes(), reserve.missing_bytes(), reserve.is_disk_full()), (0, 0, false));
}

#[test]
fn a_piece_without_blocks_does_not_count() {
    let root = tempfile::tempdir().unwrap();
    let open = || Reserve::guard(Arc::new(crate::RealDisk::open(root.path()).unwrap()), u64::MAX);
    std::fs::create_dir(root.path().join(RESERVE_DIR)).unwrap();
    std::fs::File::create(root.path().join("reserve/35")).unwrap().set_len(MIB).unwrap();
    assert_eq!(open().reserve().unwrap().held_bytes(), 0);
}

#[test]
fn every_broken_rule_of_the_reserve_is_noticed() {
    assert_noticed(
        "every_broken_rule_of_the_reserve_is_noticed",
        &[
            (Mutation::ReserveServesNobody, every_user_creates_and_grows_its_file_on_a_full_disk),
            (Mutation::RecordsTakeReserve, no_other_writer_gets_released_space_before_the_refill),
            (Mutation::FreeBeforeUse, small_files_are_created_although_another_program_takes_each_freed_block),
            (Mutation::ReserveFollowsSize, the_size_follows_the_free_space_and_keeps_what_the_segments_need),
            (Mutation::ReserveServesNoWrite, users_get_space_for_a_write_into_an_allocated_range),
            (Mutation::ReserveNotFlushed, the_reserve_survives_a_power_loss),
        ],
    );
}
