//! The leader role: the replica appends records, counts acknowledgements, and moves the high watermark.

mod absence;
mod advance;
mod announce;
mod awaited;
mod compaction;
mod confirmation;
mod deletions;
mod fetches;
mod give_way;
mod in_sync;
mod members;
mod newcomers;
mod news;
mod pause;
mod probes;
mod progress;
mod quorum;
mod stragglers;
mod stream;
mod transfer;
mod watermark;

use litemap::LiteMap;
use millrace_types::{Instant, Offset};

use super::Electors;
use crate::configuration::Configuration;
use crate::counters::ResignReason;
use crate::identity::ReplicaKey;
use crate::state::State;
use absence::Absences;
use awaited::FetchedOffsets;
use confirmation::Confirmation;
use in_sync::InSync;
pub use members::ChangeBlocked;
use newcomers::NewMembers;
use news::WatermarkUpdate;
use pause::Pauses;
use probes::Probes;
use progress::Progress;
use transfer::Transfer;

/// The state of a leader.
#[derive(Debug, Clone)]
pub(crate) struct Leader {
    /// The offset at which this leader's epoch begins.
    start: Offset,
    /// When this replica became the leader.
    since: Instant,
    /// The greatest offset that a majority has acknowledged in this epoch; `None` until it holds the epoch's start.
    commit: Option<Offset>,
    /// The replicas that have fetched in this epoch.
    progress: LiteMap<ReplicaKey, Progress>,
    newcomers: NewMembers,
    in_sync: InSync,
    news: WatermarkUpdate,
    awaited: FetchedOffsets,
    confirmation: Confirmation,
    absences: Absences,
    probes: Probes,
    pauses: Pauses,
    /// Whether this leader and a majority have applied the deletions of earlier epochs.
    has_settled_deletions: bool,
    /// Whether that has also held after a majority had acknowledged this epoch.
    knows_deletions: bool,
    /// The greatest offset that was sent to the witness (a voter without records) in this epoch.
    sent_to_witness: Option<Offset>,
    /// The voters that elected this leader, with their incarnations. Empty unless the election was unanimous.
    electors: Electors,
    transfer: Option<Transfer>,
    giving_way: Option<give_way::GivingWay>,
    /// While this is set, the witness gets no further offsets. The leader looks again at this time.
    awaits_partner: Option<Instant>,
    /// When to resend `BeginEpoch` to members that are not fetching.
    announce_at: Instant,
    /// The announcements since the last fetch.
    unanswered: u32,
}

/// Why a leader resigns, and the successor that it has chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Resignation {
    pub(crate) why: ResignReason,
    pub(crate) successor: Option<ReplicaKey>,
}

impl Leader {
    /// The leader of the epoch that begins at `start`. `members` is the current configuration, stamped with that epoch.
    /// `electors` lists the voters of a unanimous election, and is otherwise empty.
    pub(crate) fn new(now: Instant, start: Offset, members: &Configuration, electors: Electors, state: &State) -> Self {
        Self {
            start,
            since: now,
            commit: None,
            progress: LiteMap::with_capacity(members.members().count().saturating_sub(1)),
            newcomers: NewMembers::of_new_leader(members),
            in_sync: InSync::of_new_leader(now, state),
            news: WatermarkUpdate::new(state.log.high_watermark()),
            awaited: FetchedOffsets::of_new_leader(state),
            confirmation: Confirmation::default(),
            absences: Absences::default(),
            probes: Probes::default(),
            pauses: Pauses::default(),
            has_settled_deletions: false,
            knows_deletions: false,
            sent_to_witness: None,
            electors,
            transfer: None,
            giving_way: None,
            awaits_partner: None,
            announce_at: now,
            unanswered: 0,
        }
    }

    pub(crate) const fn start(&self) -> Offset {
        self.start
    }

    pub(crate) const fn commit(&self) -> Option<Offset> {
        self.commit
    }

    pub(crate) const fn in_sync(&self) -> &InSync {
        &self.in_sync
    }

    /// Whether this leader needed a unanimous election, because too many voters may have lost records.
    pub(crate) fn is_unanimous(&self) -> bool {
        !self.electors.is_empty()
    }
}
