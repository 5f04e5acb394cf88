//! The options of a run. They are derived from the seed and printed when the run fails.

use std::time::Duration;

use millrace_metadata::log::Settings;
use millrace_support::SeededRng;

/// The kinds of faults in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    /// No faults, only concurrent commands.
    Calm,
    /// A few faults of every kind.
    Mixed,
    /// Competing proposers: many commands at many brokers, and many lost messages.
    Duel,
    /// Crashes, and slow disks.
    Crashes,
    /// Disks are wiped, and their brokers restart with the same ids.
    Wipe,
    /// Faults while the cluster is founded, including wiped disks.
    Founding,
    /// The acceptors change often.
    Acceptors,
    /// Two brokers, of which one is the acceptor.
    Pair,
    /// One broker.
    Alone,
}

impl Profile {
    pub(crate) const ALL: [Self; 9] = [
        Self::Calm,
        Self::Mixed,
        Self::Duel,
        Self::Crashes,
        Self::Wipe,
        Self::Founding,
        Self::Acceptors,
        Self::Pair,
        Self::Alone,
    ];
}

/// The options of a run. Times are in microseconds, probabilities per thousand.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    #[expect(dead_code, reason = "printed")]
    pub(crate) profile: Profile,
    pub(crate) brokers: usize,
    pub(crate) settings: Settings,
    pub(crate) faults_until: u64,
    pub(crate) delay: (u64, u64),
    pub(crate) disk: (u64, u64),
    pub(crate) session_timeout: u64,
    pub(crate) loss: u64,
    pub(crate) duplicates: u64,
    pub(crate) commands_every: u64,
    pub(crate) fault_every: u64,
    pub(crate) blocks: u64,
    pub(crate) crashes: u64,
    pub(crate) wipes: u64,
    pub(crate) refusals: u64,
    pub(crate) acceptors: u64,
}

impl Plan {
    pub(crate) fn draw(seed: u64, profile: Option<Profile>) -> Self {
        let mut rng = SeededRng::modular(seed);
        let profile = profile.unwrap_or(Profile::ALL[(seed % Profile::ALL.len() as u64) as usize]);
        let mut plan = Self::base(seed, profile, &mut rng);
        match profile {
            Profile::Calm => {
                plan.blocks = 0;
                plan.crashes = 0;
                plan.refusals = 0;
                plan.loss = 0;
                plan.faults_until = 1_000_000;
            }
            Profile::Mixed => {}
            Profile::Duel => {
                plan.blocks = 300;
                plan.crashes = 50;
                plan.loss = rng.pick(&[0, 50, 200]);
                plan.commands_every = 5_000;
            }
            Profile::Crashes => {
                plan.blocks = 200;
                plan.crashes = 700;
                plan.fault_every = 40_000;
                plan.disk.1 = rng.pick(&[5_000, 40_000]);
            }
            Profile::Wipe => {
                plan.blocks = 200;
                plan.crashes = 200;
                plan.wipes = 400;
            }
            Profile::Founding => {
                plan.blocks = 500;
                plan.crashes = 400;
                plan.wipes = 300;
                plan.fault_every = 30_000;
                plan.faults_until = 1_500_000;
            }
            Profile::Acceptors => {
                plan.blocks = 300;
                plan.crashes = 300;
                plan.acceptors = 300;
                plan.brokers = 5;
            }
            Profile::Pair => {
                plan.brokers = 2;
                plan.crashes = 400;
            }
            Profile::Alone => {
                plan.brokers = 1;
                plan.crashes = 500;
                plan.blocks = 0;
            }
        }
        plan
    }

    /// The options for scripted scenarios: every message and every write takes one millisecond.
    pub(crate) fn scripted(brokers: usize) -> Self {
        let mut plan = Self::draw(0, Some(Profile::Calm));
        plan.brokers = brokers;
        plan.settings = Settings::default();
        plan.faults_until = 0;
        plan.delay = (1_000, 1_000);
        plan.disk = (1_000, 1_000);
        plan.session_timeout = 60_000_000;
        plan
    }

    fn base(seed: u64, profile: Profile, rng: &mut SeededRng) -> Self {
        let ms = Duration::from_millis;
        let settings = Settings {
            backoff_min: ms(rng.pick(&[1, 5])),
            backoff_max: ms(rng.pick(&[100, 400])),
            resend: ms(rng.pick(&[20, 100])),
            status: ms(rng.pick(&[50, 300])),
            commit_timeout: ms(rng.pick(&[2_500, 4_000])),
            forward_timeout: ms(rng.pick(&[1_000, 2_000])),
            fetch_timeout: ms(rng.pick(&[50, 200])),
            register_retry: ms(100),
            max_batch_commands: rng.pick(&[1, 2, 1000]),
            message_bytes: rng.pick(&[8_000, 500_000]),
            max_batch_bytes: 2_000,
            snapshot_entries: rng.pick(&[1, 5, 256]),
            tail_entries: rng.pick(&[20, 64, 1024]),
            ..Settings::default()
        };
        Self {
            seed,
            profile,
            brokers: rng.pick(&[3, 3, 4, 5]),
            settings,
            faults_until: 3_000_000,
            delay: (100, rng.pick(&[1_000, 5_000, 30_000])),
            disk: (100, rng.pick(&[500, 3_000, 20_000])),
            session_timeout: rng.pick(&[50_000, 400_000]),
            loss: rng.pick(&[0, 10, 50]),
            duplicates: rng.pick(&[0, 10, 50]),
            commands_every: rng.pick(&[5_000, 20_000, 60_000]),
            fault_every: 80_000,
            blocks: 400,
            crashes: 250,
            wipes: 0,
            refusals: rng.pick(&[0, 0, 20]),
            acceptors: 0,
        }
    }
}
