//! The payload of a datagram: a short preface, then a message in the framing of foca, the SWIM library.
//!
//! ```text
//! preface: state and incarnation of the receiver as the sender lists it | 0, or 1 and the sender's report
//! foca:    header | count (2 bytes) and members | reports, each after its length (2 bytes)
//! ```
//!
//! An `Announce` message ends after its header.

use bytes::Bytes;
use foca::{Header, Member, Message};
use millrace_types::field::{FieldError, Reader, Writer};

use super::codec::{Codec, MAX_REPORT, decode, encode};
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
        let mut out = encode(&(verdict.state(), verdict.incarnation()));
        Writer::<Codec>(&mut out).put(&own.is_some()).all(own).raw(message);
        out.into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FieldError> {
        if bytes.len() > MAX_PAYLOAD {
            return Err(FieldError::Invalid("the length"));
        }
        let from = &mut Reader::<Codec>::new(bytes);
        let (state, incarnation) = from.get("verdict")?;
        let mut reports = Vec::from_iter(from.get::<Option<Report>>("report")?);
        let header: Header<Identity> = from.get("header")?;
        let count = from.when(header.message != Message::Announce, "members")?.map_or(0, u16::from_be_bytes);
        let members = from.repeat(count.into(), "member")?;
        while !from.rest().is_empty() {
            let length = u16::from_be_bytes(from.get("report")?);
            // A later release may append fields to a report, so any bytes after the known fields are ignored.
            reports.push(decode(from.take(length.into(), "report")?)?);
        }
        Ok(Self { verdict: Member::new(header.dst, incarnation, state), header, members, reports })
    }

    /// Encodes the header and the members again, without the reports, as a message to pass to foca.
    pub(super) fn message(&self) -> Vec<u8> {
        let mut out = encode(&self.header);
        if self.header.message != Message::Announce {
            let count = u16::try_from(self.members.len()).unwrap_or(u16::MAX);
            Writer::<Codec>(&mut out).put(&count.to_be_bytes()).all(&self.members);
        }
        out
    }
}
