//! Puts a distance between brokers on one machine: forwards TCP and UDP, and delays each direction.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use millrace_driver::error::BenchError;
use millrace_driver::parse::{key_value, millis};

/// The most bytes of one read.
const PIECE: usize = 256 << 10;
/// The most pieces that are on their way in one direction of a connection.
const PIECES: usize = 512;

/// Options of `relay`.
#[derive(Debug, Args)]
pub(crate) struct Relay {
    /// Milliseconds that a round trip takes longer.
    #[arg(long, value_parser = millis)]
    round_trip: Duration,
    /// An address to listen on, and the one to forward to, as in `127.0.0.1:9401=127.0.0.1:9301`.
    #[arg(value_name = "FROM=TO", required = true, value_parser = route)]
    routes: Vec<(SocketAddr, SocketAddr)>,
}

fn route(text: &str) -> Result<(SocketAddr, SocketAddr), String> {
    let (from, to) = key_value(text)?;
    let address = |text: String| text.parse().map_err(|_| format!("{text} is no IP address with a port"));
    Ok((address(from)?, address(to)?))
}

/// Forwards until the process is ended.
pub(crate) fn run(relay: &Relay) -> Result<(), BenchError> {
    for &(from, to) in &relay.routes {
        let failed = |source| BenchError::Io { address: from.to_string(), operation: "listen on", source };
        start(from, to, relay.round_trip / 2).map_err(failed)?;
    }
    loop {
        thread::park();
    }
}

/// Returns the address on which it listens.
fn start(from: SocketAddr, to: SocketAddr, delay: Duration) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind(from)?;
    let address = listener.local_addr()?;
    let socket = UdpSocket::bind(address)?;
    let sender = socket.try_clone()?;
    // A connection to a broker that is down is closed, and a datagram lost.
    thread::spawn(move || listener.incoming().flatten().for_each(|near| drop(connect(near, to, delay))));
    let line = line(move |bytes| sender.send_to(bytes, to).map(drop).or(Ok(())));
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok((count, _)) = socket.recv_from(&mut buffer) {
            drop(line.try_send((Instant::now() + delay, buffer[..count].to_vec())));
        }
    });
    Ok(address)
}

fn connect(near: TcpStream, to: SocketAddr, delay: Duration) -> io::Result<()> {
    let far = TcpStream::connect(to)?;
    for (mut from, mut to) in [(near.try_clone()?, far.try_clone()?), (far, near)] {
        to.set_nodelay(true)?;
        // An empty piece is the end of the connection.
        let line = line(move |bytes| if bytes.is_empty() { to.shutdown(Shutdown::Both) } else { to.write_all(bytes) });
        thread::spawn(move || {
            let mut buffer = vec![0; PIECE];
            loop {
                let count = from.read(&mut buffer).unwrap_or(0);
                if line.send((Instant::now() + delay, buffer[..count].to_vec())).is_err() || count == 0 {
                    return;
                }
            }
        });
    }
    Ok(())
}

/// Starts a thread that passes each piece to `deliver` when it is due.
fn line(mut deliver: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static) -> SyncSender<(Instant, Vec<u8>)> {
    let (line, pieces) = sync_channel::<(Instant, Vec<u8>)>(PIECES);
    thread::spawn(move || {
        pieces.into_iter().try_for_each(|(due, bytes)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            deliver(&bytes)
        })
    });
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_and_the_end_of_a_connection_arrive_late_and_whole() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let delay = Duration::from_millis(20);
        // The port that TCP has found free may be taken for UDP.
        let start = |_| start("127.0.0.1:0".parse().unwrap(), server.local_addr().unwrap(), delay).ok();
        let mut near = TcpStream::connect((0..10).find_map(start).unwrap()).unwrap();
        let sent = Vec::from_iter((0..3 * PIECE).map(|at| at as u8));
        let began = Instant::now();
        let mut got = Vec::new();
        near.write_all(&sent).unwrap();
        drop(near);
        server.accept().unwrap().0.read_to_end(&mut got).unwrap();
        assert!(got == sent && began.elapsed() >= delay);
    }
}
