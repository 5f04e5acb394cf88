//! The certificate that the other end of a connection shows as its own, and the proof that it has the key.
//!
//! webpki refuses a leaf of version 1 or with `CA:TRUE`. RFC 5280 allows both, and OpenSSL writes them by default. So
//! webpki gets a copy that differs in just these two fields, and the issuer's signature is verified on the original.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use x509_parser::asn1_rs::{FromDer, Sequence, ToDer};
use x509_parser::oid_registry::OID_X509_EXT_BASIC_CONSTRAINTS;
use x509_parser::prelude::{X509Certificate, X509Version};

use super::algorithms::ALGORITHMS;

/// The field `version` with the value for version 3. Version 1 leaves the field out.
const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];

/// A certificate, and its copy for webpki.
pub(super) struct Leaf<'a> {
    pub(super) fields: X509Certificate<'a>,
    pub(super) copy: CertificateDer<'static>,
    /// The part of `copy` that a signature would cover.
    signed_in_copy: Vec<u8>,
}

impl<'a> Leaf<'a> {
    pub(super) fn of(certificate: &'a CertificateDer<'_>) -> Result<Self, Error> {
        Self::new(certificate).ok_or_else(|| CertificateError::BadEncoding.into())
    }

    fn new(certificate: &'a CertificateDer<'_>) -> Option<Self> {
        let fields = super::parse(certificate)?;
        let signed = fields.tbs_certificate.as_ref();
        let mut signed_in_copy = signed.to_vec();
        if fields.version() == X509Version::V1 && fields.extensions().is_empty() {
            signed_in_copy = sequence(&VERSION_3, &content(signed)?)?;
        } else if let Some(constraints) = fields.get_extension_unique(&OID_X509_EXT_BASIC_CONSTRAINTS).ok()?
            && let [0x30, _, 1, 1, is_ca @ 0xff, ..] = constraints.value
        {
            // The value of the extension is a slice of `signed`, so the addresses give the position of its byte.
            let at = std::ptr::from_ref(is_ca).addr().checked_sub(signed.as_ptr().addr())?;
            *signed_in_copy.get_mut(at)? = 0;
        }
        let copy = sequence(&signed_in_copy, content(certificate)?.strip_prefix(signed)?)?.into();
        Some(Self { fields, copy, signed_in_copy })
    }

    /// Returns the algorithms with which webpki must verify the chain of the copy.
    pub(super) fn algorithms(&self) -> Vec<OnOriginal<'_>> {
        let copy = self.signed_in_copy.as_slice();
        let original = self.fields.tbs_certificate.as_ref();
        ALGORITHMS.all.iter().map(|algorithm| OnOriginal { algorithm: *algorithm, copy, original }).collect()
    }
}

/// Returns the content of the ASN.1 sequence that fills `der`.
fn content(der: &[u8]) -> Option<Vec<u8>> {
    let (rest, sequence) = Sequence::from_der(der).ok()?;
    rest.is_empty().then(|| sequence.content.into_owned())
}

fn sequence(first: &[u8], rest: &[u8]) -> Option<Vec<u8>> {
    Sequence::new([first, rest].concat().into()).to_der_vec().ok()
}

/// An algorithm that verifies the signature of a leaf's copy on the original, and any other signature as usual.
#[derive(Debug)]
pub(super) struct OnOriginal<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    copy: &'a [u8],
    original: &'a [u8],
}

impl SignatureVerificationAlgorithm for OnOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.algorithm.verify_signature(key, if message == self.copy { self.original } else { message }, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// Returns the schemes with which the other end may sign a handshake.
#[must_use]
pub fn schemes() -> Vec<SignatureScheme> {
    ALGORITHMS.supported_schemes()
}

/// Checks that the key of `certificate` has signed the handshake of TLS 1.2.
///
/// # Errors
/// The signature is wrong.
pub fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    rustls::crypto::verify_tls12_signature(message, &Leaf::of(certificate)?.copy, signature, &ALGORITHMS)
}

/// Checks that the key of `certificate` has signed the handshake of TLS 1.3.
///
/// # Errors
/// The signature is wrong.
pub fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    rustls::crypto::verify_tls13_signature(message, &Leaf::of(certificate)?.copy, signature, &ALGORITHMS)
}
