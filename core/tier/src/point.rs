//! The calls by which a broker takes a restore point, and their answers (rules B19, B20).

use std::sync::Arc;

use bytes::Bytes;
use millrace_types::field::{Field, Reader, Writer};
use millrace_types::{BrokerId, LeaderEpoch, Offset, fields, kinds};

use crate::manifest::Anchor;
use crate::name::Name;
use crate::wire::Stored;

/// A call to the leader of a partition. Each is safe to repeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PointCall {
    /// Lets a transaction coordinator begin no markers for so many milliseconds. With 0 it goes on.
    Pause(u32),
    /// Asks for the end of the log. The leader answers when that is committed, and a majority has confirmed it.
    Measure,
    /// Asks for a manifest that stays. The leader answers at once, so the caller repeats this until it has one.
    Anchor(Box<ManifestRequest>),
    /// Lets appends wait for the `Cut` with this stamp, but at most so many milliseconds.
    Hold((u64, u32)),
    /// Ends the hold with this stamp, and measures the log unless a client has appended since.
    Cut(u64),
    /// Like `Measure`, but the end need not be committed. To 0.1.4 and earlier, it is an invalid request.
    Confirm,
}

/// The answer to a [`PointCall`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PointAnswer {
    /// The state of a transaction coordinator.
    Paused(PausedCoordinator),
    /// The state of a log.
    Measured(Extent),
    /// The manifest is not there yet, for this reason.
    Waiting(String),
    /// The manifest is confirmed.
    Anchored(Anchor),
    /// Compaction or a recovery has changed the records below the end, or a hold has ended early.
    Overtaken,
    /// Appends wait.
    Held,
}

/// The cause of a [`PointAnswer::Waiting`] for the end of a transaction.
pub const OPEN_TRANSACTION: &str = "a transaction is open";
/// That of one for an upload. All other causes are faults.
pub const UPLOADING: &str = "its records are being uploaded";

/// The state of a transaction coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PausedCoordinator {
    /// The epoch that it leads.
    pub epoch: LeaderEpoch,
    /// It has begun the markers of no transaction between two answers with the same epoch and stamp.
    pub stamp: (u64, u64),
    /// The partitions that lack the marker of a commit which others may have.
    pub missing: Vec<(Arc<str>, i32)>,
}

/// A leader's log at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    /// The leader.
    pub broker: BrokerId,
    /// Its epoch.
    pub epoch: LeaderEpoch,
    /// The log start offset.
    pub start: Offset,
    /// The first offset of the open transactions, or else the end.
    pub stable: Offset,
    /// The log end offset.
    pub end: Offset,
    /// The epoch of the last record, if the log still knows it.
    pub last_epoch: Option<LeaderEpoch>,
    /// The tiered offset.
    pub tiered: Offset,
}

/// The manifest that a restore point needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManifestRequest {
    /// The log that it must have.
    pub extent: Extent,
    /// The objects from this offset on are pinned. Only earlier releases ask for more than 0.
    pub needed: Offset,
    /// The manifests of the published points.
    pub published: Vec<Name>,
    /// The broker that takes the point.
    pub taker: BrokerId,
    /// The manifest of the oldest point that expires by age, once there are three. Older unpublished ones are released.
    pub floor: Option<Name>,
    /// The leader compares the store with its manifest whenever this number rises (rule B28).
    pub check: u64,
}

fields!(Stored, PausedCoordinator { epoch, stamp, missing });
fields!(Stored, Extent { broker, epoch, start, stable, end, last_epoch, tiered });
millrace_types::layout!(
    Stored,
    Box<ManifestRequest>,
    |want, out| out
        .put(&want.extent)
        .put(&want.needed)
        .put(&want.published)
        .put(&want.taker)
        .put(&want.floor)
        .put(&want.check),
    |from, name| {
        let extent = from.get(name)?;
        let needed = from.get(name)?;
        let published = from.get::<Vec<Name>>(name)?;
        let taker = from.get(name)?;
        // Earlier releases end here.
        let (floor, check) =
            if from.rest().is_empty() { (published.iter().min().copied(), 0) } else { from.get(name)? };
        Ok(Self::new(ManifestRequest { extent, needed, published, taker, floor, check }))
    }
);
kinds!(Stored, PointCall {
    0 => Pause(millis), 1 => Measure, 2 => Anchor(want), 3 => Hold(hold), 4 => Cut(stamp), 5 => Confirm,
});
kinds!(Stored, PointAnswer {
    0 => Paused(state), 1 => Measured(extent), 2 => Waiting(cause), 3 => Anchored(anchor), 4 => Overtaken,
    5 => Held,
});

fn encode(message: &impl Field<Stored>) -> Bytes {
    let mut out = Vec::new();
    Writer::<Stored>(&mut out).put(message);
    out.into()
}

impl PointCall {
    /// The body of the routed call.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Reads a body.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Reader::<Stored>::new(bytes).get("call").ok()
    }
}

impl PointAnswer {
    /// The body of the routed answer.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Reads a body.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Reader::<Stored>::new(bytes).get("answer").ok()
    }
}
