//! The broker's side of SCRAM (RFC 5802).
//!
//! ```text
//! client: n,,n=NAME,r=CLIENT_NONCE
//! broker: r=CLIENT_NONCE+BROKER_NONCE,s=SALT,i=ITERATIONS
//! client: c=base64("n,,"),r=CLIENT_NONCE+BROKER_NONCE,p=PROOF
//! broker: v=SIGNATURE
//! ```
//!
//! The client does the PBKDF2. The broker computes only a few hashes, so it needs no worker thread.
//!
//! Proofs are checked in constant time. Channel binding is not offered.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_metadata::security::Security;
use millrace_mutation::mutation;
use millrace_protocol::scram;
use millrace_types::ScramMechanism;

use super::credentials::Candidate;
use super::decision::{Identity, Refusal};
use super::gs2;

const MALFORMED: &str = "the SCRAM message is malformed, or requires channel binding";

/// The state between the broker's first message and the client's proof.
pub(crate) struct Challenge {
    user: String,
    candidate: Candidate,
    /// The header of the client's first message.
    header: String,
    /// The client's nonce, followed by the broker's.
    nonce: String,
    /// The first message of each side. The proof signs them.
    transcript: String,
}

impl Challenge {
    /// Reads the client's first message, and returns the state with the broker's answer. `fresh` is the broker's nonce.
    pub(super) fn begin(
        mechanism: ScramMechanism,
        security: &Security,
        message: &[u8],
        fresh: &str,
    ) -> Result<(Self, String), Refusal> {
        let opening = gs2::open(message).ok_or(Refusal::new(MALFORMED))?;
        let (user, client_nonce, mut extensions) = first_attributes(opening.rest).ok_or(Refusal::new(MALFORMED))?;
        if !gs2::acts_as_itself(&opening.authorization, &user) {
            return Err(Refusal::of(&user, gs2::OTHER_AUTHORIZATION));
        }
        if extensions.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")) {
            return Err(Refusal::of(&user, "delegation tokens are not supported"));
        }
        let candidate = Candidate::find(security, &user, mechanism);
        if !gets_challenge(&candidate) {
            return Err(Refusal::of(&user, candidate.reason()));
        }
        let nonce = format!("{client_nonce}{fresh}");
        let salt = STANDARD.encode(&candidate.credential.salt);
        let iterations = candidate.credential.iterations;
        let answer = format!("r={nonce},s={salt},i={iterations}");
        let transcript = format!("{},{answer}", opening.rest);
        Ok((Self { user, candidate, header: opening.header.to_owned(), nonce, transcript }, answer))
    }

    /// Checks the client's last message, and returns the user with the broker's last message.
    pub(super) fn finish(self, message: &[u8]) -> Result<(Identity, String), Refusal> {
        let refusal = |reason| Refusal::of(&self.user, reason);
        let last = LastMessage::read(message).ok_or_else(|| refusal(MALFORMED))?;
        if !self.is_same_header(&last.header) {
            return Err(refusal("the last SCRAM message does not repeat the header of the first"));
        }
        if !self.is_same_nonce(last.nonce) {
            return Err(refusal("the last SCRAM message has another nonce"));
        }
        let signed = format!("{},{}", self.transcript, last.without_proof);
        if !self.is_proved(&signed, &last.proof) {
            return Err(refusal(self.candidate.reason()));
        }
        let Candidate { mechanism, credential, .. } = &self.candidate;
        let signature = scram::hmac(*mechanism, credential.server_key.expose(), signed.as_bytes());
        Ok((self.candidate.into_identity(&self.user), format!("v={}", STANDARD.encode(signature))))
    }

    /// The proof does not sign the header of the first message. It signs the copy in the last message, so the two must
    /// be equal (security S6).
    #[mutation(AnyScramHeader => true)]
    fn is_same_header(&self, repeated: &[u8]) -> bool {
        repeated == self.header.as_bytes()
    }

    /// The last message must carry the nonce of this exchange (security S6). Text may precede the nonce, because older
    /// versions of librdkafka send their own part twice.
    #[mutation(AnyScramNonce => true)]
    fn is_same_nonce(&self, repeated: &str) -> bool {
        repeated.ends_with(&self.nonce)
    }

    #[mutation(AnyScramProof => true)]
    fn is_proved(&self, signed: &str, proof: &[u8]) -> bool {
        let Candidate { mechanism, credential, is_real } = &self.candidate;
        scram::is_valid_proof(*mechanism, credential.stored_key.expose(), signed.as_bytes(), proof) && *is_real
    }
}

/// Every name gets a challenge. If unknown users failed one round earlier, unauthenticated clients could tell which
/// users exist (security S7).
#[mutation(RefuseUnknownUserEarly => _candidate.is_real)]
fn gets_challenge(_candidate: &Candidate) -> bool {
    true
}

/// Reads the user, the nonce and the extensions of a first message. A mandatory extension (`m=`) stands before the
/// user, so it is refused as malformed.
fn first_attributes(text: &str) -> Option<(String, &str, impl Iterator<Item = &str>)> {
    let mut attributes = text.split(',');
    let user = gs2::unescape(attributes.next()?.strip_prefix("n=")?)?;
    let nonce = attributes.next()?.strip_prefix("r=")?;
    let is_printable = !nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic());
    is_printable.then_some((user, nonce, attributes))
}

/// The client's last message.
struct LastMessage<'a> {
    header: Vec<u8>,
    nonce: &'a str,
    without_proof: &'a str,
    proof: Vec<u8>,
}

impl<'a> LastMessage<'a> {
    fn read(message: &'a [u8]) -> Option<Self> {
        let (without_proof, proof) = std::str::from_utf8(message).ok()?.rsplit_once(",p=")?;
        let mut attributes = without_proof.split(',');
        let header = STANDARD.decode(attributes.next()?.strip_prefix("c=")?).ok()?;
        let nonce = attributes.next()?.strip_prefix("r=")?;
        Some(Self { header, nonce, without_proof, proof: STANDARD.decode(proof).ok()? })
    }
}

/// Returns the broker's nonce for the login with this `number` on a connection, from the connection's random bytes.
///
/// Each login has another nonce. Otherwise a recorded login could be sent again to extend the session.
#[mutation(RepeatScramNonce => STANDARD.encode(random))]
pub(super) fn nonce(random: &[u8], number: u64) -> String {
    let mut bytes = scram::hmac(ScramMechanism::Sha256, random, &number.to_be_bytes());
    bytes.truncate(24);
    STANDARD.encode(bytes)
}
