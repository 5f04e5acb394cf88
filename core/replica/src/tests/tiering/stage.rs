//! Three replicas of a tiered partition, and their store.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_storage::{LogConfig, LogView, TierSizes};
use millrace_tier::{Entry, Footer, Manifest, MemoryStore, Name, PartitionPath, Request, TieringProblem};
use millrace_types::TierSettings;

use crate::ReplicaEvent;
use crate::settings::Replication;
use crate::testing::Cluster;

pub(super) fn settings() -> TierSettings {
    TierSettings {
        folder: 5,
        path: "cluster/topic-5/".to_owned(),
        is_restored: false,
        copies: true,
        keeps_all_local: false,
        local_retention_ms: -1,
        local_retention_bytes: 0,
        segment_ms: 200,
        sweep_interval_ms: 500,
    }
}

/// A segment gives several objects, and three objects fill a page.
pub(super) fn config(settings: TierSettings) -> LogConfig {
    LogConfig {
        segment_bytes: 600,
        file_delete_delay_ms: 0,
        tier: Some(Arc::new(settings)),
        tier_sizes: TierSizes { block: 160, object: 320, page: 3 },
        ..LogConfig::default()
    }
}

pub(super) fn place() -> PartitionPath {
    PartitionPath::new(&settings().path, 0)
}

pub(super) struct Stage {
    pub(super) cluster: Cluster,
    pub(super) store: MemoryStore,
    /// The calls for which this returns true wait. Its first argument is the broker.
    pub(super) delays: Delays,
}

type Delays = Box<dyn Fn(usize, &Request) -> bool>;

impl Stage {
    pub(super) fn new(config: LogConfig) -> Self {
        let store = MemoryStore { page_len: 2, ..MemoryStore::default() };
        Self { cluster: Cluster::led(1, 3, config, 1), store, delays: Box::new(|_, _| false) }
    }

    pub(super) fn leader(&self) -> usize {
        self.cluster.leader().expect("a leader")
    }

    pub(super) fn log(&self, at: usize) -> LogView {
        self.cluster.view(at).log.clone()
    }

    pub(super) fn problem(&self, at: usize) -> Option<TieringProblem> {
        self.cluster.view(at).tier_status()?.problem.clone()
    }

    pub(super) fn configure(&mut self, config: &LogConfig) {
        for at in 0..3 {
            let log = Box::new(config.clone());
            let replication = Replication::default();
            self.cluster.step(at, ReplicaEvent::Configure { log, replication });
        }
    }

    /// Writes `count` records, and gives the uploads time.
    pub(super) fn write(&mut self, word: &str, count: usize) {
        for number in 0..count {
            self.cluster.write(&format!("{word} {number}"));
        }
        self.settle();
    }

    pub(super) fn settle(&mut self) {
        for _ in 0..1_500 {
            for at in 0..self.cluster.nodes.len() {
                let storage = &mut self.cluster.nodes[at].storage;
                storage.store.set(Ok(()));
                let due: Vec<_> = storage.calls.extract_if(.., |(_, request)| !(self.delays)(at, request)).collect();
                for (ticket, request) in due {
                    self.cluster.step(at, ReplicaEvent::Stored(ticket, self.store.call(&request)));
                }
            }
            self.cluster.run(2);
        }
    }

    pub(super) fn resume(&mut self) {
        self.delays = Box::new(|_, _| false);
        self.settle();
    }

    /// The greatest manifest and its path.
    pub(super) fn manifest(&self) -> (String, Manifest) {
        let mut all = self.store.objects.iter().filter(|(path, _)| path.starts_with(&place().manifests()));
        let last = all.rfind(|(path, _)| Name::of(path).is_some_and(|name| !name.is_claim()));
        last.map(|(path, bytes)| (path.clone(), Manifest::decode(bytes).expect("a manifest"))).unwrap_or_default()
    }

    /// The objects of the greatest manifest, each with its footer and its batches. All must exist and be intact.
    pub(super) fn objects(&self) -> Vec<(Entry, Footer, Vec<u8>)> {
        let manifest = self.manifest().1;
        let data = |name| &self.store.objects[&place().data(name)];
        let paged = manifest.pages.iter().flat_map(|page| page.decode(data(page.name)).expect("a page"));
        let object = |entry: Entry| {
            let part = |range: std::ops::Range<u64>| &data(entry.name)[range.start as usize..range.end as usize];
            let footer = Footer::decode(part(entry.footer())).expect("a footer");
            assert!(footer.blocks.iter().all(|block| block.matches(part(block.range()))));
            (entry, footer, part(0..entry.bytes.into()).to_vec())
        };
        paged.chain(manifest.entries.iter().copied()).map(object).collect()
    }

    /// How often `word` occurs in the records of the store.
    pub(super) fn count(&self, word: &str) -> usize {
        self.objects().iter().map(|(_, _, batches)| String::from_utf8_lossy(batches).matches(word).count()).sum()
    }

    /// Checks that the store has the whole log and nothing else.
    pub(super) fn assert_swept(&self) {
        let (path, manifest) = self.manifest();
        assert_eq!(manifest.end(), self.log(self.leader()).log_end());
        let names = self.objects().into_iter().map(|one| one.0.name).chain(manifest.pages.iter().map(|page| page.name));
        let listed: BTreeSet<_> = names.map(|name| place().data(name)).chain([path]).collect();
        let stays = |path: &&String| {
            listed.contains(*path) || !millrace_tier::Name::of(path).is_some_and(|name| manifest.is_unexplained(name))
        };
        assert_eq!(listed, self.store.objects.keys().filter(stays).cloned().collect());
    }
}
