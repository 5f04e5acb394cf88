//! One phase of `neighbour`: a topic of its own, the quota, and the two producers.

use std::thread;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::AlterClientQuotasRequest;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use millrace_client::record::{BatchBuilder, RecordFields};
use millrace_driver::clock::{self, Window, now_ns};
use millrace_driver::error::BenchError;
use millrace_driver::owned::Change;
use millrace_driver::raw::{Cluster, Connection, Led, settings};
use millrace_driver::security::Settings;
use millrace_driver::stats::Latencies;
use millrace_driver::stored::Stored;
use millrace_driver::tally::Tally;
use millrace_kit::text;
use millrace_types::ErrorCode;

use super::{Beside, Figure, Neighbour};
use crate::load::{Acks, Codec};
use crate::raw::payload::{Values, seal};
use crate::raw::produce::{Head, error_code};

/// The partitions of the topic. The small producer has one for itself, and the greedy client uses the others.
const PARTITIONS: i32 = 5;
/// The unanswered requests on each greedy connection.
const IN_FLIGHT: i32 = 5;
/// The time of load before a phase without a quota is measured.
const WARM_UP: Duration = Duration::from_secs(1);

/// Runs a phase. Its topic and its quota are removed afterwards, even after an error.
pub(super) fn run(options: &Neighbour, greedy: &Settings, round: u16, beside: Beside) -> Result<Figure, BenchError> {
    // The name is also the greedy client's id. It is new in each phase, so the broker has no old rate for it.
    let name = format!("millrace-bench-neighbour-{}", clock::unix_ms());
    let mut cluster = Cluster::open(&options.bootstrap)?;
    let create = || cluster.create_plain(&name, PARTITIONS, -1, &options.topic_config);
    let _topic = Change::topic(&options.bootstrap, &name, false, create)?;
    let led = cluster.leaders(&name)?.into_iter().max_by_key(|led| led.partitions.len()).ok_or(BenchError::Worker)?;
    let settings = settings::read(&options.bootstrap, &name)?;
    let (latencies, bytes) = if beside == Beside::GreedyWithQuota {
        let _quota = Change::make(|| set_quota(&led.address, &name, Some(options.quota)), remover(&led, &name))?;
        measure(options, greedy, &name, &led, beside, options.settle)?
    } else {
        measure(options, greedy, &name, &led, beside, WARM_UP)?
    };
    let greedy_megabytes_per_second = bytes as f64 / 1e6 / options.duration.as_secs_f64();
    Ok(Figure { round, beside, latency: latencies.summary(), greedy_megabytes_per_second, settings })
}

fn remover(led: &Led, client_id: &str) -> impl FnOnce() + Send + use<> {
    let address = led.address.clone();
    let client_id = client_id.to_owned();
    move || {
        if let Err(error) = set_quota(&address, &client_id, None) {
            eprintln!("millrace-bench: cannot remove the quota of the client id {client_id}: {error}");
        }
    }
}

/// Returns the latencies of the small producer, and the acknowledged bytes of the greedy client.
fn measure(
    options: &Neighbour,
    greedy: &Settings,
    name: &str,
    led: &Led,
    beside: Beside,
    warm_up: Duration,
) -> Result<(Latencies, u64), BenchError> {
    let small = batch(100)?;
    let large = batch(options.batch_size as usize)?;
    let own = led.partitions.first().copied().unwrap_or(0);
    let others = led.partitions.get(1..).filter(|others| !others.is_empty()).unwrap_or(&led.partitions);
    let count = if beside == Beside::Nobody { 0 } else { options.connections as usize };
    let open = |partition: &i32| {
        Ok((
            Connection::open_with(&led.address, greedy)?,
            Head::of_client(name, name, &[*partition], Acks::All, &large)?,
        ))
    };
    let greedy = others.iter().cycle().take(count).map(open).collect::<Result<Vec<_>, BenchError>>()?;
    let connection = Connection::open(&led.address)?;
    let head = Head::new(name, own, Acks::All, &small)?;
    let window = Window::new(now_ns(), warm_up, options.duration);
    let large = &large;
    let tally = &Tally::new(window);
    thread::scope(|scope| {
        let threads: Vec<_> = greedy
            .into_iter()
            .map(|(connection, head)| scope.spawn(move || flood(connection, head, large, tally)))
            .collect();
        let latencies = trickle(connection, head, &small, options.rate, tally);
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| BenchError::Worker)?)?;
        let latencies = latencies?;
        let records = tally.total().0;
        Stored::from_start(&options.bootstrap, name).require(records..=records)?;
        Ok((latencies, tally.bytes()))
    })
}

/// Sends `rate` requests per second without waiting for responses. A latency counts from the moment at which its request
/// was due.
fn trickle(
    connection: Connection,
    mut head: Head,
    batch: &[u8],
    rate: u64,
    tally: &Tally,
) -> Result<Latencies, BenchError> {
    let window = tally.window;
    let Connection { mut sender, mut receiver, .. } = connection;
    let due = (0..).map(move |id: i32| (id, window.start + u64::from(id.unsigned_abs()) * 1_000_000_000 / rate));
    let due = due.take_while(move |(_, moment)| *moment < window.until);
    thread::scope(|scope| {
        let mut to_send = due.clone();
        let sending = scope.spawn(move || {
            clock::sleep_precisely();
            to_send.try_for_each(|(id, moment)| {
                clock::sleep_until(moment);
                head.send(&mut sender, id, batch)
            })
        });
        let mut latencies = Latencies::default();
        for (id, moment) in due {
            acknowledged(receiver.receive(id)?)?;
            tally.add(moment, 1, 0);
            if window.contains(moment) {
                latencies.record_ns(now_ns().saturating_sub(moment));
            }
        }
        sending.join().map_err(|_| BenchError::Worker)?.map(|()| latencies)
    })
}

/// Sends as fast as the broker answers, and ignores the waits in its responses. Only its bytes count in `tally`.
fn flood(mut connection: Connection, mut head: Head, batch: &[u8], tally: &Tally) -> Result<(), BenchError> {
    let mut sent = 0;
    let mut answered = 0;
    loop {
        while sent - answered < IN_FLIGHT && now_ns() < tally.window.until {
            head.send(&mut connection.sender, sent, batch)?;
            sent += 1;
        }
        if answered == sent {
            return Ok(());
        }
        acknowledged(connection.receiver.receive(answered)?)?;
        answered += 1;
        tally.add(now_ns(), 1, batch.len() as u64);
    }
}

fn acknowledged(response: &[u8]) -> Result<(), BenchError> {
    check("producing", error_code(response).unwrap_or(ErrorCode::CorruptMessage.code()))
}

fn check(operation: &str, code: i16) -> Result<(), BenchError> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(BenchError::Refused { operation: operation.to_owned(), code }),
    }
}

/// Returns a batch with one record of `bytes`.
fn batch(bytes: usize) -> Result<Bytes, BenchError> {
    let mut batch = BatchBuilder::with_capacity(bytes);
    let value = Values::new(1).value(bytes);
    batch.append(clock::unix_ms(), &RecordFields { value: Some(&value), ..RecordFields::default() });
    seal(batch, Codec::None)
}

/// Sets the `producer_byte_rate` of a client id, or removes it.
fn set_quota(address: &str, client_id: &str, quota: Option<u32>) -> Result<(), BenchError> {
    let entity = EntityData::default().with_entity_type(text("client-id")).with_entity_name(Some(text(client_id)));
    let change = OpData::default().with_key(text("producer_byte_rate")).with_value(quota.map_or(0.0, f64::from));
    let entry = EntryData::default().with_entity(vec![entity]).with_ops(vec![change.with_remove(quota.is_none())]);
    let response =
        Connection::open(address)?.call(&AlterClientQuotasRequest::default().with_entries(vec![entry]), 0)?;
    response.entries.iter().try_for_each(|entry| check("changing the quota", entry.error_code))
}
