//! Parses the values of settings.

use std::time::Duration;

use millrace_types::quantity::{Quantity, Units, size_of_unit};

use crate::config::{AcknowledgementMode, Acks, Assignor, GroupProtocol, Isolation, OffsetReset, Partitioner};
use crate::record::Codec;

/// The units of times, in milliseconds.
const MILLIS: &Units = &[(&["", "ms"], 1), (&["s"], 1_000), (&["m", "min"], 60_000), (&["h"], 3_600_000)];

/// The units of sizes, in bytes.
const BYTES: &Units = &[
    (&["", "B"], 1),
    (&["kB"], 1_000),
    (&["MB"], 1_000_000),
    (&["GB"], 1_000_000_000),
    (&["K", "KiB"], 1 << 10),
    (&["M", "MiB"], 1 << 20),
    (&["G", "GiB"], 1 << 30),
];

/// The type of a setting.
pub(super) trait Value: Sized {
    /// The error is the form that a value must have.
    fn parse(text: &str) -> Result<Self, String>;
}

pub(super) fn choice<T: Clone>(text: &str, choices: &[(&str, T)]) -> Result<T, String> {
    let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)).map(|(_, value)| value.clone());
    chosen.ok_or_else(|| format!("one of {}", choices.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")))
}

macro_rules! choices {
    ($($type:ty { $($name:literal => $value:expr,)* })*) => {
        $(impl Value for $type {
            fn parse(text: &str) -> Result<Self, String> {
                choice(text, &[$(($name, $value)),*])
            }
        })*
    };
}

choices! {
    bool { "true" => true, "false" => false, }
    Acks { "all" => Self::All, "-1" => Self::All, "1" => Self::Leader, "0" => Self::None, }
    Codec { "none" => Self::None, "gzip" => Self::Gzip, "snappy" => Self::Snappy, "lz4" => Self::Lz4, "zstd" => Self::Zstd, }
    Isolation { "read_uncommitted" => Self::ReadUncommitted, "read_committed" => Self::ReadCommitted, }
    GroupProtocol { "classic" => Self::Classic, "consumer" => Self::consumer(), }
    AcknowledgementMode { "implicit" => Self::Implicit, "explicit" => Self::Explicit, }
    OffsetReset {
        "earliest" => Self::Earliest, "smallest" => Self::Earliest, "beginning" => Self::Earliest,
        "latest" => Self::Latest, "largest" => Self::Latest, "end" => Self::Latest,
        "none" => Self::None, "error" => Self::None,
    }
    Assignor {
        "range" => Self::Range, "roundrobin" => Self::RoundRobin, "cooperative-sticky" => Self::CooperativeSticky,
        "RangeAssignor" => Self::Range, "RoundRobinAssignor" => Self::RoundRobin,
        "CooperativeStickyAssignor" => Self::CooperativeSticky,
    }
}

impl Value for Vec<Assignor> {
    fn parse(text: &str) -> Result<Self, String> {
        let names = text.split(',').map(|name| name.trim().trim_start_matches("org.apache.kafka.clients.consumer."));
        names.map(Assignor::parse).collect()
    }
}

impl Value for Partitioner {
    fn parse(text: &str) -> Result<Self, String> {
        text.parse().map_err(|_| "random, or consistent, murmur2 or fnv1a with or without _random".to_owned())
    }
}

impl Value for String {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(text.to_owned())
    }
}

impl Value for Option<String> {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(Some(text.to_owned()))
    }
}

impl Value for Duration {
    fn parse(text: &str) -> Result<Self, String> {
        let Quantity { number, unit } = Quantity::split(text);
        let time = size_of_unit(unit, MILLIS).and_then(|millis| {
            let micros = (number.parse::<f64>().ok()? * 1e3 * millis as f64).round();
            // Java's files write "no limit" as the largest `long`.
            (0.0..1e22).contains(&micros).then(|| Self::from_micros(micros.min(1e18) as u64))
        });
        time.ok_or_else(|| "a time in milliseconds, or with the unit ms, s, min or h".to_owned())
    }
}

impl Value for usize {
    fn parse(text: &str) -> Result<Self, String> {
        let Quantity { number, unit } = Quantity::split(text);
        let size = size_of_unit(unit, BYTES)
            .and_then(|factor| number.parse::<u64>().ok()?.checked_mul(factor)?.try_into().ok());
        size.ok_or_else(|| "a whole number, which may have a unit such as KiB or MB".to_owned())
    }
}

impl Value for i32 {
    fn parse(text: &str) -> Result<Self, String> {
        usize::parse(text)?.try_into().map_err(|_| "below 2 GiB".to_owned())
    }
}
