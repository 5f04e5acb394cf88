//! A caller of a test broker's peer port, which shows any certificate and sends any frames.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use millrace_cluster::keys::KeyRing;
use rcgen::{CertificateParams, DistinguishedName, DnType, Issuer, KeyPair, PKCS_ED25519, SanType};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConnection, DigitallySignedStruct, Error, SignatureScheme, StreamOwned};

use super::DEADLINE;
use super::pki::{Ca, Identity, parameters};

/// Returns the parameters of a certificate that has `uri` as its alternative name.
pub fn naming(uri: &str) -> CertificateParams {
    let mut named = parameters("broker", &[]);
    named.subject_alt_names = vec![SanType::URI(uri.try_into().expect("ASCII"))];
    named
}

/// Issues a certificate with the CA of a cluster key, as `docs/peer_protocol.md` specifies it.
pub fn derived(key: &str, parameters: &CertificateParams) -> Identity {
    let ring = KeyRing::parse(key).expect("a valid key");
    let prefix = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    let pkcs8 = [prefix.as_slice(), ring.issuing_seed().expose()].concat();
    let signer = KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8.as_slice().into(), &PKCS_ED25519).expect("a key");
    let mut authority = CertificateParams::default();
    authority.distinguished_name = DistinguishedName::new();
    authority.distinguished_name.push(DnType::CommonName, "Millrace cluster key");
    let key = KeyPair::generate().expect("a key");
    Identity { certificate: parameters.signed_by(&key, &Issuer::new(authority, signer)).expect("signed"), key }
}

/// How the caller connects.
#[derive(Clone, Copy)]
pub enum Way<'a> {
    Plain,
    TlsWithoutCertificate,
    Tls(&'a Identity),
}

/// Sends `bytes`, and returns the first frame of the answer without its length prefix. Returns `None` if the broker
/// closes the connection without an answer.
pub fn ask(address: &str, way: Way<'_>, bytes: &[u8]) -> Option<Vec<u8>> {
    let stream = TcpStream::connect(address).expect("it listens");
    stream.set_read_timeout(Some(DEADLINE)).expect("set");
    let identity = match way {
        Way::Plain => return exchange(stream, bytes),
        Way::TlsWithoutCertificate => None,
        Way::Tls(identity) => Some(identity),
    };
    let mut config = Arc::unwrap_or_clone(Ca::new("unused").client_config(identity));
    config.dangerous().set_certificate_verifier(Arc::new(AnyServer));
    let connection = ClientConnection::new(Arc::new(config), "localhost".try_into().expect("a name"));
    exchange(StreamOwned::new(connection.expect("a client"), stream), bytes)
}

fn exchange(mut stream: impl Read + Write, bytes: &[u8]) -> Option<Vec<u8>> {
    stream.write_all(bytes).ok()?;
    super::wire::read_frame(&mut stream).ok().map(Vec::from)
}

/// Accepts any server, so that only the broker's checks can end a handshake.
#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519, SignatureScheme::ECDSA_NISTP256_SHA256, SignatureScheme::ECDSA_NISTP384_SHA384]
    }
}
