//! Derives CAs and a certificate from the cluster keys.
//!
//! Each key is the seed of an Ed25519 CA, so all brokers with the key compute the same CA. Each broker signs its own
//! certificate with it. Nothing of this is stored.

use millrace_cluster::keys::KeyRing;
use millrace_cluster::trust::CertifiedName;
use millrace_types::Secret;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, IsCa, Issuer, KeyPair, PKCS_ED25519, SanType,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, UnixTime};

/// The common name of every derived CA.
const AUTHORITY: &str = "Millrace cluster key";

/// The bytes in front of the seed in the PKCS#8 form of an Ed25519 key (RFC 8410).
const PKCS8_PREFIX: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// Returns the time at which derived certificates are verified, the start of the year 2001. It is fixed so that a
/// wrong clock cannot split a cluster.
pub(super) const fn verification_time() -> UnixTime {
    UnixTime::since_unix_epoch(std::time::Duration::from_secs(978_307_200))
}

/// Returns the certificates of the CAs of all keys.
pub(super) fn authorities(ring: &KeyRing) -> Result<Vec<CertificateDer<'static>>, Error> {
    ring.trusted_seeds().map(|seed| Ok(authority().self_signed(&key_of(seed)?)?.into())).collect()
}

/// Creates a new private key, and a certificate for it from the CA of the first cluster key.
pub(super) fn issue(
    ring: &KeyRing,
    name: &CertifiedName,
) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), Error> {
    let mut certificate = named("Millrace broker");
    certificate.subject_alt_names = vec![SanType::URI(name.to_string().try_into()?)];
    let key = KeyPair::generate_for(&PKCS_ED25519)?;
    let signed = certificate.signed_by(&key, &Issuer::new(authority(), key_of(ring.issuing_seed())?))?;
    Ok((signed.into(), PrivatePkcs8KeyDer::from(key.serialize_der()).into()))
}

fn authority() -> CertificateParams {
    let mut authority = named(AUTHORITY);
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority
}

fn named(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = rcgen::date_time_ymd(2000, 1, 1);
    params.not_after = rcgen::date_time_ymd(9999, 1, 1);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

fn key_of(seed: &Secret<[u8; 32]>) -> Result<KeyPair, Error> {
    let pkcs8 = Secret::new([PKCS8_PREFIX.as_slice(), seed.expose()].concat());
    KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8.expose().as_slice().into(), &PKCS_ED25519)
}
