//! The verdict that a broker is degraded, and the choice of the one broker that is drained for it (rule V7).
//!
//! A cut link, or clients that cannot connect, rank above a slow disk or link. A wrong clock and a failed disk rank
//! last: clients hardly notice the first, and failed replicas resign anyway. Any present symptom ranks above one that
//! has ended. Brokers pass on the verdicts that they receive, so even the two ends of a cut link agree on the choice.

use std::fmt;

use millrace_types::BrokerId;

/// The way in which a broker works worse than its peers. All figures are milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Symptom {
    /// Its wall clock is so far ahead of the cluster's time, or behind it if negative.
    Clock(i64),
    /// Its link to this peer adds this delay.
    SlowLink(BrokerId, u32),
    /// Several of its links add a delay, of which this is the longest.
    SlowLinks(u32),
    /// Its flushes take the first time, and those of its peers the second.
    SlowDisk(u32, u32),
    /// It has accepted no client for this long, and has refused some.
    RefusesClients(u32),
    /// Most of the peers that probe its advertised listener no longer reach it.
    ListenerLost,
    /// It has no session with this peer, which other brokers reach.
    CutLink(BrokerId),
    /// Its write-ahead log cannot be written.
    FailedDisk,
}

impl Symptom {
    /// The values of [`Symptom::cause`].
    pub const CAUSES: [&str; 4] = ["disk", "link", "clock", "clients"];

    /// The part that is at fault, as a metric label.
    #[must_use]
    pub const fn cause(self) -> &'static str {
        match self {
            Self::SlowDisk(..) | Self::FailedDisk => "disk",
            Self::SlowLink(..) | Self::SlowLinks(_) | Self::CutLink(_) => "link",
            Self::Clock(_) => "clock",
            Self::RefusesClients(_) | Self::ListenerLost => "clients",
        }
    }

    /// Whether a link to a peer is at fault.
    pub(super) const fn is_of_link(self) -> bool {
        matches!(self, Self::SlowLink(..) | Self::SlowLinks(_) | Self::CutLink(_))
    }

    /// Whether, without a drain, clients notice little, wait longer, or are not served. A failed replica resigns anyway.
    pub(super) const fn severity(self) -> u8 {
        match self {
            Self::Clock(_) | Self::FailedDisk => 0,
            Self::SlowLink(..) | Self::SlowLinks(_) | Self::SlowDisk(..) => 1,
            Self::RefusesClients(_) | Self::ListenerLost | Self::CutLink(_) => 2,
        }
    }
}

/// Completes the sentence "Broker N is degraded: ...".
impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Clock(ms) => {
                let side = if ms < 0 { "behind" } else { "ahead of" };
                write!(f, "its clock is {} s {side} the other brokers", (ms.unsigned_abs() + 500) / 1_000)
            }
            Self::SlowLink(peer, ms) => {
                write!(f, "its link to broker {peer} delays or loses messages, by at least {ms} ms")
            }
            Self::SlowLinks(ms) => write!(f, "its links or its process delay or lose messages, by at least {ms} ms"),
            Self::SlowDisk(own, usual) => write!(f, "a flush of its disk takes {own} ms, and {usual} ms on its peers"),
            Self::RefusesClients(ms) => write!(f, "it has refused all new clients for {} s", ms / 1_000),
            Self::ListenerLost => write!(f, "other brokers can no longer connect to its listener for clients"),
            Self::CutLink(peer) => write!(f, "its link to broker {peer} is cut"),
            Self::FailedDisk => write!(f, "its disk fails to flush"),
        }
    }
}

/// The verdict of a broker about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Degradation {
    /// The broker.
    pub broker: BrokerId,
    /// Its latest symptom.
    pub symptom: Symptom,
    /// Whether the symptom has ended, and only the quiet time remains.
    pub is_over: bool,
    /// Whether the broker hands its leaderships over.
    pub is_drained: bool,
    /// The time without symptoms after which the verdict ends. Brokers of 0.1.4 neither report nor pass it on.
    pub quiet_seconds: Option<u32>,
    /// For how much longer an operator's `undrain` keeps the broker from being drained.
    pub undrained_seconds: Option<u32>,
}

impl Degradation {
    /// A verdict for a present symptom, without times.
    #[must_use]
    pub const fn new(broker: BrokerId, symptom: Symptom, is_drained: bool) -> Self {
        Self { broker, symptom, is_over: false, is_drained, quiet_seconds: None, undrained_seconds: None }
    }

    /// The broker with the highest rank is drained. Among equals, a drain stays where it is.
    pub(super) fn rank(&self) -> impl Ord + use<> {
        ((!self.is_over).then(|| self.symptom.severity()), self.is_drained, self.broker)
    }

    /// Whether the broker is drained, and could hardly complete a change of the metadata.
    pub(super) const fn is_stuck(&self) -> bool {
        let is_severe =
            matches!(self.symptom, Symptom::FailedDisk | Symptom::SlowDisk(1_000.., _) | Symptom::SlowLinks(1_000..));
        is_severe && self.is_drained && !self.is_over
    }

    /// Whether the symptom delays the records that `leader` replicates.
    #[must_use]
    pub fn delays(&self, leader: BrokerId) -> bool {
        match self.symptom {
            _ if self.is_over => false,
            Symptom::SlowLink(peer, _) | Symptom::CutLink(peer) => leader == peer || leader == self.broker,
            Symptom::SlowLinks(_) | Symptom::SlowDisk(..) | Symptom::FailedDisk => true,
            Symptom::Clock(_) | Symptom::RefusesClients(_) | Symptom::ListenerLost => false,
        }
    }
}
