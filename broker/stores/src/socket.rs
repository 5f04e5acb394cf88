//! The connection to a store or to its proxy. It fails only when no byte moves, so a slow link ends no call.

use std::cell::Cell;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ureq::unversioned::transport::{Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport};
use ureq::{Error, Timeout};

use crate::http_client::Protection;
use crate::policy::confirmation;
use crate::progress;
use crate::proxy::Proxies;

/// The most bytes of a proxy's answer to CONNECT.
const MAX_HEAD: usize = 16 << 10;

thread_local! {
    /// Whether the end of this thread's request was discarded. ureq gives its caller no access to the connection.
    pub(crate) static IS_TRUNCATED: Cell<bool> = const { Cell::new(false) };
}

/// Makes the connections of one agent.
#[derive(Debug)]
pub(crate) struct Dialer {
    pub(crate) protection: Protection,
    pub(crate) proxies: Arc<Proxies>,
    pub(crate) timeout: Duration,
}

struct Socket {
    stream: TcpStream,
    buffers: LazyBuffers,
    timeout: Duration,
    /// When the request under way began, and its bytes so far.
    sent: Option<(Instant, u64)>,
    /// For a proxy without a tunnel: the scheme and the host that each request must name, and the proxy's header.
    forward: Option<(String, String)>,
    /// Whether a write has failed. The socket then discards all output, and reads only the bytes that have arrived.
    is_broken: bool,
}

impl std::fmt::Debug for Socket {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Socket")
    }
}

impl Connector for Dialer {
    type Out = Box<dyn Transport>;

    fn connect(&self, details: &ConnectionDetails<'_>, _: Option<()>) -> Result<Option<Self::Out>, Error> {
        self.protection.admit(&details.addrs)?;
        let mut stream = self.dial(&details.addrs).map_err(stalled)?;
        let uri = details.uri;
        let host = uri.host().unwrap_or_default();
        let mut forward = None;
        match self.proxies.of(uri) {
            Some(proxy) if uri.scheme_str() == Some("https") => {
                tunnel(&mut stream, &format!("{host}:{}", uri.port_u16().unwrap_or(443)), &proxy.header)?;
            }
            // Proxies commonly refuse tunnels to ports without TLS.
            Some(proxy) => forward = uri.authority().map(|own| (format!("http://{own}"), proxy.header.clone())),
            None => {}
        }
        let buffers = LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        let socket = Socket { stream, buffers, timeout: self.timeout, sent: None, forward, is_broken: false };
        self.protection.protect(details, Box::new(socket)).map(Some)
    }
}

impl Dialer {
    fn dial(&self, addresses: &[SocketAddr]) -> io::Result<TcpStream> {
        progress::expect(2 * self.timeout);
        let each = self.timeout / u32::try_from(addresses.len()).unwrap_or(1).max(1);
        let mut result = Err(ErrorKind::AddrNotAvailable.into());
        for address in addresses {
            result = result.or_else(|_| TcpStream::connect_timeout(address, each));
        }
        let stream = result?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(self.timeout))?;
        stream.set_write_timeout(Some(self.timeout))?;
        // The kernel would take megabytes at once, and their way to the store would show no progress.
        #[cfg(target_os = "linux")]
        socket2::SockRef::from(&stream).set_tcp_notsent_lowat(256 << 10)?;
        Ok(stream)
    }
}

fn stalled(error: io::Error) -> Error {
    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) {
        Error::Timeout(Timeout::Global)
    } else {
        error.into()
    }
}

fn tunnel(stream: &mut TcpStream, target: &str, header: &str) -> Result<(), Error> {
    stream
        .write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{header}\r\n").as_bytes())
        .map_err(stalled)?;
    let mut head = Vec::new();
    let mut byte = [0];
    while !head.ends_with(b"\r\n\r\n") && head.len() < MAX_HEAD {
        stream.read_exact(&mut byte).map_err(stalled)?;
        head.extend(byte);
    }
    match String::from_utf8_lossy(&head).split(' ').nth(1).and_then(|status| status.get(..3)?.parse::<u16>().ok()) {
        Some(200..300) => Ok(()),
        status => {
            Err(Error::ConnectProxyFailed(status.map_or_else(|| "no HTTP".to_owned(), |it| format!("status {it}"))))
        }
    }
}

/// Returns the beginning of a request as a proxy needs it.
fn forwarded(request: &[u8], forward: &(String, String)) -> Option<Vec<u8>> {
    let (origin, header) = forward;
    let (method, rest) = request.split_at(request.iter().position(|byte| *byte == b' ')? + 1);
    let (target, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'\n')? + 1);
    Some([method, origin.as_bytes(), target, header.as_bytes(), rest].concat())
}

impl Transport for Socket {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, _: NextTimeout) -> Result<(), Error> {
        let output = self.buffers.output().get(..amount).unwrap_or_default();
        let first = self.forward.as_ref().filter(|_| self.sent.is_none()).and_then(|to| forwarded(output, to));
        self.sent.get_or_insert_with(|| (Instant::now(), 0)).1 += amount as u64;
        let mut rest = first.as_deref().unwrap_or(output);
        while !rest.is_empty() && !self.is_broken {
            progress::expect(self.timeout);
            match self.stream.write(rest) {
                Ok(0) => return Err(io::Error::from(ErrorKind::WriteZero).into()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // A service may refuse a put before it has read the body. ureq reads no response after a failed write.
                Err(_) if self.stream.set_nonblocking(true).is_ok() && matches!(self.stream.peek(&mut [0]), Ok(1)) => {
                    self.is_broken = true;
                    IS_TRUNCATED.set(true);
                    progress::expect(self.timeout);
                }
                written => rest = &rest[written.map_err(stalled)?..],
            }
        }
        Ok(())
    }

    fn await_input(&mut self, _: NextTimeout) -> Result<bool, Error> {
        let wait =
            self.sent.take().map_or(self.timeout, |(began, bytes)| confirmation(self.timeout, bytes, began.elapsed()));
        // macOS refuses to set an option after a reset.
        if !self.is_broken {
            self.stream.set_read_timeout(Some(wait))?;
        }
        loop {
            progress::expect(wait);
            match self.stream.read(self.buffers.input_append_buf()) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => {
                    let amount = read.map_err(stalled)?;
                    self.buffers.input_appended(amount);
                    return Ok(amount > 0);
                }
            }
        }
    }

    fn is_open(&mut self) -> bool {
        let is_silent =
            |stream: &TcpStream| stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        !self.is_broken
            && self.stream.set_nonblocking(true).is_ok()
            && is_silent(&self.stream)
            && self.stream.set_nonblocking(false).is_ok()
    }
}
