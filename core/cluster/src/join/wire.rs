//! The four frames of a discovery request and its answer. Both brokers prove in them
//! that they have the cluster key (membership J10; `docs/peer_protocol.md`).
//!
//! ```text
//! caller -> version, nonce
//!        <- version, nonce, proof
//! caller -> proof, request
//!        <- proof, answer
//! ```
//!
//! A proof covers the number of its frame, both nonces and the message, so it cannot be replayed in another frame or
//! exchange. Neither broker tells anything about itself before it has checked the other's proof.

use bytes::{BufMut, Bytes, BytesMut};
use millrace_mutation::mutation;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use super::message::{Answer, DiscoveryRequest, MAX_CONTACTS, MAX_SEEDS, Purpose};
use crate::keys::KeyRing;
use crate::sessions::{discovery_body, discovery_frame};

/// The newest version of the exchange. A later release answers a caller in the caller's version.
const VERSION: u16 = 1;

/// The largest frame of an exchange, without its length prefix. An answer with all its contacts fits.
pub const MAX_DISCOVERY_FRAME: usize = 128 << 10;

/// The longest host name and the longest cluster id, in bytes.
const MAX_NAME: usize = 255;

/// The value that a broker without a cluster key sends in place of a proof.
const NO_PROOF: [u8; 32] = [0; 32];

/// Random bytes that a broker draws for each exchange.
pub type Nonce = [u8; 16];

/// The reason why an exchange has failed. In the error texts, "it" is the other broker.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DiscoveryError {
    /// A frame cannot be decoded.
    #[error("it has sent a malformed frame: {0}")]
    Malformed(String),
    /// The other broker has no version in common with this one.
    #[error("it sends discovery requests in version {0}, and this broker in version {VERSION}")]
    Version(u16),
    /// Only this broker has a key.
    #[error("it has no cluster key, and this broker has one: `cluster.key.file` must be the same")]
    KeyMissing,
    /// Only the other broker has a key.
    #[error("it has a cluster key, and this broker has none: `cluster.key.file` must be the same")]
    KeyUnexpected,
    /// The proof fits no key of this broker.
    #[error("its cluster key is not among the keys of this broker: `cluster.key.file` must be the same")]
    KeyWrong,
    /// The other broker has not accepted this broker's proof.
    #[error("it has refused the cluster key of this broker: `cluster.key.file` must be the same")]
    KeyRefused,
    /// The other broker accepts only TLS, and this one has connected without it.
    #[error(
        "it accepts only TLS: give this broker the same `cluster.key.file`, and set `peer.tls` to prefer or require"
    )]
    TlsRequired,
}

/// The frames that carry a proof of the cluster key. Each value is the frame's number in the exchange.
#[derive(Debug, Clone, Copy)]
enum Step {
    Challenge = 2,
    DiscoveryRequest = 3,
    Answer = 4,
}

/// One broker's side of an exchange. Its methods return frames with the length prefix, and expect received frames
/// without it.
#[derive(Debug)]
pub struct Exchange<'a> {
    keys: Option<&'a KeyRing>,
    caller: Nonce,
    callee: Nonce,
}

/// Whether `frame`, the first frame of a connection, begins a discovery request rather than a session.
#[must_use]
pub fn is_discovery(frame: &Bytes) -> bool {
    discovery_body(frame.clone()).is_some()
}

impl<'a> Exchange<'a> {
    /// Begins an exchange as the caller. Returns the first frame.
    #[must_use]
    pub fn call(keys: Option<&'a KeyRing>, nonce: Nonce) -> (Self, Bytes) {
        (Self { keys, caller: nonce, callee: Nonce::default() }, discovery_frame(&[&VERSION.to_be_bytes(), &nonce]))
    }

    /// Begins an exchange on the caller's first frame. Returns the second frame.
    ///
    /// # Errors
    /// The frame is malformed.
    pub fn accept(keys: Option<&'a KeyRing>, nonce: Nonce, frame: Bytes) -> Result<(Self, Bytes), DiscoveryError> {
        let (version, caller, _later_fields) = opening(frame)?;
        if version < VERSION {
            return Err(DiscoveryError::Version(version));
        }
        let exchange = Self { keys, caller, callee: nonce };
        let frame = discovery_frame(&[&VERSION.to_be_bytes(), &nonce, &exchange.prove(Step::Challenge, &[])]);
        Ok((exchange, frame))
    }

    /// Checks the second frame, and returns the third.
    ///
    /// # Errors
    /// The frame is malformed, has another version, or lacks a valid proof. The caller then sends [`Self::refusal`].
    pub fn discovery(&mut self, frame: Bytes, discovery: &DiscoveryRequest) -> Result<Bytes, DiscoveryError> {
        if body(frame.clone())?.is_empty() {
            return Err(DiscoveryError::TlsRequired);
        }
        let (version, callee, proof) = opening(frame)?;
        if version != VERSION {
            return Err(DiscoveryError::Version(version));
        }
        self.callee = callee;
        self.verify(Step::Challenge, &proof)?;
        Ok(self.seal(Step::DiscoveryRequest, discovery))
    }

    /// Reads the third frame.
    ///
    /// # Errors
    /// The frame is a refusal, is malformed, or lacks a valid proof. The callee then sends [`Self::refusal`].
    pub fn read_discovery(&self, frame: Bytes) -> Result<DiscoveryRequest, DiscoveryError> {
        let discovery: DiscoveryRequest = self.open(Step::DiscoveryRequest, frame)?;
        let cluster_id = match &discovery.purpose {
            Purpose::Ask => "",
            Purpose::Join { cluster_id, .. } => cluster_id,
            Purpose::Greet { broker, .. } if broker.0 < 0 => return Err(malformed("a negative broker id")),
            Purpose::Greet { cluster_id, .. } => cluster_id,
        };
        check_names([cluster_id, &discovery.address.host])?;
        Ok(discovery)
    }

    /// Returns the fourth frame.
    #[must_use]
    pub fn answer(&self, answer: &Answer) -> Bytes {
        self.seal(Step::Answer, answer)
    }

    /// Reads the fourth frame.
    ///
    /// # Errors
    /// The frame is a refusal, is malformed, or has no valid proof.
    pub fn read_answer(&self, frame: Bytes) -> Result<Answer, DiscoveryError> {
        let answer: Answer = self.open(Step::Answer, frame)?;
        match &answer {
            Answer::Unformatted(unformatted) if unformatted.seeds.len() > MAX_SEEDS => {
                return Err(malformed("too many seeds"));
            }
            Answer::Bound(bound) if bound.contacts.len() > MAX_CONTACTS => return Err(malformed("too many contacts")),
            Answer::Bound(bound) if bound.cluster_id.is_empty() => return Err(malformed("an empty cluster id")),
            Answer::Unformatted(unformatted) => {
                check_names(
                    unformatted.seeds.iter().map(|seed| &seed.name).chain([&unformatted.address]).map(|one| &*one.host),
                )?;
            }
            Answer::Bound(bound) => {
                check_names(bound.contacts.iter().map(|one| &*one.address.host).chain([&*bound.cluster_id]))?;
            }
        }
        Ok(answer)
    }

    /// The frame that tells the other broker of an error with its key, so that both can log the reason. Returns `None`
    /// for any other error.
    #[must_use]
    pub fn refusal(error: &DiscoveryError) -> Option<Bytes> {
        let is_key =
            matches!(error, DiscoveryError::KeyMissing | DiscoveryError::KeyUnexpected | DiscoveryError::KeyWrong);
        is_key.then(|| discovery_frame(&[]))
    }

    /// The frame that a broker sends in place of the second one if it accepts only TLS, and the connection is plain.
    #[must_use]
    pub fn demand_for_tls() -> Bytes {
        discovery_frame(&[])
    }

    fn covered(&self, step: Step, message: &[u8]) -> BytesMut {
        let mut covered = BytesMut::from(&b"millrace knock 1"[..]);
        covered.put_u8(step as u8);
        [&self.caller[..], &self.callee, message].into_iter().for_each(|part| covered.put_slice(part));
        covered
    }

    fn prove(&self, step: Step, message: &[u8]) -> [u8; 32] {
        self.keys.map_or(NO_PROOF, |keys| keys.prove(&self.covered(step, message)))
    }

    /// Checks the proof at the start of `body`, and returns the message after it.
    fn verify<'b>(&self, step: Step, body: &'b [u8]) -> Result<&'b [u8], DiscoveryError> {
        let (proof, message) = body.split_first_chunk::<32>().ok_or_else(|| malformed("no proof"))?;
        self.check_proof(proof, &self.covered(step, message)).map(|()| message)
    }

    /// Checks that `proof` was made with one of this broker's keys, or that neither broker has a key (membership J10).
    #[mutation(DiscoveryWithoutKey => Ok(()))]
    fn check_proof(&self, proof: &[u8; 32], covered: &[u8]) -> Result<(), DiscoveryError> {
        match (self.keys, *proof == NO_PROOF) {
            (None, true) => Ok(()),
            (None, false) => Err(DiscoveryError::KeyUnexpected),
            (Some(_), true) => Err(DiscoveryError::KeyMissing),
            (Some(keys), false) => keys.verify(covered, proof).then_some(()).ok_or(DiscoveryError::KeyWrong),
        }
    }

    fn seal(&self, step: Step, message: &impl Serialize) -> Bytes {
        // These messages have no map and no float, so encoding them does not fail.
        let message = serde_json::to_vec(message).unwrap_or_default();
        discovery_frame(&[&self.prove(step, &message), &message])
    }

    fn open<T: DeserializeOwned>(&self, step: Step, frame: Bytes) -> Result<T, DiscoveryError> {
        let body = body(frame)?;
        if body.is_empty() {
            return Err(DiscoveryError::KeyRefused);
        }
        serde_json::from_slice(self.verify(step, &body)?).map_err(|error| malformed(&error.to_string()))
    }
}

fn body(frame: Bytes) -> Result<Bytes, DiscoveryError> {
    discovery_body(frame)
        .filter(|body| body.len() <= MAX_DISCOVERY_FRAME)
        .ok_or_else(|| malformed("not a frame of a discovery request"))
}

/// Splits one of the first two frames into the version, the nonce and the rest.
fn opening(frame: Bytes) -> Result<(u16, Nonce, Bytes), DiscoveryError> {
    let body = body(frame)?;
    let (version, rest) = body.split_first_chunk::<2>().ok_or_else(|| malformed("no version"))?;
    let (nonce, rest) = rest.split_first_chunk::<16>().ok_or_else(|| malformed("no nonce"))?;
    Ok((u16::from_be_bytes(*version), *nonce, body.slice_ref(rest)))
}

fn check_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<(), DiscoveryError> {
    let fits = names.into_iter().all(|name| name.len() <= MAX_NAME);
    fits.then_some(()).ok_or_else(|| malformed("a name of more than 255 bytes"))
}

fn malformed(reason: &str) -> DiscoveryError {
    DiscoveryError::Malformed(reason.to_owned())
}
