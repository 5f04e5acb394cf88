//! A blocking socket, with or without TLS, that one thread can write to while another reads.

use std::io::{self, IoSlice, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustls::ClientConnection;
use rustls::pki_types::ServerName;

/// The number of encrypted bytes that one system call reads.
const READ_BYTES: usize = 256 << 10;

/// One half of a connection.
#[derive(Debug)]
pub(super) struct Stream {
    socket: TcpStream,
    /// The state of TLS, which both halves share. Neither holds the lock while it waits for the socket.
    tls: Option<Arc<Mutex<ClientConnection>>>,
    /// Encrypted bytes on their way from or to the socket.
    encrypted: Vec<u8>,
    /// The part of `encrypted` that was read from the socket but is not decrypted yet.
    unread: std::ops::Range<usize>,
}

impl Stream {
    /// Returns the writing and the reading half of `socket`. With `tls`, it first performs the handshake with `host`.
    pub(super) fn split(
        mut socket: TcpStream,
        host: &str,
        tls: Option<&Arc<rustls::ClientConfig>>,
    ) -> io::Result<(Self, Self)> {
        let mut shared = None;
        if let Some(config) = tls {
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            let mut session = ClientConnection::new(Arc::clone(config), name).map_err(io::Error::other)?;
            session.complete_io(&mut socket)?;
            session.set_buffer_limit(None);
            shared = Some(Arc::new(Mutex::new(session)));
        }
        let half = |socket, tls| Self { socket, tls, encrypted: Vec::new(), unread: 0..0 };
        Ok((half(socket.try_clone()?, shared.clone()), half(socket, shared)))
    }
}

fn lock(tls: &Mutex<ClientConnection>) -> MutexGuard<'_, ClientConnection> {
    tls.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return self.socket.write_vectored(parts) };
        let mut session = lock(tls);
        let taken = session.writer().write_vectored(parts)?;
        self.encrypted.clear();
        while session.wants_write() {
            session.write_tls(&mut self.encrypted)?;
        }
        drop(session);
        self.socket.write_all(&self.encrypted).map(|()| taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Stream {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return self.socket.read(out) };
        self.encrypted.resize(READ_BYTES, 0);
        loop {
            match lock(tls).reader().read(out) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                outcome => return outcome,
            }
            if self.unread.is_empty() {
                self.unread = 0..self.socket.read(&mut self.encrypted)?;
            }
            let mut session = lock(tls);
            self.unread.start += session.read_tls(&mut &self.encrypted[self.unread.clone()])?;
            session.process_new_packets().map_err(io::Error::other)?;
        }
    }
}
