//! Measures a burst of Metadata requests from many clients, as happens after a broker or a client application restarts.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Barrier;
use std::time::Instant;

use kafka_protocol::messages::MetadataRequest;
use millrace_client::{ProducerConfig, ProducerRecord};
use millrace_driver::child::failed;
use millrace_driver::error::BenchError;
use millrace_driver::raw::connection::encode;
use millrace_driver::raw::versions::METADATA;

use super::broker::{Broker, LIMIT, Setup};
use super::table::Figure;
use super::{Growth, fill, wide_topics};
use crate::failover::Load;

/// Records per second of the background producer that runs during the measurement.
const RATE: u64 = 200;

/// Creates `size` partitions. Then every client requests the metadata of all topics once.
pub(super) fn request_all(options: &Growth, size: u32) -> Result<Vec<Figure>, BenchError> {
    let broker = Broker::start(options, Setup::default())?;
    let mut cluster = broker.await_ready()?;
    fill::topic(&mut cluster, "written", 1, &[])?;
    wide_topics(size).try_for_each(|(name, partitions)| fill::topic(&mut cluster, &name, partitions, &[]))?;
    let record = ProducerRecord::to("written").partition(0).value("x");
    let load = Load::start(ProducerConfig::new(&broker.address()), record, RATE)?;
    let request = encode(&MetadataRequest::default().with_topics(None), METADATA)?;
    let barrier = Barrier::new(usize::try_from(options.clients).unwrap_or(usize::MAX));
    load.begin();
    let begun = Instant::now();
    let disconnected = std::thread::scope(|scope| {
        let client = || {
            let stream = connect(&broker.address());
            barrier.wait();
            exchange(&mut stream?, &request)
        };
        let clients: Vec<_> = (0..options.clients).map(|_| scope.spawn(client)).collect();
        clients.into_iter().map(|client| client.join().is_ok_and(|answered| answered.is_ok())).filter(|ok| !ok).count()
    });
    let took = begun.elapsed();
    let longest = load.longest();
    load.finish_stored(&broker.address(), "written")?;
    Ok(vec![
        Figure::time("longest time without an acknowledgement", longest),
        Figure::time("until all have a response", took),
        Figure::number("disconnected clients", disconnected),
    ])
}

fn connect(address: &str) -> Result<TcpStream, BenchError> {
    let stream = TcpStream::connect(address).map_err(failed(1, "connect to"))?;
    stream.set_read_timeout(Some(LIMIT)).map_err(failed(1, "set up a connection to"))?;
    Ok(stream)
}

/// Sends the request, and reads and discards its response.
fn exchange(stream: &mut TcpStream, request: &[u8]) -> Result<(), BenchError> {
    stream.write_all(request).map_err(failed(1, "ask"))?;
    let mut length = [0; 4];
    stream.read_exact(&mut length).map_err(failed(1, "read from"))?;
    let length = u64::from(u32::from_be_bytes(length));
    let read = io::copy(&mut stream.take(length), &mut io::sink()).map_err(failed(1, "read from"))?;
    if read == length { Ok(()) } else { Err(failed(1, "read all from")(io::ErrorKind::UnexpectedEof.into())) }
}
