//! The mutations of tiered storage. They take effect only in runs with `--tiered`.

use millrace_metadata::mutation::Mutation as Metadata;
use millrace_storage::mutation::Mutation as Storage;
use millrace_tier::mutation::Mutation as Tier;

use super::Catcher::{self, Simulator};

pub(super) const TIER: &[(Tier, Catcher)] = &[
    (Tier::NoClaim, Simulator),
    (Tier::NoConfirm, Simulator),
    (Tier::SweepLaterNames, Simulator),
    (Tier::DeleteBeforeManifest, Simulator),
    (Tier::UploadUnstable, Simulator),
    (Tier::AbortedByMarkerOnly, Simulator),
    (Tier::CountTwice, Simulator),
    (Tier::KeepDivergedManifest, Simulator),
];

pub(super) const STORAGE: &[(Storage, Catcher)] = &[
    (Storage::EvictAboveTiered, Simulator),
    (Storage::ResetWithoutProducers, Simulator),
    (Storage::CompactAboveTiered, Simulator),
];

pub(super) const METADATA: &[(Metadata, Catcher)] = &[(Metadata::ReuseFolder, Simulator)];
