//! The messages of the subsystem for vitals, and their layout (`docs/peer_protocol.md`).

use bytes::{Bytes, BytesMut};
use millrace_types::field::{FieldError, Format, Reader, Writer};
use millrace_types::{BrokerId, Timestamp, fields, kinds, layout};

use super::verdict::{Degradation, Symptom};

/// The figure of a link without a session, and of a disk that fails.
pub(super) const BROKEN: u32 = u32::MAX;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Message {
    Report(Report),
    /// Has the sender's monotonic time in microseconds.
    Ping(u64),
    /// Answers the ping of the time `sent`. It has the machine's clock, and the cluster's time if that is confirmed.
    Pong {
        sent: u64,
        wall: Timestamp,
        confirmed: Option<Timestamp>,
    },
}

/// The vitals of one broker. All times are milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Report {
    /// Its longest flush of the last second, for timers.
    pub(super) flush: u32,
    /// The figure of its disk.
    pub(super) disk: u32,
    /// For how long it has refused all new clients.
    pub(super) refusing: u32,
    /// The figures of its links, by peer. It leaves out those that are too small to matter.
    pub(super) links: Vec<(BrokerId, u32)>,
    /// For each listener that it probes and has reached before, whether it still does.
    pub(super) listeners: Vec<(BrokerId, bool)>,
    /// Its own verdict, and those that it has got from their brokers.
    pub(super) verdicts: Vec<Degradation>,
    /// The epoch of its metadata.
    pub(super) epoch: u64,
    /// The distance of its nearest peer.
    pub(super) nearest: u32,
    /// Whether it is stuck and leads nothing.
    pub(super) is_hidden: bool,
}

impl Report {
    pub(super) fn link(&self, peer: BrokerId) -> u32 {
        self.links.iter().find(|(id, _)| *id == peer).map_or(0, |(_, figure)| *figure)
    }
}

struct VitalsFormat;

impl Format for VitalsFormat {
    type Out = BytesMut;
    const NEGATIVES: bool = true;
}

kinds!(VitalsFormat, Message { 1 => Report(report), 2 => Ping(sent), 3 => Pong { sent, wall, confirmed } });
fields!(VitalsFormat, Report { flush, disk, refusing, links, listeners, verdicts, epoch, nearest, is_hidden });
layout!(
    VitalsFormat,
    Degradation,
    |it, out| out.put(&it.broker).put(&it.symptom).put(&it.is_over).put(&it.is_drained),
    |from, name| {
        let broker = from.get(name)?;
        let symptom = from.get(name)?;
        let is_over = from.get(name)?;
        Ok(Self { is_over, ..Self::new(broker, symptom, from.get(name)?) })
    }
);
layout!(
    VitalsFormat,
    Symptom,
    |it, out| match it {
        Symptom::Clock(ahead) => out.put(&1_u8).put(ahead),
        Symptom::SlowLink(peer, delay) => out.put(&2_u8).put(peer).put(delay),
        Symptom::SlowLinks(delay) => out.put(&3_u8).put(delay),
        Symptom::SlowDisk(own, usual) => out.put(&4_u8).put(own).put(usual),
        Symptom::RefusesClients(time) => out.put(&5_u8).put(time),
        Symptom::ListenerLost => out.put(&6_u8),
        Symptom::CutLink(peer) => out.put(&7_u8).put(peer),
        Symptom::FailedDisk => out.put(&8_u8),
    },
    |from, name| Ok(match from.get(name)? {
        1_u8 => Self::Clock(from.get(name)?),
        2 => Self::SlowLink(from.get(name)?, from.get(name)?),
        3 => Self::SlowLinks(from.get(name)?),
        4 => Self::SlowDisk(from.get(name)?, from.get(name)?),
        5 => Self::RefusesClients(from.get(name)?),
        6 => Self::ListenerLost,
        7 => Self::CutLink(from.get(name)?),
        8 => Self::FailedDisk,
        code => return Err(FieldError::Kind(name, code)),
    })
);

impl Message {
    /// Pads the message with zeros to `min_len` bytes.
    pub(super) fn encode(&self, min_len: usize) -> Bytes {
        let mut out = BytesMut::new();
        Writer::<VitalsFormat>(&mut out).put(self);
        // The times of the verdicts come last, where release 0.1.4 takes them for padding.
        if let Self::Report(report) = self {
            for verdict in &report.verdicts {
                Writer::<VitalsFormat>(&mut out).put(&verdict.quiet_seconds).put(&verdict.undrained_seconds);
            }
        }
        out.resize(out.len().max(min_len), 0);
        out.freeze()
    }

    /// Further bytes are padding, or are left to later releases.
    pub(super) fn decode(body: &Bytes) -> Result<Self, FieldError> {
        let mut from = Reader::<VitalsFormat>::sharing(body);
        let mut message = from.get("vitals")?;
        if let Self::Report(report) = &mut message
            && !from.rest().is_empty()
        {
            for verdict in &mut report.verdicts {
                verdict.quiet_seconds = from.get("quiet_seconds")?;
                verdict.undrained_seconds = from.get("undrained_seconds")?;
            }
        }
        Ok(message)
    }
}
