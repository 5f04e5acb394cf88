//! Runs the TLS handshakes of the peer port, each with the keys and files that are current when it begins.
//!
//! Four times a second the broker looks for changed keys or CAs. After a change, it resets the connections whose
//! certificates it no longer trusts. That can cause elections in the partitions that used these connections. A
//! certificate's expiry ends no open connection. TLS sessions are never resumed, and there are no revocation lists.
//!
//! A new connection to the peer port has 2 s for its handshake and first frame. At most 128 connections are in that
//! state, each with a few buffers of up to 64 KiB. A further connection displaces the oldest one from the address that
//! has the most, so a flood from one address keeps no broker out. Repeated refusals are counted, not logged.
//!
//! TLS handshakes on the peer port have their own thread, since an unauthenticated client can cause any number of them.
//! After the handshake, the one thread that serves all peer sockets also does their encryption, and turns to another
//! connection every 256 KiB. So with TLS, the speed of one CPU core limits a broker's replication.

use std::io;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use millrace_cluster::keys::KeyRing;
use millrace_cluster::trust::{CertifiedName, PeerTlsMode, relays_everything};
use millrace_types::BrokerId;
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::credentials::{Credentials, Sources};
use crate::config::{Config, Keys};
use crate::error::StartError;
use crate::tls::peer_certificates::{PeerCertificates, broker_in};

/// The size of the buffer below TLS. Without it, rustls would make one system call for every 4 KiB that it reads.
const READ_BUFFER: usize = 64 << 10;

/// A connection whose handshake is complete.
pub(crate) type TlsSocket = TlsStream<BufReader<TcpStream>>;

/// The protection of this broker's peer connections. All clones share one state.
#[derive(Debug, Clone)]
pub(crate) struct PeerTls(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    mode: PeerTlsMode,
    has_login_or_acls: bool,
    keys: Keys,
    certificates: Option<Arc<PeerCertificates>>,
    name: ArcSwap<CertifiedName>,
    built: ArcSwapOption<Credentials>,
}

/// The verified certificate of the other end of a connection.
#[derive(Debug, Clone)]
pub(crate) struct PeerCertificate {
    pub(crate) name: CertifiedName,
    chain: Vec<CertificateDer<'static>>,
    /// The time of the handshake. Later checks use it too, so a connection does not end when its certificate expires.
    at: UnixTime,
    verified_by: Arc<Credentials>,
}

impl PeerTls {
    /// Creates the state of a broker that is a newcomer until [`Self::become_member`] is called.
    pub(crate) fn new(config: &Config) -> Self {
        Self(Arc::new(Shared {
            mode: config.peering.tls,
            has_login_or_acls: config.has_login_or_acls(),
            keys: config.keys.clone(),
            certificates: config.peer_certificates.clone(),
            name: ArcSwap::from_pointee(CertifiedName::Newcomer),
            built: ArcSwapOption::empty(),
        }))
    }

    /// Starts reading the key file and the operator's files again when they change.
    pub(crate) fn follow(&self) {
        self.0.keys.follow();
        self.0.certificates.iter().for_each(PeerCertificates::follow);
    }

    /// Makes later handshakes name this broker and its cluster.
    ///
    /// # Errors
    /// The operator's certificate names another broker.
    pub(crate) fn become_member(&self, id: BrokerId, cluster_id: &str) -> Result<(), StartError> {
        self.0.name.store(Arc::new(CertifiedName::of_member(id, cluster_id)));
        let own = self
            .0
            .certificates
            .as_ref()
            .and_then(|certificates| certificates.keystore().cert.first().and_then(broker_in));
        match own.filter(|name| !name.is_broker(id, cluster_id)) {
            None => Ok(()),
            Some(name) => Err(StartError::Contradiction(format!(
                "the certificate of `peer.ssl.keystore.location` names {name}, but this is broker {id} of cluster \
                 {cluster_id}: use the certificate of this broker, or set `node.id` on a new broker"
            ))),
        }
    }

    pub(crate) fn mode(&self) -> PeerTlsMode {
        self.0.mode
    }

    pub(crate) fn relays_everything(&self, has_acls: bool) -> bool {
        relays_everything(self.0.mode, self.0.has_login_or_acls || has_acls)
    }

    /// Returns the current cluster keys; `None` in the mode `off`.
    pub(crate) fn keys(&self) -> Option<Arc<KeyRing>> {
        self.0.keys.current()
    }

    fn current(&self) -> io::Result<Arc<Credentials>> {
        let ring = self.keys().ok_or_else(|| io::Error::other("TLS between brokers needs a cluster key"))?;
        let keystore = self.0.certificates.as_deref().map(PeerCertificates::keystore);
        let truststore = self.0.certificates.as_deref().and_then(PeerCertificates::truststore);
        let sources = Sources { ring, keystore, truststore, name: self.0.name.load_full() };
        if let Some(built) = self.0.built.load_full().filter(|built| built.sources == sources) {
            return Ok(built);
        }
        let built = Arc::new(Credentials::new(sources)?);
        self.0.built.store(Some(Arc::clone(&built)));
        Ok(built)
    }

    /// Runs the handshake of the dialing end. The other end may still refuse this broker, which the first read reports.
    pub(crate) async fn connect(self, stream: TcpStream) -> io::Result<(TlsSocket, PeerCertificate)> {
        let credentials = self.current()?;
        let host = stream.peer_addr()?.ip().into();
        let connector = TlsConnector::from(Arc::clone(&credentials.dialing));
        certified(connector.connect(host, BufReader::with_capacity(READ_BUFFER, stream)).await?.into(), credentials)
    }

    /// Runs the handshake of the accepting end.
    pub(crate) async fn accept(self, stream: TcpStream) -> io::Result<(TlsSocket, PeerCertificate)> {
        let credentials = self.current()?;
        let acceptor = TlsAcceptor::from(Arc::clone(&credentials.accepting));
        certified(acceptor.accept(BufReader::with_capacity(READ_BUFFER, stream)).await?.into(), credentials)
    }

    /// Verifies a certificate again if the keys or files have changed since it was last verified. Returns `None` if
    /// they have not, and else whether its CA is still trusted.
    pub(crate) fn verify_again(&self, certified: &mut PeerCertificate) -> Option<bool> {
        let Ok(current) = self.current() else { return Some(false) };
        if Arc::ptr_eq(&current, &certified.verified_by) {
            return None;
        }
        let verify = |(first, issuers)| current.verifier.verify(first, issuers, certified.at).is_ok();
        let is_trusted = certified.chain.split_first().is_some_and(verify);
        certified.verified_by = current;
        Some(is_trusted)
    }
}

fn certified(socket: TlsSocket, verified_by: Arc<Credentials>) -> io::Result<(TlsSocket, PeerCertificate)> {
    let chain = socket.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    let name = chain.first().and_then(broker_in).ok_or_else(|| io::Error::other("its certificate names no broker"))?;
    Ok((socket, PeerCertificate { name, chain, at: UnixTime::now(), verified_by }))
}
