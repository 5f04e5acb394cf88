//! The settings, delays and fault profile that a seed determines before a run.

use std::time::Duration;

use millrace_support::SeededRng;

use crate::sessions::settings::PeerSettings;

/// The kinds of faults in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    /// No faults.
    Calm,
    /// Hellos are duplicated and delayed.
    Doubles,
    /// Connections are reset, fall silent or are duplicated. Processes and machines crash.
    Faults,
    /// Disks are also copied, restored and wiped, so the run may end without a session.
    Disks,
}

/// The parameters of one run.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) profile: Profile,
    pub(crate) settings: [PeerSettings; 2],
    /// The maximum network delay of a frame, in microseconds.
    pub(crate) delay: u64,
    /// The longest time that a write to the write-ahead log takes, in microseconds.
    pub(crate) wal_write: u64,
    /// Mean time between two faults, in microseconds.
    pub(crate) pause: u64,
    /// The maximum bytes of records in a fetch response.
    pub(crate) records: u64,
    /// The maximum number of messages in a turn.
    pub(crate) messages: u64,
    /// Whether the host lets messages and frames bypass the core where it may.
    pub(crate) takes_shortcuts: bool,
}

impl Plan {
    pub(crate) fn draw(seed: u64, profile: Option<Profile>) -> Self {
        let rng = &mut SeededRng::congruential(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x5eed);
        let calm = Profile::Calm;
        let doubles = Profile::Doubles;
        let faults = Profile::Faults;
        let disks = Profile::Disks;
        let profiles = [calm, doubles, faults, faults, disks, disks];
        let profile = profile.unwrap_or_else(|| profiles[usize::try_from(rng.below(6)).expect("small")]);
        let settings = [settings(rng), settings(rng)];
        Self {
            seed,
            profile,
            settings,
            delay: 200 + rng.below(15_000),
            wal_write: 100 + rng.below(30_000),
            pause: 60_000 + rng.below(300_000),
            records: 1 + rng.below(3_000),
            messages: 1 + rng.below(6),
            takes_shortcuts: seed % 2 == 1,
        }
    }
}

fn settings(rng: &mut SeededRng) -> PeerSettings {
    let timeout = Duration::from_millis(120 + rng.below(300));
    let mut size = |least: u64, most: u64| usize::try_from(least + rng.below(most - least)).expect("small");
    PeerSettings {
        window: size(1, 8_000),
        frame_bytes: size(1, 8_000),
        frame_messages: size(1, 20),
        queue_bytes: size(8_000, 100_000),
        channels: u8::try_from(1 + rng.below(3)).expect("small"),
        session_timeout: timeout,
        keepalive: timeout / 4,
        handshake_timeout: Duration::from_millis(400 + rng.below(800)),
        backoff_min: Duration::from_millis(1 + rng.below(20)),
        backoff_max: Duration::from_millis(20 + rng.below(200)),
        refused_pause: Duration::from_millis(50 + rng.below(200)),
        catch_up_rate: if rng.below(3) == 0 { 20_000 + rng.below(40_000) } else { 1 << 20 },
        ..PeerSettings::default()
    }
}
