//! Encodes and decodes the parts of a gossip datagram. Numbers are unsigned LEB128, so the entry of one SWIM member
//! usually takes 6 bytes.

use bytes::{Buf, BufMut};
use foca::{Header, Member, Message, State};
use millrace_types::field::{Field, FieldError, Format, Numbers, Reader, Writer};
use millrace_types::{fields, kinds, layout};

use super::identity::{Identity, Process};
use super::report::{Digest, Location, Report};
use crate::PeerAddress;

/// The maximum size of an encoded `Report` in bytes. The terms are its process, its four numbers, its hash, and its
/// location with a host name of 255 bytes.
pub(super) const MAX_REPORT: usize = 25 + 40 + 4 + (1 + 255 + 2 + 16);

/// The format of gossip. It is also the codec that foca, the SWIM library, uses for message headers and members.
#[derive(Debug, Clone, Copy)]
pub(super) struct Codec;

impl Format for Codec {
    type Out = Vec<u8>;
    const NUMBERS: Numbers = Numbers::Varint;
    const COUNT_LEN: usize = 1;
}

pub(super) fn encode(part: &impl Field<Codec>) -> Vec<u8> {
    let mut bytes = Vec::new();
    Writer::<Codec>(&mut bytes).put(part);
    bytes
}

/// Takes one part from the start of `bytes`. They must be contiguous, as a datagram is.
pub(super) fn decode<T: Field<Codec>>(mut bytes: impl Buf) -> Result<T, FieldError> {
    let mut from = Reader::new(bytes.chunk());
    let part = from.get("gossip")?;
    let read = bytes.chunk().len() - from.rest().len();
    bytes.advance(read);
    Ok(part)
}

fields!(Codec, Process { broker, start, incarnation }, Identity { process, renewal });
fields!(Codec, Header<Identity> { src, src_incarnation, dst, message });
fields!(Codec, Report { process, number, digest, location });
fields!(Codec, Digest { metadata_epoch, stored_bytes, bytes_per_second, metadata_hash });
kinds!(Codec, State { 0 => Alive, 1 => Suspect, 2 => Down });
layout!(
    Codec,
    Member<Identity>,
    |member, out| out.put(member.id()).put(&member.incarnation()).put(&member.state()),
    |from, name| Ok(Self::new(from.get(name)?, from.get(name)?, from.get(name)?))
);

impl Field<Codec> for Message<Identity> {
    fn put(&self, out: &mut Writer<'_, Codec>) {
        let (kind, probe, third) = match *self {
            Self::Ping(probe) => (0, Some(probe), None),
            Self::Ack(probe) => (1, Some(probe), None),
            Self::PingReq { target, probe_number } => (2, Some(probe_number), Some(target)),
            Self::IndirectPing { origin, probe_number } => (3, Some(probe_number), Some(origin)),
            Self::IndirectAck { target, probe_number } => (4, Some(probe_number), Some(target)),
            Self::ForwardedAck { origin, probe_number } => (5, Some(probe_number), Some(origin)),
            Self::Announce => (6, None, None),
            Self::Feed => (7, None, None),
            // With our configuration, foca (the SWIM library) never sends `Broadcast` or `TurnUndead`. Like `Gossip`
            // they have no fields, so all three can share one code.
            Self::Gossip | Self::Broadcast | Self::TurnUndead => (8, None, None),
        };
        out.raw(&[kind]).all(&probe).all(&third);
    }

    fn get(from: &mut Reader<'_, Codec>, name: &'static str) -> Result<Self, FieldError> {
        Ok(match from.get(name)? {
            0 => Self::Ping(from.get(name)?),
            1 => Self::Ack(from.get(name)?),
            2 => Self::PingReq { probe_number: from.get(name)?, target: from.get(name)? },
            3 => Self::IndirectPing { probe_number: from.get(name)?, origin: from.get(name)? },
            4 => Self::IndirectAck { probe_number: from.get(name)?, target: from.get(name)? },
            5 => Self::ForwardedAck { probe_number: from.get(name)?, origin: from.get(name)? },
            6 => Self::Announce,
            7 => Self::Feed,
            8 => Self::Gossip,
            kind => return Err(FieldError::Kind(name, kind)),
        })
    }
}

impl Field<Codec> for Option<Location> {
    /// A location whose host name exceeds 255 bytes is encoded as `None`, since no resolver accepts such a name.
    fn put(&self, out: &mut Writer<'_, Codec>) {
        match self.as_ref().filter(|location| (1..=255).contains(&location.address.host.len())) {
            Some(Location { directory, address }) => {
                out.put(&address.host).put(&address.port.to_be_bytes()).put(directory)
            }
            None => out.count(0),
        };
    }

    fn get(from: &mut Reader<'_, Codec>, name: &'static str) -> Result<Self, FieldError> {
        let host: String = from.get(name)?;
        let rest = from.when(!host.is_empty(), name)?;
        Ok(rest.map(|(port, directory)| Location {
            directory,
            address: PeerAddress { host, port: u16::from_be_bytes(port) },
        }))
    }
}

fn put_if_it_fits(part: &impl Field<Codec>, mut out: impl BufMut) -> Result<(), FieldError> {
    let bytes = encode(part);
    (bytes.len() <= out.remaining_mut()).then(|| out.put_slice(&bytes)).ok_or(FieldError::Truncated("gossip"))
}

impl foca::Codec<Identity> for Codec {
    type Error = FieldError;

    fn encode_header(&mut self, header: &Header<Identity>, out: impl BufMut) -> Result<(), FieldError> {
        put_if_it_fits(header, out)
    }

    fn decode_header(&mut self, bytes: impl Buf) -> Result<Header<Identity>, FieldError> {
        decode(bytes)
    }

    fn encode_member(&mut self, member: &Member<Identity>, out: impl BufMut) -> Result<(), FieldError> {
        put_if_it_fits(member, out)
    }

    fn decode_member(&mut self, bytes: impl Buf) -> Result<Member<Identity>, FieldError> {
        decode(bytes)
    }
}
