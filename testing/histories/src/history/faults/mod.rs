//! Plans the faults of a run, at random from a seed.

pub(crate) mod corruption;
pub(crate) mod inject;

use std::time::Duration;

use clap::ValueEnum;
use millrace_support::SeededRng;
use serde::Serialize;

use super::network::Node;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// Kill the broker (SIGKILL), and start it again later.
    Kill,
    /// Stop the broker gracefully (SIGTERM), and start it again later.
    Term,
    /// Pause the broker's process (SIGSTOP), and continue it later (SIGCONT).
    Stop,
    /// Cut the network between a broker and others in both directions.
    Partition,
    /// Cut the network between a broker and others in one direction.
    OneWay,
    /// Delay packets.
    Delay,
    /// Lose some packets.
    Loss,
    /// Flip one bit of a sealed segment, while the broker is running or stopped.
    Rot,
    /// Truncate a segment while the broker is stopped.
    Truncate,
    /// Overwrite a segment with zeros while the broker is stopped.
    Zero,
    /// Overwrite the end of a log with zeros while the broker is stopped, as if it had never been written.
    Tail,
}

impl Kind {
    /// Whether the fault affects a process or its files, rather than the network. At most one process fault and one
    /// network fault are active at a time.
    pub(crate) const fn is_of_processes(self) -> bool {
        !matches!(self, Self::Partition | Self::OneWay | Self::Delay | Self::Loss)
    }

    /// Minimum and maximum duration in milliseconds.
    const fn lasts(self) -> (u64, u64) {
        match self {
            Self::Kill | Self::Term => (100, 3_000),
            Self::Stop => (100, 4_000),
            Self::Partition | Self::OneWay => (200, 6_000),
            Self::Delay | Self::Loss => (1_000, 6_000),
            // Corruption lasts until the broker repairs it. The plan reserves this much time for the repair.
            Self::Rot | Self::Truncate | Self::Zero | Self::Tail => (3_000, 3_001),
        }
    }
}

/// The broker to which a fault applies. Leader and coordinator are looked up when the fault is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    /// This broker.
    Broker(Node),
    /// The leader of this partition.
    Leader(i32),
    /// The coordinator of the group.
    Coordinator,
}

/// A planned fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Planned {
    /// When the fault starts, measured from the start of fault injection. The fault starts later if the previous one
    /// takes longer than planned.
    pub(crate) at: Duration,
    /// The fault's kind.
    pub(crate) kind: Kind,
    /// The fault's target.
    pub(crate) target: Target,
    /// The fault's duration.
    pub(crate) lasts: Duration,
    /// Random bits for all other choices, such as the segment to corrupt.
    pub(crate) bits: u64,
}

/// The size of a run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    /// Brokers, numbered from 1.
    pub(crate) brokers: Node,
    /// Partitions under load.
    pub(crate) partitions: i32,
    /// Time by which the last fault must be over.
    pub(crate) length: Duration,
}

/// The minimum and maximum pause before each fault, in milliseconds.
const QUIET_MS: (u64, u64) = (500, 3_000);

/// Returns two schedules that run in parallel: process faults and network faults. Each schedule uses every one of its
/// fault kinds once, in random order, before it repeats a kind.
pub(crate) fn plan(seed: u64, kinds: &[Kind], shape: Shape) -> [Vec<Planned>; 2] {
    [true, false].map(|of_processes| {
        let kinds: Vec<Kind> = kinds.iter().copied().filter(|kind| kind.is_of_processes() == of_processes).collect();
        lane(SeededRng::xorshift(seed, u64::from(of_processes)), &kinds, shape)
    })
}

fn lane(mut rng: SeededRng, kinds: &[Kind], shape: Shape) -> Vec<Planned> {
    let mut planned = Vec::new();
    let mut round: Vec<Kind> = Vec::new();
    let mut at = Duration::ZERO;
    loop {
        if round.is_empty() {
            round = kinds.to_vec();
            rng.shuffle(&mut round);
        }
        let Some(kind) = round.pop() else { return planned };
        at += Duration::from_millis(rng.between(QUIET_MS.0, QUIET_MS.1 - 1));
        let (least, most) = kind.lasts();
        let lasts = Duration::from_millis(rng.between(least, most - 1));
        let target = target(&mut rng, shape);
        let bits = rng.number();
        if at + lasts > shape.length {
            return planned;
        }
        planned.push(Planned { at, kind, target, lasts, bits });
        at += lasts;
    }
}

fn target(rng: &mut SeededRng, shape: Shape) -> Target {
    match rng.below(4) {
        0 => Target::Broker(1 + rng.below(u64::from(shape.brokers)) as Node),
        1 => Target::Coordinator,
        _ => Target::Leader(rng.below(shape.partitions.unsigned_abs().into()) as i32),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const SHAPE: Shape = Shape { brokers: 3, partitions: 4, length: Duration::from_secs(180) };

    #[test]
    fn the_plan_depends_on_the_seed() {
        let all = Kind::value_variants();
        assert_eq!(plan(1, all, SHAPE), plan(1, all, SHAPE));
        assert_ne!(plan(1, all, SHAPE), plan(2, all, SHAPE));
    }

    #[test]
    fn faults_of_a_lane_do_not_overlap_and_end_in_time() {
        for seed in 0..50 {
            for lane in plan(seed, Kind::value_variants(), SHAPE) {
                assert!(lane.windows(2).all(|pair| pair[0].at + pair[0].lasts < pair[1].at), "seed {seed}");
                assert!(lane.iter().all(|fault| fault.at + fault.lasts <= SHAPE.length), "seed {seed}");
            }
        }
    }

    #[test]
    fn only_the_chosen_kinds_occur_and_each_does() {
        let [processes, network] = plan(3, Kind::value_variants(), SHAPE);
        let kinds: BTreeSet<Kind> = processes.iter().chain(&network).map(|fault| fault.kind).collect();
        assert_eq!(kinds.len(), Kind::value_variants().len());
        assert!(processes.iter().all(|fault| fault.kind.is_of_processes()));
        let [kills, none] = plan(3, &[Kind::Kill], SHAPE);
        assert!(kills.iter().all(|fault| fault.kind == Kind::Kill) && !kills.is_empty() && none.is_empty());
    }
}
