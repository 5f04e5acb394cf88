//! Measures a burst of Metadata requests from many clients, as happens after a broker or a client application restarts.

use std::io::{self, Write};
use std::net::TcpStream;
use std::sync::Barrier;
use std::time::Instant;

use kafka_protocol::messages::MetadataRequest;
use millrace_client::{ProducerConfig, ProducerRecord};
use millrace_driver::error::BenchError;
use millrace_driver::raw::connection::{CLIENT_ID, encode};
use millrace_driver::raw::versions::METADATA;
use millrace_kit::wire;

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
    let request = encode(CLIENT_ID, &MetadataRequest::default().with_topics(None), METADATA, 0)?;
    let barrier = Barrier::new(usize::try_from(options.clients).unwrap_or(usize::MAX));
    load.begin();
    let begun = Instant::now();
    let disconnected = std::thread::scope(|scope| {
        let client = || {
            let stream = TcpStream::connect(broker.address());
            barrier.wait();
            exchange(stream?, &request)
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

/// Sends the request, and discards its response while reading it, since all responses together may not fit in memory.
fn exchange(mut stream: TcpStream, request: &[u8]) -> io::Result<()> {
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(request)?;
    wire::copy_frame(&mut stream, &mut io::sink())
}
