//! The CA that signs the certificates of brokers and clients. Keys are ECDSA P-256, which every Kafka client accepts.

use std::path::Path;

use millrace_server::clock::Clock;
use millrace_types::Secret;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use time::{Date, Duration, OffsetDateTime};

use super::files;
use super::hosts::Hosts;
use crate::error::CliError;

/// The file with the certificate and the key of the CA. With both in one file, a crash cannot separate them.
pub(super) const FILE: &str = "authority.pem";

/// How long the CA is valid. Every client must be given its successor, so this is long.
const LIFETIME: Duration = Duration::days(20 * 365);

/// A certificate is valid from this long before it was issued, for machines whose clocks are behind.
const BACKDATING: Duration = Duration::days(1);

const END_OF_CERTIFICATE: &str = "-----END CERTIFICATE-----";

/// The holder of a certificate.
#[derive(Debug)]
pub(super) enum CertificateUsage<'a> {
    /// A broker with these names. It cannot use the certificate to log in as a client.
    Broker(&'a Hosts),
    /// A client with this name.
    Client(&'a str),
}

/// The CA.
pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
}

impl Authority {
    /// Reads the CA in `root`. Creates it if there is none, unless it `has_issued` certificates before.
    pub(super) fn open(root: &Path, has_issued: bool) -> Result<Self, CliError> {
        let path = root.join(FILE);
        let text = files::keep_or_create(&path, || {
            if has_issued {
                let reason = "it is missing, and clients would not trust a new CA: put it back, or use a new directory";
                return Err(files::failed("read", &path, &reason));
            }
            create().map_err(|error| files::failed("create", &path, &error))
        })?;
        let unreadable = |error: &dyn std::fmt::Display| files::failed("read", &path, error);
        let parts = text.expose().split_once(END_OF_CERTIFICATE);
        let (certificate, key) = parts.ok_or_else(|| unreadable(&"it has no certificate"))?;
        let certificate = format!("{certificate}{END_OF_CERTIFICATE}\n");
        let issuer = KeyPair::from_pem(key).and_then(|key| Issuer::from_ca_cert_pem(&certificate, key));
        Ok(Self { issuer: issuer.map_err(|error| unreadable(&error))?, certificate })
    }

    /// Returns the CA's certificate as PEM.
    pub(super) fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Returns a new key with its certificate as PEM, and the last day of that certificate.
    pub(super) fn issue(&self, purpose: &CertificateUsage<'_>, days: u16) -> Result<(Secret, Date), CliError> {
        let (name, hosts, usage) = match purpose {
            CertificateUsage::Broker(hosts) => (hosts.first(), hosts.all(), ExtendedKeyUsagePurpose::ServerAuth),
            CertificateUsage::Client(name) => (*name, &[][..], ExtendedKeyUsagePurpose::ClientAuth),
        };
        let signed = || {
            let mut params = params(name, hosts, Duration::days(days.into()))?;
            params.is_ca = IsCa::ExplicitNoCa;
            params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
            params.extended_key_usages = vec![usage];
            params.use_authority_key_identifier_extension = true;
            let key = KeyPair::generate()?;
            let pem = params.signed_by(&key, &self.issuer)?.pem() + &key.serialize_pem();
            Ok((pem.into(), params.not_after.date()))
        };
        signed().map_err(|error: rcgen::Error| CliError::new(format!("cannot issue a certificate for {name}: {error}")))
    }
}

fn create() -> Result<Secret, rcgen::Error> {
    // The name is unique, since a client that trusts two clusters picks the CA by its name.
    let name = format!("Millrace CA {:016x}", millrace_server::random::seed());
    let mut params = params(&name, &[], LIFETIME)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate()?;
    Ok((params.self_signed(&key)?.pem() + &key.serialize_pem()).into())
}

fn params(name: &str, hosts: &[String], lifetime: Duration) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = OffsetDateTime::UNIX_EPOCH + Duration::milliseconds(Clock::start().now().wall);
    params.not_before = now - BACKDATING;
    params.not_after = now + lifetime;
    Ok(params)
}
