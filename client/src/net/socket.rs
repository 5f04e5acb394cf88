//! The tasks of one connection: they connect, write the frames of the state machine, and pass responses back to it.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::driven::DynClient;
use super::{diagnose, tls};
use crate::core::ConnectionId;
use crate::error::ClientError;
use crate::recognise;
use crate::resolve::resolve;
use crate::wire::FrameReader;

/// A connection that the broker closes within this time may have the wrong security protocol.
const EARLY_CLOSE_WINDOW: Duration = Duration::from_secs(2);

/// The time for which a failed write on a TLS connection stays unreported. An alert with the reason may be waiting to
/// be read.
const ALERT_WAIT: Duration = Duration::from_millis(100);

/// The interval at which the core learns that a long frame is still arriving.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// A listener, and the way to connect to it.
pub(super) struct Endpoint {
    pub(super) address: (Arc<str>, u16),
    /// `host:port`, for error messages.
    pub(super) name: Arc<str>,
    pub(super) tls: Option<tls::Config>,
    pub(super) logs_in: bool,
}

impl Endpoint {
    /// Resolves the host name and tries each IP address until one connects.
    pub(super) async fn dial(&self) -> Result<TcpStream, ClientError> {
        let found = resolve(&self.address).await;
        let found = found.map_err(|error| self.broken(&format!("its name does not resolve: {error}")))?;
        let stream = TcpStream::connect(&found[..]).await.map_err(|error| match error.kind() {
            io::ErrorKind::ConnectionRefused => self.broken(&"connection refused: nothing listens on this port"),
            _ => self.broken(&error),
        })?;
        stream.set_nodelay(true).map_err(|error| self.broken(&error))?;
        Ok(stream)
    }

    /// Returns the retriable error for a failed connection.
    fn broken(&self, reason: &dyn std::fmt::Display) -> ClientError {
        ClientError::NoBroker { addresses: Arc::clone(&self.name), reason: Arc::from(reason.to_string()) }
    }

    fn explain(&self, error: &io::Error) -> Option<ClientError> {
        tls::explain_tls_error(self.tls.as_ref()?, &self.name, error)
    }
}

/// One connection of a client.
pub(super) struct Socket {
    pub(super) host: Weak<dyn DynClient>,
    pub(super) id: ConnectionId,
    pub(super) endpoint: Endpoint,
}

impl Socket {
    /// Connects within `timeout`, serves the connection until it ends, and reports the reason.
    pub(super) async fn run(self, timeout: Duration, queue: mpsc::Receiver<Bytes>) {
        let this = Arc::new(self);
        let endpoint = &this.endpoint;
        let reason = match (tokio::time::timeout(timeout, endpoint.dial()).await, &endpoint.tls) {
            (Err(_), _) => endpoint.broken(&"no response in time"),
            (Ok(Err(reason)), _) => reason,
            (Ok(Ok(stream)), None) => this.serve(stream.into_split(), queue).await,
            // The handshake needs no timer, since the state machine closes a connection that takes too long to set up.
            (Ok(Ok(stream)), Some(config)) => match tls::handshake(config, &endpoint.address.0, stream).await {
                Ok(stream) => this.serve(tokio::io::split(stream), queue).await,
                Err(error) => this.handshake_failed(&error).await,
            },
        };
        this.report(&reason);
    }

    async fn handshake_failed(&self, error: &io::Error) -> ClientError {
        if let Some(refusal) = self.endpoint.explain(error) {
            return refusal;
        }
        let refusal = diagnose::lacks_tls(&self.endpoint).await;
        refusal.unwrap_or_else(|| self.endpoint.broken(&format!("the TLS handshake was interrupted: {error}")))
    }

    /// Spawns the writer task, and reads until the connection ends. Returns the reason.
    async fn serve(
        self: &Arc<Self>,
        halves: (impl AsyncRead + Unpin, impl AsyncWrite + Unpin + Send + 'static),
        queue: mpsc::Receiver<Bytes>,
    ) -> ClientError {
        let (reader, writer) = halves;
        let writing = tokio::spawn(Arc::clone(self).write(writer, queue));
        let Some(frames) = self.host.upgrade().and_then(|host| host.connected(self.id, &writing)) else {
            writing.abort();
            return ClientError::Closed;
        };
        let start = Instant::now();
        let mut received = 0;
        let reason = match self.read(reader, frames, &mut received).await {
            Ok(reason) => reason,
            Err(error) => return error,
        };
        let refusal = match received {
            _ if start.elapsed() > EARLY_CLOSE_WINDOW => None,
            0 if self.endpoint.tls.is_none() => diagnose::needs_tls(&self.endpoint).await,
            // Some versions of Kafka refuse a client of TLS 1.3 without an alert.
            0 => Some(self.endpoint.broken(
                &"it closes the connection after the TLS handshake, so it may need a client certificate, or refuse ours",
            )),
            // Before a login, a listener with SASL responds to ApiVersions and to nothing else.
            1 if !self.endpoint.logs_in => diagnose::needs_login(&self.endpoint).await,
            _ => None,
        };
        refusal.unwrap_or(reason)
    }

    /// Reads frames until the connection ends, and counts them in `received`. The reason for the end is `Ok` if the
    /// broker has closed the connection without an explanation, and `Err` otherwise.
    async fn read(
        &self,
        mut reader: impl AsyncRead + Unpin,
        mut frames: FrameReader,
        received: &mut u64,
    ) -> Result<ClientError, ClientError> {
        let endpoint = &self.endpoint;
        let mut is_first = true;
        let mut told_at = Instant::now();
        loop {
            let read = match reader.read_buf(frames.buffer()).await {
                Ok(read) => read,
                // A broker may close a TLS connection without the notification that TLS defines for that.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => 0,
                // With TLS 1.3, a broker refuses a client certificate only after the client's handshake has ended.
                Err(error) => {
                    return endpoint
                        .explain(&error)
                        .filter(|_| is_first)
                        .map_or_else(|| Ok(endpoint.broken(&error)), Err);
                }
            };
            match read {
                0 if is_first => {
                    return Ok(endpoint.broken(&"it accepts the connection and closes it without a response"));
                }
                0 => return Ok(endpoint.broken(&"closed by the broker")),
                _ => {}
            }
            if std::mem::take(&mut is_first)
                && let Some(protocol) = recognise::protocol_of(frames.buffer())
            {
                return Err(ClientError::NotKafka { address: Arc::clone(&endpoint.name), protocol });
            }
            let before = *received;
            while let Some(frame) = frames.next_frame().map_err(|error| endpoint.broken(&error))? {
                *received += 1;
                self.host.upgrade().ok_or(ClientError::Closed)?.received(self.id, frame);
            }
            if *received == before && told_at.elapsed() >= PROGRESS_INTERVAL {
                told_at = Instant::now();
                self.host.upgrade().ok_or(ClientError::Closed)?.receiving(self.id);
            }
        }
    }

    /// Writes frames until the connection ends.
    async fn write(self: Arc<Self>, mut writer: impl AsyncWrite + Unpin, mut queue: mpsc::Receiver<Bytes>) {
        while let Some(frame) = queue.recv().await {
            // TLS may keep the end of a frame in its own buffer until it is flushed.
            let written = async { writer.write_all(&frame).await.and(writer.flush().await) };
            if let Err(error) = written.await {
                if self.endpoint.tls.is_some() {
                    tokio::time::sleep(ALERT_WAIT).await;
                }
                return self.report(&self.endpoint.broken(&error));
            }
            if let Some(host) = self.host.upgrade() {
                host.written(self.id, &frame);
            }
        }
    }

    fn report(&self, reason: &ClientError) {
        if let Some(host) = self.host.upgrade() {
            host.closed(self.id, reason);
        }
    }
}
