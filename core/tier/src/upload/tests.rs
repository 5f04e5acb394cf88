//! Runs an uploader against a store in memory.

use std::sync::Arc;
use std::time::Duration;

use millrace_storage::wal::HardState;
use millrace_storage::{Disk, FaultPlan, Log, LogConfig, RecoveryInput, SimDisk, partition_dir};
use millrace_types::{BrokerId, Instant, Now, TierSettings, TopicId, TopicPartition};

use super::event::Ticket;
use super::line::CallSequence;
use super::{UploadContext, UploadEffect, Uploader, plan};
use crate::MemoryStore;
use crate::manifest::{Entry, Manifest};
use crate::name::{Name, PartitionPath};
use crate::point::{Extent, ManifestRequest, PointAnswer};

static STORE: std::sync::LazyLock<crate::StoreHealth> = std::sync::LazyLock::new(crate::StoreHealth::default);

fn settings() -> TierSettings {
    TierSettings {
        folder: 1,
        path: "c/t/".to_owned(),
        is_restored: false,
        copies: true,
        keeps_all_local: false,
        local_retention_ms: -1,
        local_retention_bytes: -1,
        segment_ms: i64::MAX,
        sweep_interval_ms: 1_000,
    }
}

fn open(config: LogConfig) -> Log {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(0, FaultPlan::default()));
    let partition = TopicPartition::new(TopicId(uuid::Uuid::nil()), 0);
    let known = RecoveryInput::from_state(&HardState::default(), false);
    Log::open(&disk, &partition_dir(partition), partition, config, &known, Now::default()).unwrap().0
}

fn context<'a>(wall: i64, log: &'a Log, settings: &'a TierSettings) -> UploadContext<'a> {
    UploadContext {
        now: Now { instant: Instant::ZERO, wall },
        log,
        settings,
        epochs: &Vec::new,
        deleted: 0,
        recovered: 0,
        is_compacting: false,
        store: &STORE,
        check_interval: Duration::from_secs(1),
    }
}

#[test]
fn a_doubted_clock_expires_no_object_but_the_size_limit_holds() {
    let mut log = open(LogConfig { retention_ms: 10, retention_bytes: 200, ..LogConfig::default() });
    let entries = [1, 2, 500].map(|max_timestamp| Entry { max_timestamp, bytes: 100, ..Entry::default() });
    let manifest = Manifest { entries: entries.to_vec(), ..Manifest::default() };
    let mut line = CallSequence::new(Ticket { folder: 1, epoch: 1, is_sweep: false }, PartitionPath::new("c/t/", 0));
    for (doubt, count) in [(i64::MAX, 1), (500, 2), (0, 3)] {
        log.set_clock_doubt(doubt);
        assert_eq!(plan::expired(&manifest, &context(1_000, &log, &settings()), &mut line).unwrap().len(), count);
    }
}

#[test]
fn a_doubted_clock_sweeps_no_spared_object() {
    let settings = settings();
    let mut log = open(LogConfig::default());
    let folder = PartitionPath::new("c/t/", 0);
    let object = folder.data(Name { epoch: 1, counter: 1 });
    let name = Name { epoch: 1, counter: 2 };
    let manifest = Manifest { spared: Some((name, 900)), ..Manifest::default() };
    for (doubt, stays) in [(i64::MAX, true), (500, true), (0, false)] {
        let mut uploader = Uploader::new(&settings, 0, 3);
        let mut store = MemoryStore::default();
        store.objects.insert(folder.manifest(name), manifest.encode());
        store.objects.insert(object.clone(), "records".into());
        log.set_clock_doubt(doubt);
        let context = context(1_000, &log, &settings);
        let mut effects = Vec::new();
        uploader.advance(&context, &mut effects);
        while let Some(UploadEffect::Call(ticket, _, request)) = effects.pop() {
            uploader.answered(ticket, store.call(&request));
            uploader.advance(&context, &mut effects);
        }
        assert_eq!(store.objects.contains_key(&object), stays, "{doubt}");
    }
}

#[test]
fn a_doubted_clock_does_not_age_the_copy_of_a_compacted_log() {
    let mut log = open(LogConfig::default());
    let two_days = 48 * 3_600_000;
    let mut state = log.compaction_state();
    state.purged = 1;
    let _record = log.set_compaction_state(state);
    for doubt in [i64::MAX, two_days, 0] {
        log.set_clock_doubt(doubt);
        assert_eq!(plan::is_outgrown(&Manifest::default(), 0, &context(two_days, &log, &settings())), doubt == 0);
    }
}

#[test]
fn two_takers_of_a_point_both_get_an_anchor_of_an_empty_partition() {
    let settings = &settings();
    let log = open(LogConfig::default());
    let mut uploader = Uploader::new(settings, 0, 3);
    let mut store = MemoryStore::default();
    let mut ask = |wall, taker| {
        let extent = Extent { broker: BrokerId(1), epoch: 3, start: 0, stable: 0, end: 0, last_epoch: None, tiered: 0 };
        let want =
            ManifestRequest { extent, needed: 0, published: Vec::new(), taker: BrokerId(taker), floor: None, check: 0 };
        let answer = uploader.anchor(Box::new(want));
        let context = context(wall, &log, settings);
        let mut effects = Vec::new();
        uploader.advance(&context, &mut effects);
        while let Some(UploadEffect::Call(ticket, _, request)) = effects.pop() {
            uploader.answered(ticket, store.call(&request));
            uploader.advance(&context, &mut effects);
        }
        matches!(answer, Some(PointAnswer::Anchored(_)))
    };
    assert_eq!([ask(1, 1), ask(2, 2), ask(3, 1), ask(4, 2)], [false, false, true, true]);
}
