//! The client's messages of SCRAM (RFC 5802, section 5), and its checks of the broker's messages.
//!
//! SCRAM also authenticates the broker to the client. The broker must extend the client's nonce, ask for 4,096 to
//! 65,536 iterations, and sign the exchange. Each nonce is an HMAC of a counter, keyed with 32 random bytes. PBKDF2
//! runs on a blocking thread, once for each salt.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_protocol::scram::{Keys, are_equal, client_proof, hmac};
use millrace_types::{ScramMechanism, Secret};

use super::Pbkdf2Input;

/// The most iterations that the client computes. Kafka allows 16,384, and other brokers allow somewhat more.
const ITERATIONS_MAX: u32 = 65_536;

/// The size limit of the broker's first message.
const CHALLENGE_BYTES_MAX: usize = 4096;

/// A login whose first message is sent.
#[derive(Debug)]
pub(super) struct Started {
    mechanism: ScramMechanism,
    password: Secret,
    nonce: String,
    /// The first message without its header `n,,`.
    bare: String,
}

/// A login that has the broker's salt, and needs the stretched password.
#[derive(Debug)]
pub(super) struct Challenged {
    pub(super) stretch: Pbkdf2Input,
    /// The last message without its proof.
    reply: String,
    /// The text that both sides sign, which the RFC calls `AuthMessage`.
    signed: String,
}

impl Started {
    /// Returns the login and its first message.
    pub(super) fn new(mechanism: ScramMechanism, user: &str, password: Secret, nonce: String) -> (Self, String) {
        let bare = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        let first = format!("n,,{bare}");
        (Self { mechanism, password, nonce, bare }, first)
    }

    /// Checks the broker's first message. An error completes the sentence "the broker ...".
    pub(super) fn challenged(self, message: &[u8]) -> Result<Challenged, String> {
        let text = std::str::from_utf8(message).ok().filter(|text| text.len() <= CHALLENGE_BYTES_MAX);
        let parsed = text.and_then(|text| Some((text, parse_challenge(text)?)));
        let (text, (nonce, salt, iterations)) = parsed.ok_or("has sent a malformed SCRAM challenge")?;
        // Without the client's nonce in the signed text, an impostor could replay the signature of an earlier login.
        if nonce.strip_prefix(&self.nonce).is_none_or(str::is_empty) {
            return Err("has not extended the client's SCRAM nonce".to_owned());
        }
        // Few iterations make it cheap to guess the password from the proof. Many would keep the client busy for hours.
        let least = ScramMechanism::MIN_ITERATIONS;
        if !(least..=ITERATIONS_MAX).contains(&iterations) {
            return Err(format!("demands {iterations} SCRAM iterations, outside of {least} to {ITERATIONS_MAX}"));
        }
        let reply = format!("c=biws,r={nonce}");
        let signed = format!("{},{text},{reply}", self.bare);
        let stretch = Pbkdf2Input { mechanism: self.mechanism, password: self.password, salt, iterations };
        Ok(Challenged { stretch, reply, signed })
    }
}

/// Returns the nonce, the salt and the iterations.
fn parse_challenge(text: &str) -> Option<(&str, Vec<u8>, u32)> {
    let mut fields = text.split(',');
    let mut field = |prefix: &str| fields.next()?.strip_prefix(prefix);
    let nonce = field("r=")?;
    let salt = field("s=")?;
    let iterations = field("i=")?;
    Some((nonce, STANDARD.decode(salt).ok().filter(|salt| !salt.is_empty())?, iterations.parse().ok()?))
}

impl Challenged {
    /// Returns the client's last message, and the signature with which the broker must respond.
    pub(super) fn prove(&self, salted: &[u8]) -> (String, Vec<u8>) {
        let mechanism = self.stretch.mechanism;
        let signed = self.signed.as_bytes();
        let proof = STANDARD.encode(client_proof(mechanism, salted, signed));
        (format!("{},p={proof}", self.reply), hmac(mechanism, Keys::of(mechanism, salted).server_key.expose(), signed))
    }
}

/// Whether the broker's last message has the `expected` signature, which proves that the broker knows the user's keys.
pub(super) fn is_signed(message: &[u8], expected: &[u8]) -> bool {
    let field = message.split(|byte| *byte == b',').next().and_then(|field| field.strip_prefix(b"v="));
    field.and_then(|field| STANDARD.decode(field).ok()).is_some_and(|signature| are_equal(&signature, expected))
}
