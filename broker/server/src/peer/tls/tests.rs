//! Handshakes between two brokers' settings, over loopback.

use std::io;
use std::path::Path;

use millrace_cluster::trust::CertifiedName;
use millrace_types::BrokerId;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair, SanType};
use tokio::net::{TcpListener, TcpStream};

use super::advice::advice;
use super::{PeerCertificate, PeerTls};
use crate::config::{Config, Flags};

const KEYS: &str = "cluster.key.file";
const KEYSTORE: &str = "peer.ssl.keystore.location";
const TRUSTSTORE: &str = "peer.ssl.truststore.location";

/// Returns a newcomer whose keys name files with these contents.
fn load(files: &[(&str, &str)]) -> Result<PeerTls, String> {
    let folder = tempfile::tempdir().unwrap();
    let write = |(key, text): &(&str, &str)| {
        let path = folder.path().join(Path::new(key));
        std::fs::write(&path, text).unwrap();
        ("--set", (*key).to_owned(), path.display().to_string())
    };
    let config = Config::load(&Flags { config: None, values: files.iter().map(write).collect() }, std::iter::empty());
    config.map(|config| PeerTls::new(&config)).map_err(|error| error.to_string())
}

fn ring(bytes: &[&str]) -> String {
    bytes.iter().map(|byte| byte.repeat(32) + "\n").collect()
}

fn keyed(bytes: &[&str]) -> PeerTls {
    load(&[(KEYS, &ring(bytes))]).unwrap()
}

/// Returns the certificates that the dialing and the accepting end have seen, or the advice of the end that refuses.
fn meet(dialing: &PeerTls, accepting: &PeerTls) -> Result<(PeerCertificate, PeerCertificate), &'static str> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (dialed, accepted) = runtime.block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        tokio::join!(dialing.clone().connect(stream), accepting.clone().accept(listener.accept().await.unwrap().0))
    });
    let why = |error: io::Error| advice(&error).unwrap();
    Ok((dialed.map_err(why)?.1, accepted.map_err(why)?.1))
}

struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn keystore(&self, uri: &str, change: impl FnOnce(&mut CertificateParams)) -> String {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        params.subject_alt_names = vec![SanType::URI(uri.try_into().unwrap())];
        change(&mut params);
        params.signed_by(&key, &self.0).unwrap().pem() + &key.serialize_pem()
    }

    fn broker(&self, change: impl FnOnce(&mut CertificateParams)) -> PeerTls {
        let keystore = self.keystore("urn:millrace:broker:1", change);
        load(&[(KEYS, &ring(&["01"])), (KEYSTORE, &keystore), (TRUSTSTORE, &self.0.pem())]).unwrap()
    }
}

#[test]
fn brokers_one_round_of_a_rotation_apart_accept_each_other() {
    let rounds = [keyed(&["01"]), keyed(&["01", "02"]), keyed(&["02", "01"]), keyed(&["02"])];
    for (at, one) in rounds.iter().enumerate() {
        for (other_at, other) in rounds.iter().enumerate() {
            let refusal = meet(one, other).err();
            assert_eq!(refusal.is_none(), at.abs_diff(other_at) <= 1, "rounds {at} and {other_at}");
            assert!(refusal.is_none_or(|why| why.contains("not from a trusted CA")), "{refusal:?}");
        }
    }
    let (mut seen, _) = meet(&rounds[0], &rounds[0]).unwrap();
    assert_eq!(rounds.each_ref().map(|tls| tls.verify_again(&mut seen)), [None, Some(true), Some(true), Some(false)]);
}

#[test]
fn a_derived_certificate_names_the_broker_once_it_is_a_member() {
    let one = keyed(&["01"]);
    let other = keyed(&["01"]);
    assert_eq!(meet(&one, &other).unwrap().1.name, CertifiedName::Newcomer);
    one.become_member(BrokerId(7), "für").unwrap();
    assert_eq!(meet(&one, &other).unwrap().1.name, CertifiedName::of_member(BrokerId(7), "für"));
}

#[test]
fn a_cluster_changes_to_its_own_ca_in_two_rounds() {
    let ca = Ca::new();
    let halfway = load(&[(KEYS, &ring(&["01"])), (KEYSTORE, &ca.keystore("urn:millrace:broker", |_| ()))]).unwrap();
    let rounds = [keyed(&["01"]), halfway, ca.broker(|_| ())];
    for (at, one) in rounds.iter().enumerate() {
        for (other_at, other) in rounds.iter().enumerate() {
            assert_eq!(meet(one, other).is_ok(), at.abs_diff(other_at) <= 1, "rounds {at} and {other_at}");
        }
    }
}

#[test]
fn an_ineligible_certificate_of_the_own_ca_is_refused_by_both_ends_with_the_reason() {
    let ca = Ca::new();
    let good = ca.broker(|_| ());
    for (bad, reason) in [
        (ca.broker(|params| params.not_after = rcgen::date_time_ymd(2002, 1, 1)), "has expired"),
        (ca.broker(|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]), "not a broker's"),
    ] {
        for refusal in [meet(&good, &bad).unwrap_err(), meet(&bad, &good).unwrap_err()] {
            assert!(refusal.contains(reason), "{refusal}");
        }
    }
    let error = good.become_member(BrokerId(2), "c").unwrap_err().to_string();
    assert!(error.contains("names urn:millrace:broker:1, but this is broker 2"), "{error}");
    let error = load(&[(KEYS, &ring(&["01"])), (KEYSTORE, &ca.keystore("spiffe://a/client", |_| ()))]).unwrap_err();
    assert!(error.contains("names no broker"), "{error}");
}
