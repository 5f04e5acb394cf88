//! The payload of a datagram: a short preface, then a message in the framing of foca, the SWIM library.
//!
//! ```text
//! preface: state and incarnation of the receiver as the sender lists it | 0, or 1 and the sender's report
//! foca:    header | count (2 bytes) and members | reports, each after its length (2 bytes)
//! ```
//!
//! An `Announce` message ends after its header.

use bytes::{Buf, BufMut, Bytes};
use foca::{Header, Member, Message, State};

use super::codec::{MAX_REPORT, Malformed, Wire, number};
use super::identity::{Identity, Process};
use super::report::Report;

/// The maximum payload size in bytes. With encryption and headers, the datagram then stays within 1,280 bytes, which
/// IPv6 never fragments (membership G3).
pub const MAX_PAYLOAD: usize = 1_152;

/// The longest message of foca. It leaves room for the longest preface.
pub(super) const MAX_MESSAGE: usize = MAX_PAYLOAD - MAX_REPORT - 5;

/// Returns the process that has written `payload`, or `None` if that is malformed.
#[must_use]
pub fn sender_of(payload: &[u8]) -> Option<Process> {
    Packet::decode(payload).ok().map(|packet| packet.header.src.process)
}

/// A decoded payload.
#[derive(Debug)]
pub(super) struct Packet {
    pub(super) header: Header<Identity>,
    /// The sender's view of the receiver: alive, suspect or down, and at which SWIM incarnation.
    pub(super) verdict: Member<Identity>,
    pub(super) members: Vec<Member<Identity>>,
    pub(super) reports: Vec<Report>,
}

impl Packet {
    /// Builds a payload from `verdict` (this broker's view of the receiver), this broker's `own` report if given, and a
    /// `message` that foca has encoded.
    pub(super) fn encode(verdict: &Member<Identity>, own: Option<&Report>, message: &[u8]) -> Bytes {
        let mut out = verdict.state().encoded();
        u64::from(verdict.incarnation()).put(&mut out);
        out.push(own.is_some().into());
        own.inspect(|own| own.put(&mut out));
        out.put_slice(message);
        out.into()
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Result<Self, Malformed> {
        if bytes.len() > MAX_PAYLOAD {
            return Err(Malformed);
        }
        let bytes = &mut bytes;
        let (state, incarnation) = (State::get(bytes)?, number(bytes)?);
        let mut reports = match bytes.try_get_u8()? {
            0 => Vec::new(),
            1 => vec![Report::get(bytes)?],
            _ => return Err(Malformed),
        };
        let header: Header<Identity> = Wire::get(bytes)?;
        let count = if header.message == Message::Announce { 0 } else { bytes.try_get_u16()? };
        let mut members = Vec::new();
        for _ in 0..count {
            members.push(Wire::get(bytes)?);
        }
        while bytes.has_remaining() {
            let length = bytes.try_get_u16()?.into();
            let (mut report, rest) = bytes.split_at_checked(length).ok_or(Malformed)?;
            // A later release may append fields to a report, so any bytes after the known fields are ignored.
            reports.push(Report::get(&mut report)?);
            *bytes = rest;
        }
        Ok(Self { verdict: Member::new(header.dst, incarnation, state), header, members, reports })
    }

    /// Encodes the header and the members again, without the reports, as a message to pass to foca.
    pub(super) fn message(&self) -> Vec<u8> {
        let mut out = self.header.encoded();
        if self.header.message != Message::Announce {
            out.put_u16(u16::try_from(self.members.len()).unwrap_or(u16::MAX));
            self.members.iter().for_each(|member| member.put(&mut out));
        }
        out
    }
}
