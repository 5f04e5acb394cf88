//! Identifies the kind of server at an address where a Kafka broker was expected.
//!
//! The first byte of the server's response identifies its protocol. A server that ignores Kafka requests is probed with
//! a TLS handshake and an HTTP request.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::error::OtherProtocol;
use crate::resolve::resolve;

/// A request to which every HTTP server responds.
const HTTP: &[u8] = b"HEAD / HTTP/1.0\r\n\r\n";

/// Returns the protocol of a response that starts with `bytes`, or `None` if it may be Kafka's.
///
/// A Kafka frame starts with its length. The first response of a broker is shorter than 16 MiB, so its first byte is 0.
pub(crate) fn protocol_of(bytes: &[u8]) -> Option<OtherProtocol> {
    match bytes.first()? {
        0 => None,
        // A TLS alert or handshake record.
        0x15 | 0x16 => Some(OtherProtocol::Tls),
        // Some servers respond to unknown requests with just an HTML page.
        b'H' | b'<' => Some(OtherProtocol::Http),
        _ => Some(OtherProtocol::Unknown),
    }
}

/// Identifies the protocol at `address` by trying TLS and then HTTP, each on its own connection. Returns `None` if
/// neither attempt identifies it within the total time `limit`.
pub(crate) async fn probe(address: &(Arc<str>, u16), limit: Duration) -> Option<OtherProtocol> {
    for request in [&client_hello()[..], HTTP] {
        let response = tokio::time::timeout(limit / 2, exchange(address, request)).await;
        if let Ok(Ok(first)) = response
            && let Some(protocol) = protocol_of(&first)
        {
            return Some(protocol);
        }
    }
    None
}

/// Whether the server at `address` responds to a TLS handshake.
pub(crate) async fn speaks_tls(address: &(Arc<str>, u16)) -> bool {
    exchange(address, &client_hello()).await.is_ok_and(|first| protocol_of(&first) == Some(OtherProtocol::Tls))
}

/// Sends a request and returns the first bytes of the response.
async fn exchange(address: &(Arc<str>, u16), request: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(&resolve(address).await?[..]).await?;
    stream.write_all(request).await?;
    let mut response = Vec::with_capacity(64);
    stream.read_buf(&mut response).await?;
    Ok(response)
}

/// Builds a minimal TLS 1.2 ClientHello. A TLS server answers with a handshake or an alert, and either reply identifies
/// the protocol.
fn client_hello() -> Vec<u8> {
    let mut body = vec![3, 3];
    body.extend([0x5a; 32]);
    // No session, four cipher suites, no compression, no extensions.
    body.extend([0, 0, 8, 0xc0, 0x2f, 0xc0, 0x30, 0x00, 0x9c, 0x00, 0x2f, 1, 0]);
    let length = body.len() as u8;
    let mut hello = vec![0x16, 3, 1, 0, length + 4, 1, 0, 0, length];
    hello.extend(body);
    hello
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_bytes_identify_the_protocol() {
        assert_eq!(protocol_of(&[0, 0, 1, 20]), None, "a Kafka frame");
        assert_eq!(protocol_of(b"HTTP/1.1 400"), Some(OtherProtocol::Http));
        assert_eq!(protocol_of(&[0x15, 3, 3, 0, 2]), Some(OtherProtocol::Tls));
        assert_eq!(protocol_of(b"SSH-2.0"), Some(OtherProtocol::Unknown));
    }

    #[test]
    fn the_length_fields_of_the_hello_are_correct() {
        let hello = client_hello();
        assert_eq!((usize::from(hello[4]), usize::from(hello[8])), (hello.len() - 5, hello.len() - 9));
    }
}
