//! A workload file of the OpenMessaging Benchmark.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_client::properties::decode;
use millrace_driver::values::STAMP_BYTES;
use serde::Serialize;

use super::settings::Settings;

const FILE_BYTES_MAX: usize = 32 << 10;
const POOL_BYTES_MAX: usize = 1 << 30;
const MINUTES_MAX: f64 = 10_080.0;
const BOOLEANS: &[(&str, bool)] =
    &[("true", true), ("false", false), ("yes", true), ("no", false), ("on", true), ("off", false)];
const KEYS: &[(&str, Keys)] =
    &[("NO_KEY", Keys::None), ("KEY_ROUND_ROBIN", Keys::RoundRobin), ("RANDOM_NANO", Keys::Random)];

/// The way in which a producer chooses keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Keys {
    #[default]
    None,
    RoundRobin,
    Random,
}

/// The checked contents of a file, before any scaling.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct WorkloadFile {
    pub(super) path: String,
    pub(super) name: Option<String>,
    pub(super) topics: usize,
    pub(super) partitions_per_topic: i32,
    pub(super) producers_per_topic: usize,
    pub(super) groups_per_topic: usize,
    pub(super) members_per_group: usize,
    pub(super) keys: Keys,
    pub(super) record_size: usize,
    /// Records per second over all producers, or 0 for as many as the groups keep up with.
    pub(super) rate: f64,
    /// The sum over all groups.
    pub(super) backlog_gib: f64,
    pub(super) drain_ratio: f64,
    pub(super) minutes: f64,
    pub(super) warm_up_minutes: f64,
    pub(super) random_ratio: f64,
    pub(super) pool_size: usize,
    /// `None` if the payloads are randomized.
    pub(super) payload_file: Option<String>,
    #[serde(skip)]
    pub(super) payload: Option<Bytes>,
}

impl WorkloadFile {
    /// Reads and checks a file and its payload.
    pub(super) fn load(path: &Path) -> Result<Self, String> {
        let bytes = read(path, FILE_BYTES_MAX).map_err(|error| format!("cannot read the file: {error}"))?;
        if bytes.len() > FILE_BYTES_MAX {
            return Err("expected YAML of at most 32 KiB".into());
        }
        Self::parse(&decode(&bytes, |_| true).map_err(|error| format!("cannot read the file: {error}"))?, path)
    }

    /// Checks the `text` of the file at `path`, and reads its payload.
    pub(super) fn parse(text: &str, path: &Path) -> Result<Self, String> {
        let mut settings = Settings::parse(text)?;
        let is_randomized = settings.choice("useRandomizedPayloads", BOOLEANS);
        let groups_per_topic: usize = settings.number("subscriptionsPerTopic", Some(0), 0..=100_000);
        // A forgotten number of members must not remove the groups from the load.
        let members = (groups_per_topic == 0).then_some(0);
        let mut file = Self {
            path: path.display().to_string(),
            name: settings.text("name"),
            topics: settings.number("topics", None, 1..=10_000_000),
            partitions_per_topic: settings.number("partitionsPerTopic", None, 1..=100_000),
            producers_per_topic: settings.number("producersPerTopic", None, 1..=100_000),
            groups_per_topic,
            members_per_group: settings.number("consumerPerSubscription", members, 0..=100_000),
            keys: settings.choice("keyDistributor", KEYS),
            record_size: settings.number("messageSize", None, STAMP_BYTES..=64 << 20),
            rate: settings.number("producerRate", Some(0.0), 0.0..=1e10),
            backlog_gib: settings.number("consumerBacklogSizeGB", Some(0.0), 0.0..=1e6),
            drain_ratio: settings.number("backlogDrainRatio", Some(1.0), 0.0..=1.0),
            minutes: settings.number("testDurationMinutes", None, 0.001..=MINUTES_MAX),
            warm_up_minutes: settings.number("warmupDurationMinutes", Some(1.0), 0.0..=MINUTES_MAX),
            random_ratio: settings.number("randomBytesRatio", Some(0.0), 0.0..=1.0),
            pool_size: settings.number("randomizedPayloadPoolSize", Some(0), 0..=10_000_000),
            payload_file: settings.text("payloadFile").filter(|_| !is_randomized),
            payload: None,
        };
        settings.finish()?;
        if file.members_per_group == 0 {
            file.groups_per_topic = 0;
        }
        if file.backlog_gib > 0.0 && (file.rate == 0.0 || file.groups_per_topic == 0) {
            return Err(
                "a backlog needs producerRate, subscriptionsPerTopic and consumerPerSubscription above 0".into()
            );
        }
        let pool_max = POOL_BYTES_MAX / file.record_size;
        match &file.payload_file {
            Some(name) => file.payload = Some(payload(name, path, file.record_size)?),
            None if !is_randomized => return Err("no payload: set payloadFile or useRandomizedPayloads".into()),
            None if (1..=pool_max).contains(&file.pool_size) => {}
            None => return Err(format!("randomized payloads need a randomizedPayloadPoolSize from 1 to {pool_max}")),
        }
        Ok(file)
    }

    /// The number of producers over all topics.
    pub(super) const fn producers(&self) -> usize {
        self.topics.saturating_mul(self.producers_per_topic)
    }

    /// The number of consumers over all topics.
    pub(super) const fn consumers(&self) -> usize {
        self.topics.saturating_mul(self.groups_per_topic).saturating_mul(self.members_per_group)
    }
}

/// Reads a payload file. OpenMessaging's own files name it from the root of their checkout.
fn payload(name: &str, workload: &Path, size: usize) -> Result<Bytes, String> {
    let workload = workload.canonicalize().unwrap_or_default();
    let above = workload.ancestors().skip(1).map(|folder| folder.join(name));
    let Some(path) = std::iter::once(PathBuf::from(name)).chain(above).find(|path| path.is_file()) else {
        return Err(format!("payloadFile {name} is missing: put it beside the workload, or in a directory above"));
    };
    let bytes = read(&path, size).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    if bytes.len() != size {
        return Err(format!("{} does not have {size} bytes: set messageSize to its size", path.display()));
    }
    Ok(bytes.into())
}

/// Reads at most one byte more than `limit`.
fn read(path: &Path, limit: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limit as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
