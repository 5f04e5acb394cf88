//! Encodes and decodes the parts of a gossip datagram. Numbers are unsigned LEB128, so the entry of one SWIM member
//! usually takes 6 bytes.

use bytes::{Buf, BufMut};
use foca::{Header, Member, Message, State};
use millrace_types::{BrokerId, DirectoryId};
use uuid::Uuid;

use super::identity::{Identity, Process};
use super::report::{Digest, Location, Report};
use crate::PeerAddress;

/// The maximum size of an encoded `Report` in bytes. The terms are its process, its four numbers, its hash, and its
/// location with a host name of 255 bytes.
pub(super) const MAX_REPORT: usize = 25 + 40 + 4 + (1 + 255 + 2 + 16);

/// The error for bytes that cannot be decoded, and for an encoded part that does not fit into its datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed gossip")]
pub(super) struct Malformed;

impl From<bytes::TryGetError> for Malformed {
    fn from(_: bytes::TryGetError) -> Self {
        Self
    }
}

/// A part of a payload.
pub(super) trait Wire: Sized {
    fn put(&self, out: &mut Vec<u8>);

    fn get(bytes: &mut impl Buf) -> Result<Self, Malformed>;

    fn encoded(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put(&mut out);
        out
    }
}

impl Wire for u64 {
    fn put(&self, out: &mut Vec<u8>) {
        let mut rest = *self;
        while rest >= 0x80 {
            out.push(rest.to_le_bytes()[0] | 0x80);
            rest >>= 7;
        }
        out.push(rest.to_le_bytes()[0]);
    }

    fn get(bytes: &mut impl Buf) -> Result<Self, Malformed> {
        let mut number = 0_u128;
        for shift in (0..64).step_by(7) {
            let byte = bytes.try_get_u8()?;
            number |= u128::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return number.try_into().map_err(|_| Malformed);
            }
        }
        Err(Malformed)
    }
}

/// Reads a number that must fit into `T`.
pub(super) fn number<T: TryFrom<u64>>(bytes: &mut impl Buf) -> Result<T, Malformed> {
    u64::get(bytes)?.try_into().map_err(|_| Malformed)
}

impl Wire for Process {
    fn put(&self, out: &mut Vec<u8>) {
        [self.broker.0.cast_unsigned().into(), self.start, self.incarnation].iter().for_each(|number| number.put(out));
    }

    fn get(bytes: &mut impl Buf) -> Result<Self, Malformed> {
        Ok(Self { broker: BrokerId(number(bytes)?), start: number(bytes)?, incarnation: number(bytes)? })
    }
}

impl Wire for Identity {
    fn put(&self, out: &mut Vec<u8>) {
        self.process.put(out);
        u64::from(self.renewal).put(out);
    }

    fn get(bytes: &mut impl Buf) -> Result<Self, Malformed> {
        Ok(Self { process: Process::get(bytes)?, renewal: number(bytes)? })
    }
}

impl Wire for State {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(match self {
            Self::Alive => 0,
            Self::Suspect => 1,
            Self::Down => 2,
        });
    }

    fn get(bytes: &mut impl Buf) -> Result<Self, Malformed> {
        [Self::Alive, Self::Suspect, Self::Down].get(usize::from(bytes.try_get_u8()?)).copied().ok_or(Malformed)
    }
}

impl Wire for Member<Identity> {
    fn put(&self, out: &mut Vec<u8>) {
        self.id().put(out);
        u64::from(self.incarnation()).put(out);
        self.state().put(out);
    }

    fn get(bytes: &mut impl Buf) -> Result<Self, Malformed> {
        Ok(Self::new(Identity::get(bytes)?, number(bytes)?, State::get(bytes)?))
    }
}

impl Wire for Message<Identity> {
    fn put(&self, out: &mut Vec<u8>) {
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
        out.push(kind);
        out.extend(probe);
        third.inspect(|third| third.put(out));
    }

    fn get(bytes: &mut impl Buf) -> Result<Self, Malformed> {
        Ok(match bytes.try_get_u8()? {
            0 => Self::Ping(bytes.try_get_u8()?),
            1 => Self::Ack(bytes.try_get_u8()?),
            2 => Self::PingReq { probe_number: bytes.try_get_u8()?, target: Identity::get(bytes)? },
            3 => Self::IndirectPing { probe_number: bytes.try_get_u8()?, origin: Identity::get(bytes)? },
            4 => Self::IndirectAck { probe_number: bytes.try_get_u8()?, target: Identity::get(bytes)? },
            5 => Self::ForwardedAck { probe_number: bytes.try_get_u8()?, origin: Identity::get(bytes)? },
            6 => Self::Announce,
            7 => Self::Feed,
            8 => Self::Gossip,
            _ => return Err(Malformed),
        })
    }
}

impl Wire for Header<Identity> {
    fn put(&self, out: &mut Vec<u8>) {
        self.src.put(out);
        u64::from(self.src_incarnation).put(out);
        self.dst.put(out);
        self.message.put(out);
    }

    fn get(bytes: &mut impl Buf) -> Result<Self, Malformed> {
        let (src, src_incarnation) = (Identity::get(bytes)?, number(bytes)?);
        Ok(Self { src, src_incarnation, dst: Identity::get(bytes)?, message: Message::get(bytes)? })
    }
}

impl Wire for Option<Location> {
    /// A location whose host name exceeds 255 bytes is encoded as `None`, since no resolver accepts such a name.
    fn put(&self, out: &mut Vec<u8>) {
        let length = self.as_ref().and_then(|location| u8::try_from(location.address.host.len()).ok()).unwrap_or(0);
        out.push(length);
        if let Some(Location { directory, address }) = self.as_ref().filter(|_| length > 0) {
            out.put_slice(address.host.as_bytes());
            out.put_u16(address.port);
            out.put_u128(directory.0.as_u128());
        }
    }

    fn get(bytes: &mut impl Buf) -> Result<Self, Malformed> {
        let mut host = vec![0; bytes.try_get_u8()?.into()];
        if host.is_empty() {
            return Ok(None);
        }
        bytes.try_copy_to_slice(&mut host)?;
        let address = PeerAddress { host: String::from_utf8(host).map_err(|_| Malformed)?, port: bytes.try_get_u16()? };
        Ok(Some(Location { directory: DirectoryId(Uuid::from_u128(bytes.try_get_u128()?)), address }))
    }
}

impl Wire for Report {
    fn put(&self, out: &mut Vec<u8>) {
        let Digest { metadata_epoch, metadata_hash, stored_bytes, bytes_per_second } = self.digest;
        self.process.put(out);
        [self.number, metadata_epoch, stored_bytes, bytes_per_second].iter().for_each(|number| number.put(out));
        out.put_slice(&metadata_hash);
        self.location.put(out);
    }

    fn get(bytes: &mut impl Buf) -> Result<Self, Malformed> {
        let (process, report) = (Process::get(bytes)?, number(bytes)?);
        let digest = Digest {
            metadata_epoch: number(bytes)?,
            stored_bytes: number(bytes)?,
            bytes_per_second: number(bytes)?,
            metadata_hash: bytes.try_get_u32()?.to_be_bytes(),
        };
        Ok(Self { process, number: report, digest, location: Wire::get(bytes)? })
    }
}

/// Implements the codec trait of foca, the SWIM library, for message headers and members.
#[derive(Debug, Clone, Copy)]
pub(super) struct Codec;

fn put_if_it_fits(part: &impl Wire, mut out: impl BufMut) -> Result<(), Malformed> {
    let bytes = part.encoded();
    (bytes.len() <= out.remaining_mut()).then(|| out.put_slice(&bytes)).ok_or(Malformed)
}

impl foca::Codec<Identity> for Codec {
    type Error = Malformed;

    fn encode_header(&mut self, header: &Header<Identity>, out: impl BufMut) -> Result<(), Malformed> {
        put_if_it_fits(header, out)
    }

    fn decode_header(&mut self, mut bytes: impl Buf) -> Result<Header<Identity>, Malformed> {
        Wire::get(&mut bytes)
    }

    fn encode_member(&mut self, member: &Member<Identity>, out: impl BufMut) -> Result<(), Malformed> {
        put_if_it_fits(member, out)
    }

    fn decode_member(&mut self, mut bytes: impl Buf) -> Result<Member<Identity>, Malformed> {
        Wire::get(&mut bytes)
    }
}
