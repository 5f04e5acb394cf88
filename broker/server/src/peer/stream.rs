//! A connection to another broker, with or without TLS, and the reading and writing of single frames on it.

use std::io;
use std::os::fd::AsFd;

use bytes::Bytes;
use millrace_cluster::trust::CertifiedName;
use millrace_types::BrokerId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use super::tls::{PeerCertificate, PeerTls, TlsSocket};

/// A connection to another broker. Any thread can use it while the runtime that has opened its socket runs.
#[derive(Debug)]
pub(crate) enum PeerStream {
    /// The other end has proved nothing.
    Plain(TcpStream),
    /// The other end has shown a trusted certificate.
    Tls(Box<(TlsSocket, PeerCertificate)>),
}

trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

impl PeerStream {
    /// Runs the TLS handshake on a connection that this broker has opened, if `peer.tls` asks for that.
    pub(crate) async fn dialed(tls: PeerTls, stream: TcpStream) -> io::Result<Self> {
        if tls.mode().sends_secured() {
            return Ok(Self::Tls(Box::new(tls.connect(stream).await?)));
        }
        Ok(Self::Plain(stream))
    }

    /// Returns the name in the other end's certificate; `None` without TLS.
    pub(crate) fn name(&self) -> Option<&CertifiedName> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(secured) => Some(&secured.1.name),
        }
    }

    /// Whether the other end may act as this broker of this cluster. Without TLS it may act as any.
    pub(crate) fn may_be(&self, broker: BrokerId, cluster_id: &str) -> bool {
        self.name().is_none_or(|name| name.is_broker(broker, cluster_id))
    }

    /// Registers the socket with the runtime of the calling thread instead of the one that has opened it.
    pub(super) fn move_here(&mut self) -> io::Result<()> {
        let socket = match self {
            Self::Plain(stream) => stream,
            Self::Tls(secured) => secured.0.get_mut().0.get_mut(),
        };
        *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }

    fn duplex(&mut self) -> &mut dyn Duplex {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(secured) => &mut secured.0,
        }
    }

    /// Writes all of `bytes` to the socket.
    pub(crate) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.duplex().write_all(bytes).await?;
        self.duplex().flush().await
    }

    /// Reads the length prefix of a frame.
    pub(crate) async fn prefix(&mut self) -> io::Result<[u8; 4]> {
        let mut prefix = [0; 4];
        self.duplex().read_exact(&mut prefix).await?;
        Ok(prefix)
    }

    /// Reads exactly `length` bytes. Memory is allocated only as they arrive.
    pub(crate) async fn body(&mut self, length: usize) -> io::Result<Bytes> {
        let mut body = Vec::new();
        if self.duplex().take(length as u64).read_to_end(&mut body).await? < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(body.into())
    }

    /// Reads one frame of at most `max` bytes, and returns it without its length prefix.
    pub(crate) async fn frame(&mut self, max: usize) -> io::Result<Bytes> {
        let length = u32::from_be_bytes(self.prefix().await?);
        let fitting = usize::try_from(length).ok().filter(|length| *length <= max);
        let too_long = || io::Error::new(io::ErrorKind::InvalidData, format!("a frame of {length} bytes"));
        self.body(fitting.ok_or_else(too_long)?).await
    }
}
