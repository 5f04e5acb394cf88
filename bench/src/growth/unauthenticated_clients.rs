//! Measures the memory use and the warnings caused by connections that never send a complete request.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use millrace_driver::child::failed;
use millrace_driver::clock::pause;
use millrace_driver::error::BenchError;

use super::broker::{Broker, Setup};
use super::table::Figure;
use super::{Growth, fill};

/// How long the broker waits before it retries `accept` after running out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// File descriptor limits that are too low to accept all clients.
///
/// If each connection needs two descriptors, the broker can fail to open either the first or the second one. Testing
/// with an even and an odd limit covers both cases.
const DESCRIPTORS: [u32; 2] = [256, 257];
/// Number of client connections, enough to exceed both descriptor limits.
const CONNECTIONS: usize = 300;

/// The length prefix of an incomplete request, in bytes. Each connection sends only half that many.
const REQUEST: usize = 1 << 20;
/// How long to let the broker read the incomplete requests before its memory is measured.
const READ_BY: Duration = Duration::from_millis(500);

/// Counts the warnings logged for two causes: connections to the inter-broker port that do not come from a broker, and
/// clients that the broker cannot accept for lack of file descriptors.
pub(super) fn warnings(options: &Growth, size: u32) -> Result<Vec<Figure>, BenchError> {
    let mut without_descriptor = 0;
    for descriptors in DESCRIPTORS {
        without_descriptor = without_descriptor.max(crowded(options, size, descriptors)?);
    }
    Ok(vec![
        Figure::number("warnings for connections from no broker", foreign(options, size)?),
        Figure::number("warnings for clients without a descriptor", without_descriptor),
    ])
}

fn foreign(options: &Growth, size: u32) -> Result<usize, BenchError> {
    let broker = Broker::start(options, Setup::default())?;
    let before = broker.warnings()?;
    for _ in 0..size {
        let mut stream = TcpStream::connect(broker.peer_address()).map_err(failed(1, "connect to"))?;
        // An invalid frame of eight bytes. The broker closes the connection after reading it.
        stream.write_all(&[0, 0, 0, 8, 255, 255, 255, 255, 255, 255, 255, 255]).map_err(failed(1, "write to"))?;
        let _closed = stream.read(&mut [0; 64]);
    }
    Ok(broker.warnings()? - before)
}

/// Connects more clients than a broker limited to `descriptors` file descriptors can accept. Returns the number of
/// warnings that the broker logs while it retries `accept` about `size` times.
fn crowded(options: &Growth, size: u32, descriptors: u32) -> Result<usize, BenchError> {
    let broker = Broker::start(options, Setup { settings: &[], descriptors: Some(descriptors) })?;
    let before = broker.warnings()?;
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(TcpStream::connect(broker.address()).map_err(failed(1, "connect to"))?);
    }
    pause(ACCEPT_PAUSE * size);
    Ok(broker.warnings()? - before)
}

/// Measures the broker's memory use when `size` connections each send an incomplete request. There are two cases: half
/// of a 1 MiB request, and the first 100 bytes of a 100 MB request.
pub(super) fn frames(options: &Growth, size: u32) -> Result<Vec<Figure>, BenchError> {
    let half = started(REQUEST, REQUEST / 2);
    let first_bytes = started(100_000_000, 100);
    Ok(vec![
        Figure::mebibytes("memory for half of a request of 1 MiB each", memory(options, size, &half)?),
        Figure::mebibytes("memory for 100 bytes of a request of 100 MB each", memory(options, size, &first_bytes)?),
    ])
}

/// Returns the first `bytes` bytes of a Produce request whose length prefix is `length`.
fn started(length: usize, bytes: usize) -> Vec<u8> {
    let mut frame = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes().to_vec();
    // API key 0 (Produce), version 7, correlation id 1, no client id.
    frame.extend([0, 0, 0, 7, 0, 0, 0, 1, 255, 255]);
    frame.resize(bytes + 4, 0);
    frame
}

/// Opens `connections` connections to a new broker and sends `bytes` on each. Returns the increase in the broker's
/// anonymous memory, in MiB.
fn memory(options: &Growth, connections: u32, bytes: &[u8]) -> Result<f64, BenchError> {
    let broker = Broker::start(options, Setup::default())?;
    fill::topic(&mut broker.await_ready()?, "written", 1, &[])?;
    let before = broker.usage()?.anonymous_mib;
    let mut open = Vec::new();
    for _ in 0..connections {
        let mut stream = TcpStream::connect(broker.address()).map_err(failed(1, "connect to"))?;
        stream.set_write_timeout(Some(READ_BY)).map_err(failed(1, "set up a connection to"))?;
        // The write may fail: a broker may stop reading or close the connection.
        let _sent = stream.write_all(bytes);
        open.push(stream);
    }
    pause(READ_BY);
    Ok((broker.usage()?.anonymous_mib - before).max(0.0))
}
