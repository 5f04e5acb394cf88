//! The mutations of restore points and restores. They take effect only in runs with `--restore`.

use millrace_backup::mutation::Mutation as Backup;
use millrace_metadata::mutation::Mutation as Metadata;
use millrace_node::mutation::Mutation as Node;
use millrace_replica::mutation::Mutation as Replica;
use millrace_tier::mutation::Mutation as Tier;

use super::Catcher::{self, Simulator, Test};

pub(super) const BACKUP: &[(Backup, Catcher)] = &[
    (Backup::MeasureWithoutPause, Simulator),
    (Backup::MeasureAmongMarkers, Simulator),
    (Backup::OffsetsAfterEnds, Simulator),
    (Backup::SchemasBeforeRecords, Simulator),
    (Backup::DeleteUnreadInput, Simulator),
    (Backup::MeasureWithoutHold, Simulator),
    (Backup::PurgePinnedFolder, Simulator),
    (Backup::ThinPromisedPoint, Test("apps/backup/core/src/point/catalog/promises.rs")),
    (Backup::IgnoreInheritedPoints, Simulator),
    (Backup::TopicsOfNewestBackup, Simulator),
    (Backup::LeaveOutNumbers, Simulator),
    (Backup::RepeatGeneration, Test("apps/backup/core/src/restore/source.rs")),
    (Backup::MeasureDuringRestore, Simulator),
];

pub(super) const TIER: &[(Tier, Catcher)] = &[
    (Tier::TrustListing, Simulator),
    (Tier::SweepUnexplained, Simulator),
    (Tier::SweepAnchored, Simulator),
    (Tier::SweepMerged, Simulator),
    (Tier::AnchorLaterCompaction, Test("core/tier/src/upload/anchors.rs")),
    (Tier::ReleaseOthersAnchors, Test("core/tier/src/upload/anchors.rs")),
    (Tier::CommitUndecided, Simulator),
    (Tier::KeepUndecidedFooters, Simulator),
];

pub(super) const REPLICA: &[(Replica, Catcher)] = &[
    (Replica::RepeatSkippedOffsets, Test("core/replica/src/tasks/keys/lost_offsets.rs")),
    (Replica::KeepRestoredLease, Simulator),
];

pub(super) const NODE: &[(Node, Catcher)] = &[(Node::BeginEmptyAlone, Test("core/node/src/host/tests/seeding.rs"))];

pub(super) const METADATA: &[(Metadata, Catcher)] = &[(Metadata::RepeatNumbersOfLostTopic, Simulator)];
