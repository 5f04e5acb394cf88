//! A whole service: it takes orders over HTTP, writes them to a topic, and bills them with concurrent handlers.
//! `cargo run --example service -- 127.0.0.1:9092 127.0.0.1:8080`

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Mutex;

use actix_web::error::ErrorServiceUnavailable;
use actix_web::{App, HttpServer, get, post, web};
use futures_util::TryStreamExt;
use millrace_client::{Consumer, Producer, ProducerRecord, Properties, Received};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
/// The cents of each order that is billed. A real service would use its database.
type Bills = web::Data<Mutex<BTreeMap<String, u64>>>;

#[derive(Serialize, Deserialize)]
struct Order {
    id: String,
    cents: u64,
}

/// Responds once the order is durable.
#[post("/orders")]
async fn take_order(order: web::Json<Order>, producer: web::Data<Producer>) -> actix_web::Result<String> {
    let record = ProducerRecord::to("orders").key(order.id.clone()).value(serde_json::to_vec(&*order)?);
    let delivery = producer.send(record).await.map_err(ErrorServiceUnavailable)?;
    Ok(format!("offset {}\n", delivery.await.map_err(ErrorServiceUnavailable)?.offset))
}

#[get("/bills")]
async fn list_bills(bills: Bills) -> actix_web::Result<String> {
    Ok(serde_json::to_string(&*bills.lock().map_err(|_| ErrorServiceUnavailable("a handler has panicked"))?)?)
}

/// An order can arrive twice, for example after a crash, so billing it again must change nothing.
async fn bill(record: Received, bills: &Bills) -> Result<()> {
    match serde_json::from_slice::<Order>(record.value.as_deref().unwrap_or_default()) {
        Ok(order) => _ = bills.lock().map_err(|_| "a handler has panicked")?.insert(order.id, order.cents),
        Err(error) => eprintln!("skipping {}-{} at offset {}: {error}", record.topic, record.partition, record.offset),
    }
    record.done();
    Ok(())
}

/// Runs up to 16 handlers at a time, until the consumer is closed or a handler fails.
async fn bill_all(consumer: &Consumer, bills: &Bills) -> Result<()> {
    consumer.records().err_into().try_for_each_concurrent(16, |record| bill(record, bills)).await
}

/// Serves until `stop`, and then finishes the requests and the records that are in progress.
pub(crate) async fn serve(
    brokers: &str,
    http: TcpListener,
    stop: impl Future<Output = ()> + Send + 'static,
) -> Result<()> {
    let settings = Properties::default()
        .with("bootstrap.servers", brokers)
        .with("group.id", "billing")
        .with("auto.offset.reset", "earliest");
    let (producer, consumer) = (settings.producer()?.connect().await?, settings.consumer()?.connect().await?);
    consumer.subscribe(&["orders"])?;

    let bills = Bills::default();
    let shared = (web::Data::new(producer.clone()), bills.clone());
    let app = move || {
        App::new().app_data(shared.0.clone()).app_data(shared.1.clone()).service(take_order).service(list_bills)
    };
    let server = HttpServer::new(app).listen(http)?.shutdown_signal(stop).run();

    let serving = async {
        server.await?;
        producer.close().await?;
        // This waits for the running handlers, commits, and leaves the group. The stream of records then ends.
        Ok(consumer.clone().close().await?)
    };
    let outcome = tokio::try_join!(serving, bill_all(&consumer, &bills));
    // After a failure, the records that are done are still committed.
    let closed = consumer.close().await;
    outcome.and_then(|_| Ok(closed?))
}

#[actix_web::main]
async fn main() -> Result<()> {
    let argument = |at, default: &str| std::env::args().nth(at).unwrap_or_else(|| default.to_owned());
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let stop = async move {
        tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
    };
    serve(&argument(1, "127.0.0.1:9092"), TcpListener::bind(argument(2, "127.0.0.1:8080"))?, stop).await
}
