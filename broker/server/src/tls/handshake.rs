//! The TLS handshake of a client connection.
//!
//! The arbiter only moves bytes. rustls processes them on a worker thread, since one RSA signature takes a millisecond
//! or more, and all connections of the arbiter would wait for it (security S24).
//!
//! The workers use at most half of the processors, so a storm of handshakes delays only other handshakes. The broker
//! passes rustls one TLS record at a time. So rustls has buffered nothing when the handshake ends, and the broker's own
//! record layer can take over the keys and all later bytes.
//!
//! After a failed handshake, the broker sends the alert and reads on for up to a second. Closing with unread bytes
//! would reset the connection, and hide the alert.
//!
//! An *unauthenticated client* is a connection that has not finished its TLS handshake and its login (S24). Each limit
//! on such clients closes one connection when it is exceeded:
//!
//! - `connection.authentication.timeout.ms`: this unauthenticated client.
//! - 128 KiB in a handshake; `sasl.server.max.receive.size` in a request: this unauthenticated client.
//! - `max.unauthenticated.connections`, half of all connection slots, or 3/4 of the free ones: the unauthenticated
//!   client that has made no progress for the longest time; it is chosen from the address with the most such clients,
//!   if that has more than four.
//! - `max.unauthenticated.connections.per.ip`, or half of `max.connections.per.ip`: the same, among those of the
//!   address.
//! - 64 MiB of buffers for all unauthenticated clients: the unauthenticated client with the largest buffers.
//!
//! An unauthenticated client's buffer grows only as bytes arrive, and does not count towards
//! `queued.max.request.bytes`. The broker reads such a client's next request only after it has sent the previous
//! response. So if a client sends a large request right behind its login, the login is complete when that request is
//! read, and the larger size limit of authenticated clients applies.

use std::io::{self, ErrorKind};
use std::net::Shutdown;
use std::sync::Arc;
use std::time::Duration;

use bytes::BufMut;
use millrace_types::Principal;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};
use rustls::{AlertDescription, Error, ProtocolVersion, ServerConfig};
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use super::{Failure, ServerTls};
use crate::net::records::{ALERT, FATAL, HANDSHAKE, HEADER_LEN, MAX_CONTENT, Records, record_length};
use crate::net::unauthenticated_clients::UnauthenticatedGuard;
use crate::workers::Workers;

/// The most bytes that a client may send during its handshake. rustls limits a chain of certificates to 64 KiB.
const MAX_RECEIVED: usize = 128 * 1024;

/// The bytes of one read.
const READ_BYTES: usize = 4 * 1024;

/// How long a failed connection stays open for the client to read the alert.
const LINGER: Duration = Duration::from_secs(1);

/// The result of a successful handshake.
#[derive(Debug)]
pub(crate) struct TlsSession {
    pub(crate) records: Records,
    pub(crate) principal: Principal,
    /// The bytes that arrived after the last record of the handshake.
    pub(crate) received: Vec<u8>,
}

/// The state of a handshake, without I/O.
pub(crate) struct Handshake {
    connection: UnbufferedServerConnection,
    /// The received bytes that rustls has not discarded yet.
    pub(crate) incoming: Vec<u8>,
    /// The number of bytes at the front of `incoming` that rustls has seen.
    fed: usize,
    /// The bytes to send.
    pub(crate) outgoing: Vec<u8>,
}

impl Handshake {
    pub(crate) fn new(config: Arc<ServerConfig>) -> Result<Self, Error> {
        let connection = UnbufferedServerConnection::new(config)?;
        Ok(Self { connection, incoming: Vec::new(), fed: 0, outgoing: Vec::new() })
    }

    pub(crate) fn is_complete(&self) -> bool {
        !self.connection.is_handshaking()
    }

    /// Returns the end of the next record in `incoming`, if all of that record has arrived.
    fn next_end(&self) -> Option<usize> {
        Some(self.fed + record_length(self.incoming.get(self.fed..)?)?).filter(|end| *end <= self.incoming.len())
    }

    /// Whether the header of the next record announces more clear text than TLS allows. rustls would wait for all of
    /// it, and then accept it or send decode_error.
    fn is_oversized(&self) -> bool {
        let length = self.incoming.get(self.fed..).and_then(record_length);
        self.is_in_clear() && length.is_some_and(|length| length > HEADER_LEN + MAX_CONTENT)
    }

    /// Whether the broker's records are not encrypted yet. TLS 1.2 encrypts only the last record of its handshake.
    fn is_in_clear(&self) -> bool {
        !self.is_complete() && self.connection.protocol_version() != Some(ProtocolVersion::TLSv1_3)
    }

    fn alert_in_clear(&mut self, alert: AlertDescription) {
        self.outgoing.extend([ALERT, 3, 3, 0, 2, FATAL, alert.into()]);
    }

    /// Processes the complete records in `incoming`. After an error, `outgoing` ends with the alert.
    ///
    /// rustls gets one record at a time, so that it sees none after the handshake. Those belong to [`Records`].
    pub(crate) fn advance(&mut self) -> Result<(), Error> {
        while let Some(end) = self.next_end().filter(|_| !self.is_complete() && !self.is_oversized()) {
            self.fed = end;
            let mut result = Ok(true);
            while result == Ok(true) {
                result = self.poll();
            }
            if let Err(error) = result {
                if error == Error::NoCertificatesPresented && self.is_in_clear() {
                    // rustls would send certificate_required, which TLS 1.2 does not have (RFC 5246 section 7.4.6).
                    self.alert_in_clear(AlertDescription::HandshakeFailure);
                } else {
                    while self.connection.wants_write() && self.poll() == Ok(true) {}
                }
                return Err(error);
            }
        }
        if self.is_oversized() {
            self.alert_in_clear(AlertDescription::RecordOverflow);
            return Err(Error::PeerSentOversizedRecord);
        }
        Ok(())
    }

    /// Lets rustls take one step. Returns whether it can take another one without a further record.
    fn poll(&mut self) -> Result<bool, Error> {
        let UnbufferedStatus { discard, state } = self.connection.process_tls_records(&mut self.incoming[..self.fed]);
        let goes_on = match state? {
            ConnectionState::EncodeTlsData(mut data) => {
                // An attempt without room returns the size of the record.
                let start = self.outgoing.len();
                if let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut []) {
                    self.outgoing.resize(start + size.required_size, 0);
                    data.encode(&mut self.outgoing[start..]).map_err(|error| Error::General(error.to_string()))?;
                }
                true
            }
            ConnectionState::TransmitTlsData(data) => {
                data.done();
                true
            }
            ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_) => false,
            _ => return Err(Error::HandshakeNotComplete),
        };
        let discard = discard.min(self.fed);
        self.incoming.drain(..discard);
        self.fed -= discard;
        Ok(goes_on)
    }

    /// Turns a complete handshake into the record layer and the client's identity.
    pub(crate) fn finish(self, tls: &ServerTls) -> Result<TlsSession, Failure> {
        let principal = tls.principal(self.connection.peer_certificates().unwrap_or_default()).map_err(Error::from)?;
        let received = self.incoming[self.fed..].to_vec();
        Ok(TlsSession { records: Records::new(self.connection)?, principal, received })
    }
}

/// Runs the handshake of a new connection. Returns `None` if the client leaves without a byte, as health checks do.
pub(crate) async fn accept(
    stream: &TcpStream,
    tls: &ServerTls,
    workers: &Workers,
    unauthenticated_client: &mut UnauthenticatedGuard,
) -> Result<Option<TlsSession>, Failure> {
    let mut handshake = Box::new(Handshake::new(tls.current())?);
    let mut received = 0;
    while !handshake.is_complete() {
        while handshake.next_end().is_none() && !handshake.is_oversized() {
            match read(stream, &mut handshake.incoming).await {
                Ok(count @ 1..) => received += count,
                _ if received == 0 => return Ok(None),
                _ => return Err(Failure::closed()),
            }
            // A client without TLS gets no alert, since it would read that as a length of 352 MB (security S20).
            if received == handshake.incoming.len()
                && !matches!(handshake.incoming[..], [HANDSHAKE] | [HANDSHAKE, 3, ..])
            {
                return Err(Failure::not_tls());
            }
            if received > MAX_RECEIVED {
                return Err(Failure::new("invalid", "the handshake is too long"));
            }
            // rustls may keep a message twice: parsed, and for the hash of the handshake.
            unauthenticated_client.holds(handshake.incoming.capacity() + 2 * received);
        }
        let (reply, replied) = oneshot::channel();
        let owner = unauthenticated_client.owner();
        let _job = workers.run(&owner, move || (handshake.advance(), handshake), move |done| drop(reply.send(done)));
        let result;
        (result, handshake) = replied.await.map_err(|_| Failure::closed())?;
        unauthenticated_client.progress();
        let sent = write_all(stream, &std::mem::take(&mut handshake.outgoing)).await;
        result?;
        sent.map_err(|_| Failure::closed())?;
    }
    handshake.finish(tls).map(Some)
}

/// Ends the connection of a failed handshake so that the client can still read the alert.
///
/// A TLS 1.3 client sends its first request before it learns that its certificate is refused. Closing a socket with
/// unread bytes resets the connection, and the client would then report the reset instead of the alert (security S4).
pub(crate) async fn linger(stream: &TcpStream) {
    let discard = async {
        SockRef::from(stream).shutdown(Shutdown::Write)?;
        let mut buffer = Vec::new();
        let mut discarded = 0;
        while discarded < MAX_RECEIVED && read(stream, &mut buffer).await? > 0 {
            discarded += buffer.len();
            buffer.clear();
        }
        io::Result::Ok(())
    };
    let _ended = tokio::time::timeout(LINGER, discard).await;
}

/// Appends the next bytes of `stream` to `buffer`, which grows only when bytes have arrived.
async fn read(stream: &TcpStream, buffer: &mut Vec<u8>) -> io::Result<usize> {
    loop {
        stream.readable().await?;
        buffer.reserve(READ_BYTES);
        match stream.try_read_buf(&mut buffer.limit(READ_BYTES)) {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            result => return result,
        }
    }
}

async fn write_all(stream: &TcpStream, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        stream.writable().await?;
        match stream.try_write(bytes) {
            Ok(count) => bytes = &bytes[count..],
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
