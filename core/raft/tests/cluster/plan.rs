//! The options of a run. They are drawn from its seed, and printed when the run fails.

use std::time::Duration;

use millrace_raft::{AckPolicy, FlushMode, Settings, UncleanRecovery};
use millrace_support::SeededRng;

/// The kind of faults that a run focuses on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    /// No faults, so the leader must never change (I13).
    Calm,
    /// Every fault, in moderation.
    Mixed,
    /// Briefly blocked links and heavy message loss, causing many elections. Crashes are rare.
    Storm,
    /// Frequent crashes that lose a lot of unflushed data.
    Crashes,
    /// Acknowledgements from the page cache, and power losses.
    PageCache,
    /// Two data replicas and a witness, which votes but stores no records.
    Witness,
    /// Members are added and removed.
    Members,
    /// Old records are deleted often, so the log start offset stays close to the high watermark.
    Retention,
    /// Few records, many short leaderships and crashes, and slow disks, as in figure 8 of the Raft paper.
    Figure8,
    /// Members change all the time, disks are slow.
    Churn,
    /// As `PageCache`, and at times all machines lose power at once.
    Blackout,
    /// Membership changes while machines lose their page cache.
    MembersPageCache,
    /// Members change, and the witness is added and removed, too.
    MembersWitness,
    /// A disk is wiped and its broker comes back.
    Wipe,
}

impl Profile {
    pub(crate) const ALL: [Self; 14] = [
        Self::Calm,
        Self::Mixed,
        Self::Storm,
        Self::Crashes,
        Self::PageCache,
        Self::Witness,
        Self::Members,
        Self::Retention,
        Self::Wipe,
        Self::Figure8,
        Self::Churn,
        Self::Blackout,
        Self::MembersPageCache,
        Self::MembersWitness,
    ];
}

/// The options of a run. Fields that name a fault, such as `crashes`, are probabilities per thousand. `delay`, `write`
/// and `flush` are the shortest and longest latency, in microseconds.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) profile: Profile,
    pub(crate) voters: usize,
    pub(crate) spares: usize,
    pub(crate) witness: bool,
    pub(crate) settings: Settings,
    /// Length of the phase with faults, in microseconds.
    pub(crate) faults_until: u64,
    pub(crate) delay: (u64, u64),
    /// Whether fetch responses keep their order, as on a connection. Only then do streams last.
    pub(crate) is_ordered: bool,
    pub(crate) write: (u64, u64),
    pub(crate) flush: (u64, u64),
    pub(crate) loss: u64,
    pub(crate) duplicates: u64,
    /// Mean time between faults, in microseconds.
    pub(crate) fault_every: u64,
    pub(crate) produce_every: u64,
    pub(crate) blocks: u64,
    pub(crate) crashes: u64,
    pub(crate) power: u64,
    pub(crate) blackouts: u64,
    pub(crate) pauses: u64,
    pub(crate) transfers: u64,
    pub(crate) changes: u64,
    pub(crate) retention: u64,
    pub(crate) wipes: u64,
    pub(crate) corruption: u64,
    pub(crate) stalls: u64,
    pub(crate) refusals: u64,
}

impl Plan {
    /// Derives the options of a run from `seed`. If `profile` is `None`, the seed chooses the profile too.
    pub(crate) fn draw(seed: u64, profile: Option<Profile>) -> Self {
        let mut rng = SeededRng::modular(seed);
        let profile = profile.unwrap_or(Profile::ALL[(seed % Profile::ALL.len() as u64) as usize]);
        let mut plan = Self::base(seed, profile, &mut rng);
        match profile {
            Profile::Calm => plan.calm(),
            Profile::Mixed => {
                plan.voters = rng.pick(&[3, 3, 4, 5]);
                plan.witness = plan.voters == 4;
                plan.settings.flush = rng.pick(&[FlushMode::Durable, FlushMode::Durable, FlushMode::PageCache]);
                plan.transfers = 60;
                plan.retention = 60;
                plan.stalls = 30;
                plan.refusals = 20;
            }
            Profile::Storm => {
                plan.blocks = 800;
                plan.crashes = 60;
                plan.power = 500;
                plan.loss = rng.between(0, 200);
                plan.fault_every = 60_000;
                plan.produce_every = 40_000;
            }
            Profile::Crashes => {
                plan.blocks = 300;
                plan.crashes = 600;
                plan.power = 800;
                plan.fault_every = 60_000;
                plan.write = (100, rng.pick(&[2_000, 30_000]));
                plan.flush = (100, rng.pick(&[2_000, 60_000]));
            }
            Profile::PageCache => {
                plan.settings.flush = FlushMode::PageCache;
                plan.blocks = 300;
                plan.crashes = 500;
                plan.power = 700;
                plan.fault_every = 60_000;
            }
            Profile::Witness => {
                plan.voters = 3;
                plan.witness = true;
                plan.settings.min_in_sync = 1;
                plan.blocks = 400;
                plan.crashes = 400;
                plan.power = 500;
            }
            Profile::Members => {
                plan.spares = 2;
                plan.corruption = 0;
                plan.changes = 500;
                plan.blocks = 300;
                plan.crashes = 150;
                plan.fault_every = 30_000;
            }
            Profile::Retention => {
                plan.retention = 400;
                plan.blocks = 300;
                plan.crashes = 200;
            }
            Profile::Figure8 => {
                plan.blocks = 700;
                plan.crashes = 500;
                plan.power = 500;
                plan.corruption = 0;
                plan.fault_every = 40_000;
                plan.produce_every = rng.pick(&[30_000, 150_000]);
                plan.write = (100, rng.pick(&[3_000, 20_000]));
                plan.flush = (100, rng.pick(&[3_000, 40_000]));
                plan.faults_until = 12_000_000;
            }
            Profile::Churn => {
                plan.voters = 5;
                plan.spares = 1;
                plan.corruption = 0;
                plan.changes = 950;
                plan.blocks = 60;
                plan.crashes = 60;
                plan.loss = 0;
                plan.fault_every = 4_000;
                plan.flush = (100, 100_000);
                plan.settings.ack_policy = AckPolicy::Quorum;
                plan.settings.min_in_sync = 1;
                plan.faults_until = 1_500_000;
            }
            _ => plan.narrow(),
        }
        plan
    }

    /// Sets the options of the profiles that `draw` does not handle. These combine two kinds of faults, or aim at a
    /// rare situation.
    fn narrow(&mut self) {
        let plan = self;
        match plan.profile {
            Profile::MembersPageCache => {
                plan.settings.flush = FlushMode::PageCache;
                plan.spares = 2;
                plan.changes = 300;
                plan.blocks = 200;
                plan.crashes = 250;
                plan.power = 700;
                plan.blackouts = 10;
                plan.transfers = 60;
                plan.retention = 30;
                plan.fault_every = 30_000;
            }
            Profile::MembersWitness => {
                plan.voters = 3;
                plan.witness = true;
                plan.spares = 2;
                plan.corruption = 0;
                plan.settings.min_in_sync = 1;
                plan.changes = 300;
                plan.blocks = 300;
                plan.crashes = 200;
                plan.transfers = 40;
                plan.fault_every = 30_000;
            }
            Profile::Blackout => {
                plan.settings.flush = FlushMode::PageCache;
                plan.blocks = 100;
                plan.crashes = 700;
                plan.power = 900;
                plan.blackouts = 120;
                plan.fault_every = 100_000;
                plan.produce_every = 10_000;
                plan.loss = 0;
            }
            Profile::Wipe => {
                plan.spares = 0;
                plan.wipes = 100;
                plan.blocks = 400;
                plan.crashes = 200;
            }
            _ => {}
        }
    }

    fn base(seed: u64, profile: Profile, rng: &mut SeededRng) -> Self {
        let settings = Settings {
            ack_policy: rng.pick(&[AckPolicy::InSync, AckPolicy::Quorum]),
            min_in_sync: rng.pick(&[1, 2, 2, 3]),
            flush: FlushMode::Durable,
            unclean_recovery: UncleanRecovery::Unanimous,
            session_timeout: Duration::from_millis(rng.pick(&[100, 200])),
            election_timeout: Duration::from_millis(rng.pick(&[60, 150])),
            rank_delay: Duration::from_millis(rng.pick(&[0, 5, 20])),
            jitter: Duration::from_millis(rng.pick(&[1, 20])),
            provisional: Duration::from_millis(rng.pick(&[30, 200])),
            lag_max: Duration::from_millis(rng.pick(&[100, 1000])),
            transfer_timeout: Duration::from_millis(rng.pick(&[50, 300])),
            stream_window: rng.pick(&[0, 1, 3_000, 8 << 20, 8 << 20]),
            ..Settings::default()
        };
        Self {
            seed,
            is_ordered: rng.chance(50),
            profile,
            voters: 3,
            spares: 0,
            witness: false,
            settings,
            faults_until: 2_500_000,
            delay: (100, rng.pick(&[1_000, 5_000, 20_000])),
            write: (100, rng.pick(&[500, 3_000, 10_000])),
            flush: (100, rng.pick(&[500, 3_000, 20_000])),
            loss: rng.pick(&[0, 10, 50]),
            duplicates: rng.pick(&[0, 10, 50]),
            fault_every: 80_000,
            produce_every: rng.pick(&[10_000, 30_000]),
            blocks: 300,
            crashes: 200,
            power: 500,
            blackouts: 0,
            pauses: 50,
            transfers: 20,
            changes: 0,
            retention: 0,
            wipes: 0,
            corruption: rng.pick(&[0, 100]),
            stalls: 0,
            refusals: 0,
        }
    }

    fn calm(&mut self) {
        self.blocks = 0;
        self.crashes = 0;
        self.power = 0;
        self.pauses = 0;
        self.transfers = 0;
        self.loss = 0;
        self.faults_until = 1_000_000;
        self.delay.1 = 1_000;
        self.corruption = 0;
    }

    /// The options for a scripted run, without random faults. Every message, write and flush takes one millisecond.
    pub(crate) fn scripted(voters: usize) -> Self {
        let mut plan = Self::draw(0, Some(Profile::Calm));
        let session_timeout = Duration::from_millis(400);
        let settings = Settings { jitter: Duration::ZERO, session_timeout, ..Settings::default() };
        plan.is_ordered = false;
        plan.voters = voters;
        plan.settings = settings;
        plan.faults_until = u64::MAX;
        plan.delay = (1_000, 1_000);
        plan.write = (1_000, 1_000);
        plan.flush = (1_000, 1_000);
        plan.loss = 0;
        plan.duplicates = 0;
        plan.produce_every = u64::MAX;
        plan
    }
}
