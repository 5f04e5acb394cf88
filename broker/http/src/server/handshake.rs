//! The TLS handshake of an HTTPS connection.

use std::io::{self, ErrorKind};
use std::time::Duration;

use millrace_node::audit::{AuditEvent, Decision};
use millrace_server::config::ADMIN_LISTENER_NAME;
use millrace_server::tls::ServerTls;
use millrace_types::Principal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use super::Options;
use super::connection::{Connection, Stream, report};

/// The time limit for a handshake.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The first byte of every TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// The answer to a request without TLS. A closed connection would not tell the client what is wrong.
const USE_HTTPS: &str = "HTTP/1.0 400 Bad Request\r\ncontent-type: application/json\r\ncontent-length: 73\r\n\r\n\
                         {\"error\":\"HTTPS_REQUIRED\",\"message\":\"this port speaks TLS; use https://\"}";

/// Returns the stream for the requests of a new connection, or `None` if its handshake fails.
pub(super) async fn open(socket: TcpStream, connection: &Connection, options: &Options) -> Option<Box<dyn Stream>> {
    let _only_slower = socket.set_nodelay(true);
    let Some(tls) = &options.tls else { return Some(Box::new(socket)) };
    let error = match tokio::time::timeout(TIMEOUT, shake_hands(socket, connection, tls)).await.ok()? {
        Ok(stream) => return Some(stream),
        Err(error) => error,
    };
    let reason = report(&error, connection).unwrap_or_else(|| error.to_string());
    // A connection that is merely closed, as by a TCP probe, is no failed login.
    options.shared.as_ref().filter(|_| error.kind() == ErrorKind::InvalidData)?.audit.record(AuditEvent {
        principal: Principal::anonymous(),
        host: connection.ip.to_string().into(),
        listener: ADMIN_LISTENER_NAME.into(),
        client_id: String::new(),
        request: String::new(),
        decision: Decision::LoginFailed { mechanism: "TLS", user: None, reason },
    });
    None
}

async fn shake_hands(mut socket: TcpStream, connection: &Connection, tls: &ServerTls) -> io::Result<Box<dyn Stream>> {
    let mut first = [TLS_HANDSHAKE];
    socket.peek(&mut first).await?;
    if first != [TLS_HANDSHAKE] {
        socket.write_all(USE_HTTPS.as_bytes()).await?;
        socket.shutdown().await?;
        // Closing a socket with unread bytes resets the connection, and the client may then lose the answer.
        let _reset = tokio::io::copy(&mut socket.take(64 << 10), &mut tokio::io::sink()).await;
        return Err(io::Error::new(ErrorKind::InvalidData, "the client does not use TLS"));
    }
    let stream = TlsAcceptor::from(tls.current()).accept(socket).await?;
    if let Some(chain) = stream.get_ref().1.peer_certificates() {
        connection.certified.get_or_init(|| tls.principal(chain).map_err(|error| error.to_string()));
    }
    Ok(Box::new(stream))
}
