//! A promoted partition keeps the deletions that a return needs (rule E15).

use std::time::Duration;

use millrace_metadata::config::Origin;
use millrace_protocol::{BatchBuilder, Codec};
use millrace_storage::{CompactionConfig, LogConfig};

use super::{config, copy, produce};
use crate::Replication;
use crate::testing::{Cluster, START_WALL};

#[test]
fn tombstones_above_the_cut_stay_until_the_link_ends() {
    purges_with_link(&[], 1);
}

#[test]
fn tombstones_below_the_cut_stay_too_if_a_transaction_was_carried() {
    purges_with_link(&[8], 0);
}

fn purges_with_link(carried: &[i64], upto: i64) {
    let delete_retention_ms = 100;
    let backoff = Duration::from_millis(100);
    let min_dirty_ratio = 0.0;
    let compaction = CompactionConfig { delete_retention_ms, backoff, min_dirty_ratio, ..CompactionConfig::default() };
    let log = LogConfig { compaction: Some(compaction), segment_ms: 100, carried: Some(carried.into()), ..config() };
    let mut cluster = Cluster::new(1, 3, log, 1).mirror();
    let tombstone = |key: &[u8]| BatchBuilder::new(START_WALL, Codec::None).push(Some(key), None).build().unwrap();
    let purged = |cluster: &mut Cluster, has_way_back| {
        cluster.configure(Replication { origin: Origin::Promoted, has_way_back, ..Replication::default() });
        cluster.run(3_000);
        [0, 1, 2].map(|at| cluster.nodes[at].storage.wal.partition(cluster.partition).unwrap().compacted.purged)
    };
    copy(&mut cluster, &[(0, tombstone(b"copied"))]).unwrap();
    purged(&mut cluster, true);
    produce(&mut cluster, tombstone(b"own")).unwrap();
    produce(&mut cluster, tombstone(b"last")).unwrap();
    assert_eq!(purged(&mut cluster, true), [upto; 3]);
    assert_eq!(purged(&mut cluster, false), [2; 3]);
}
