//! A blocking connection to a broker, which sends and receives frames.

use std::io::{self, IoSlice, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::Request;
use millrace_kit::wire;

use super::login::log_in;
use super::stream::Stream;
use crate::error::BenchError;
use crate::security::{self, Settings};

/// The client id of the tool's requests.
pub const CLIENT_ID: &str = "millrace-bench";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without a response after which a connection fails.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a response.
const RESPONSE_BYTES_MAX: usize = 128 << 20;

/// The writing half of a connection.
#[derive(Debug)]
pub struct Sender {
    address: String,
    stream: Stream,
}

/// The reading half of a connection, with a reusable buffer.
#[derive(Debug)]
pub struct Receiver {
    address: String,
    stream: Stream,
    buffer: Vec<u8>,
}

/// A connection to one broker.
#[derive(Debug)]
pub struct Connection {
    /// Writes requests.
    pub sender: Sender,
    /// Reads responses.
    pub receiver: Receiver,
    correlation: i32,
}

impl Connection {
    /// Connects to `address`, a host and port.
    pub fn open(address: &str) -> Result<Self, BenchError> {
        Self::open_with(address, &security::settings())
    }

    /// Connects to `address` with other settings than those of `--client-config`.
    pub fn open_with(address: &str, security: &Settings) -> Result<Self, BenchError> {
        let io = |operation| move |source| failure(address, operation, source);
        let mut last = io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
        for socket in address.to_socket_addrs().map_err(io("resolve"))? {
            let stream = match TcpStream::connect_timeout(&socket, CONNECT_TIMEOUT) {
                Ok(stream) => stream,
                Err(error) => {
                    last = error;
                    continue;
                }
            };
            stream.set_nodelay(true).map_err(io("set up"))?;
            stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).map_err(io("set up"))?;
            stream.set_write_timeout(Some(RESPONSE_TIMEOUT)).map_err(io("set up"))?;
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
            let (mut writer, mut stream) = Stream::split(stream, host, security.tls.as_ref()).map_err(io("set up"))?;
            if let Some(credentials) = &security.credentials {
                log_in(address, credentials, &mut writer, &mut stream).map_err(io("log in"))?;
            }
            return Ok(Self {
                sender: Sender { address: address.to_owned(), stream: writer },
                receiver: Receiver { address: address.to_owned(), stream, buffer: Vec::new() },
                correlation: 0,
            });
        }
        Err(io("connect")(last))
    }

    /// The broker's address.
    pub fn address(&self) -> &str {
        &self.sender.address
    }

    /// Sends a request and waits for its response.
    pub fn call<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, BenchError> {
        let response = Bytes::copy_from_slice(self.exchange(request, version)?);
        wire::decode::<R>(response, version)
            .map_err(|error| protocol(self.address(), format!("invalid response: {error}")))
    }

    /// Like [`Connection::call`], but returns the bytes after the response's correlation id, without a copy.
    pub fn exchange<R: Request>(&mut self, request: &R, version: i16) -> Result<&[u8], BenchError> {
        self.correlation = self.correlation.wrapping_add(1);
        self.sender.send(&encode(CLIENT_ID, request, version, self.correlation)?, &[])?;
        self.receiver.receive(self.correlation)
    }
}

impl Sender {
    /// Writes one frame, which consists of `head` followed by `tail`.
    pub fn send(&mut self, head: &[u8], tail: &[u8]) -> Result<(), BenchError> {
        write_both(&mut self.stream, head, tail).map_err(|source| failure(&self.address, "send", source))
    }
}

/// Writes all of `head` and then all of `tail`, with a single system call if possible.
fn write_both(out: &mut impl Write, mut head: &[u8], mut tail: &[u8]) -> io::Result<()> {
    while !head.is_empty() {
        let written = out.write_vectored(&[IoSlice::new(head), IoSlice::new(tail)])?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        let of_head = written.min(head.len());
        head = head.split_at(of_head).1;
        tail = tail.split_at(written - of_head).1;
    }
    out.write_all(tail)
}

impl Receiver {
    /// Reads the next response, checks that its correlation id is `correlation`, and returns the bytes after that id.
    pub fn receive(&mut self, correlation: i32) -> Result<&[u8], BenchError> {
        let Self { address, stream, buffer } = self;
        let io = |source| failure(address, "receive", source);
        let mut head = [0; 8];
        stream.read_exact(&mut head).map_err(io)?;
        if head.starts_with(b"HTTP/") {
            return Err(protocol(
                address,
                "this is an HTTP port; give the address of a Kafka listener, such as port 9092",
            ));
        }
        let [l0, l1, l2, l3, c0, c1, c2, c3] = head;
        let length =
            usize::try_from(i32::from_be_bytes([l0, l1, l2, l3])).ok().and_then(|length| length.checked_sub(4));
        let length = length.filter(|length| *length <= RESPONSE_BYTES_MAX);
        let length = length.ok_or_else(|| protocol(address, "a response has an impossible length"))?;
        let found = i32::from_be_bytes([c0, c1, c2, c3]);
        if found != correlation {
            return Err(protocol(
                address,
                format!("a response has the correlation id {found} instead of {correlation}"),
            ));
        }
        if buffer.len() < length {
            buffer.resize(length, 0);
        }
        let body = buffer.get_mut(..length).unwrap_or_default();
        stream.read_exact(body).map_err(io)?;
        Ok(body)
    }

    /// Returns the error for a malformed response to the request `what`.
    pub fn malformed(&self, what: &str) -> BenchError {
        protocol(&self.address, format!("a malformed response to {what}"))
    }
}

/// Returns the error of a socket. The system's own words for a timeout or an early end do not name the cause.
fn failure(address: &str, operation: &'static str, source: io::Error) -> BenchError {
    let source = match source.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::other("the broker closed the connection"),
        io::ErrorKind::WouldBlock => {
            let text = format!("the broker has not responded for {} s", RESPONSE_TIMEOUT.as_secs());
            io::Error::new(io::ErrorKind::TimedOut, text)
        }
        _ => source,
    };
    BenchError::Io { address: address.to_owned(), operation, source }
}

/// Returns an error about a response of a broker.
pub fn protocol(address: &str, message: impl Into<String>) -> BenchError {
    BenchError::Protocol { address: address.to_owned(), message: message.into() }
}

/// Encodes a request as a frame with its length.
pub fn encode<R: Request>(
    client_id: &str,
    request: &R,
    version: i16,
    correlation: i32,
) -> Result<BytesMut, BenchError> {
    let frame = wire::encode(client_id, request, version, correlation);
    frame.map_err(|error| BenchError::Options(format!("cannot encode a request: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A writer that accepts at most three bytes per call, to force short writes.
    struct Slow(Vec<u8>);

    impl Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let count = bytes.len().min(3);
            self.0.extend(bytes.iter().take(count));
            Ok(count)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_timeout_names_its_cause() {
        let error = failure("a:1", "receive", io::ErrorKind::WouldBlock.into());
        assert_eq!(error.to_string(), "a:1: receive: the broker has not responded for 60 s");
    }

    #[test]
    fn short_writes_lose_nothing() {
        let mut slow = Slow(Vec::new());
        write_both(&mut slow, b"head of it", b"and the tail").unwrap();
        assert_eq!(slow.0, b"head of itand the tail");
        write_both(&mut slow, b"", b"!").unwrap();
        assert_eq!(slow.0.last(), Some(&b'!'));
    }
}
