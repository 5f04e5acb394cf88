//! The hello (the first frame of a connection, which identifies its sender), and the reasons to refuse a hello.

use millrace_types::field::{FieldError, Reader, Writer};
use millrace_types::{BrokerId, DirectoryId, Incarnation, fields, restoration_of};

use super::OLDEST_PROTOCOL;
use super::fields::PeerFormat;

/// The maximum number of process starts that a hello may list. A broker stays below this limit, because its write-ahead
/// log keeps fewer starts than this.
pub const MAX_STARTS: usize = 64;
/// The longest cluster id, in bytes.
const MAX_CLUSTER_ID: usize = 255;
const START_LEN: usize = 16;

/// One start of a broker process on a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StartId {
    /// The sequence number of the start.
    pub incarnation: Incarnation,
    /// A random number that distinguishes copies of the directory.
    pub nonce: u64,
}

fields!(PeerFormat, StartId { incarnation, nonce });

/// The first frame in each direction. It identifies the sender of all later frames on the connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// Id of the cluster, at most 255 bytes.
    pub cluster_id: String,
    /// The newest protocol version that the sender supports.
    pub protocol: u16,
    /// The sender.
    pub broker: BrokerId,
    /// The intended receiver.
    pub to: BrokerId,
    /// The sender's data directory.
    pub directory: DirectoryId,
    /// The most recent process starts on the sender's data directory, oldest first. The last one is the sending
    /// process.
    pub starts: Vec<StartId>,
    /// The generation of the sender's metadata log. A hello is refused if the receiver has a different one.
    pub generation: u32,
    /// The number of this channel within the session. Channel 0 is for control messages. The partition channels
    /// follow, and the last channel is for followers that catch up.
    pub channel: u8,
    /// The number of channels that carry partitions, without the control and catch-up channels. The
    /// dialing broker chooses it.
    pub channels: u8,
    /// The number of this connection attempt. The dialing process counts its attempts per channel, and the accepting
    /// broker echoes the number in its own hello.
    pub attempt: u64,
}

/// Why a hello is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Refusal {
    /// The sender belongs to another cluster.
    Cluster,
    /// The sender or the receiver is not the expected broker.
    Broker,
    /// The brokers have no protocol version in common.
    Protocol,
    /// The sender has another generation of the metadata log.
    Generation,
    /// The receiver has already seen a newer process on the sender's data directory.
    Stale {
        /// The newest incarnation known.
        known: Incarnation,
    },
    /// The hello does not list the last known process start of the sender's data directory: the disk was copied, or
    /// restored to an older state.
    History {
        /// The incarnation of the process start that the hello does not list.
        known: Incarnation,
    },
    /// Two processes report the same data directory and incarnation, but different nonces: the disk was copied.
    Cloned,
    /// The broker id is in use by a process with a different data directory, or with the original of this copy.
    Taken,
    /// The fields of the hello contradict each other.
    Malformed,
    /// The sender was removed from the cluster.
    Removed,
    /// A reason code of a later protocol version.
    Other(u8),
}

impl Hello {
    /// Returns the start of the sending process, which is the last one listed.
    #[must_use]
    pub fn start(&self) -> Option<StartId> {
        self.starts.last().copied()
    }

    /// Whether `starts` is non-empty with ascending incarnations, `channels` is at least 1, and `channel` is at most
    /// `channels + 1` (the catch-up channel).
    #[must_use]
    pub fn is_well_formed(&self) -> bool {
        let grow = self.starts.is_sorted_by(|one, next| one.incarnation < next.incarnation);
        grow && !self.starts.is_empty() && self.channels > 0 && u16::from(self.channel) <= u16::from(self.channels) + 1
    }

    pub(crate) fn write(&self, out: &mut Writer<'_, PeerFormat>) {
        let id = self.cluster_id.as_bytes();
        let id = id.get(..MAX_CLUSTER_ID).unwrap_or(id);
        let starts = self.starts.get(self.starts.len().saturating_sub(MAX_STARTS)..).unwrap_or_default();
        out.put(&self.protocol).put(&u8::try_from(id.len()).unwrap_or(u8::MAX)).raw(id);
        out.put(&self.broker).put(&self.to).put(&self.directory).list(starts);
        out.put(&self.generation).put(&self.channel).put(&self.channels).put(&self.attempt);
    }

    pub(crate) fn read(from: &mut Reader<'_, PeerFormat>) -> Result<Self, FieldError> {
        let protocol = from.get("protocol")?;
        let length = from.get::<u8>("cluster id")?;
        let cluster_id = from.text(length.into(), "cluster id")?.to_owned();
        let broker = from.get("broker")?;
        let to = from.get("receiver")?;
        let directory = from.get("directory")?;
        let starts = match from.count(START_LEN, "starts")? {
            count @ ..=MAX_STARTS => from.repeat(count, "start")?,
            _ => return Err(FieldError::Invalid("starts")),
        };
        let generation = from.get("generation")?;
        let (channel, channels) = from.get("shard")?;
        let attempt = from.get("attempt")?;
        Ok(Self { cluster_id, protocol, broker, to, directory, starts, generation, channel, channels, attempt })
    }
}

impl Refusal {
    const fn code(self) -> u8 {
        match self {
            Self::Cluster => 1,
            Self::Broker => 2,
            Self::Protocol => 3,
            Self::Generation => 4,
            Self::Stale { .. } => 5,
            Self::History { .. } => 6,
            Self::Cloned => 7,
            Self::Taken => 8,
            Self::Malformed => 9,
            Self::Removed => 10,
            Self::Other(code) => code,
        }
    }

    /// The reason as a metric label.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Broker => "broker",
            Self::Protocol => "protocol",
            Self::Generation => "generation",
            Self::Stale { .. } => "stale",
            Self::History { .. } => "history",
            Self::Cloned => "cloned",
            Self::Taken => "taken",
            Self::Malformed => "malformed",
            Self::Removed => "removed",
            Self::Other(_) => "other",
        }
    }

    /// Explains the cause and the remedy to an operator.
    #[must_use]
    pub const fn explain(self) -> &'static str {
        match self {
            Self::Cluster => "the brokers belong to different clusters: `cluster_id` must be the same",
            Self::Broker => "the broker at this address is not the expected one, or is not a member of the cluster",
            Self::Protocol => "the brokers' versions have no protocol in common",
            Self::Generation => "the metadata of one broker was recovered without the other broker",
            Self::Stale { .. } => "a newer process has started on the same data directory",
            Self::History { .. } => "the data directory was copied or restored to an older state",
            Self::Cloned => "two processes have started on copies of one data directory",
            Self::Taken => "another broker with the same id is connected: stop one, or start it on an empty directory",
            Self::Malformed => "the handshake message is malformed",
            Self::Removed => "the broker was removed from the cluster: start it on an empty directory to join again",
            Self::Other(_) => "the other broker runs a newer version and gave an unknown reason",
        }
    }

    /// If the refusal shows the process `own` that its data directory is outdated, returns the incarnation that the
    /// other broker knows. Earlier releases also refuse a process that knows of its restoration, which shows nothing.
    #[must_use]
    pub fn later_state(self, own: Incarnation) -> Option<Incarnation> {
        match self {
            Self::Stale { known } | Self::History { known } => Some(known),
            Self::Cloned => Some(own),
            _ => None,
        }
        .filter(|known| restoration_of(*known) >= restoration_of(own))
    }

    /// Whether the refusal persists until an operator acts, and so deserves an alert. A broker on an outdated data
    /// directory starts again by itself.
    #[must_use]
    pub const fn needs_operator(self) -> bool {
        !matches!(self, Self::Stale { .. } | Self::History { .. } | Self::Cloned | Self::Taken)
    }

    pub(crate) fn write(self, out: &mut Writer<'_, PeerFormat>) {
        out.put(&OLDEST_PROTOCOL).put(&self.code()).put(&match self {
            Self::Stale { known } | Self::History { known } => known,
            _ => 0,
        });
    }

    pub(crate) fn read(from: &mut Reader<'_, PeerFormat>) -> Result<Self, FieldError> {
        let _protocol = from.get::<u16>("protocol")?;
        let code = from.get("reason")?;
        let known = from.get("known incarnation")?;
        Ok(match code {
            1 => Self::Cluster,
            2 => Self::Broker,
            3 => Self::Protocol,
            4 => Self::Generation,
            5 => Self::Stale { known },
            6 => Self::History { known },
            7 => Self::Cloned,
            8 => Self::Taken,
            9 => Self::Malformed,
            10 => Self::Removed,
            code => Self::Other(code),
        })
    }
}
