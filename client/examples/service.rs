//! A whole service: it takes orders over HTTP, writes them to a topic, and bills them with concurrent handlers.
//! `cargo run --example service -- 127.0.0.1:9092 127.0.0.1:8080`

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Mutex;

use actix_web::error::{ErrorBadRequest, ErrorServiceUnavailable};
use actix_web::{App, HttpServer, get, post, web};
use millrace_client::{ConsumerRecord, Failure, Producer, ProducerRecord, Properties, RunConfig};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};

type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;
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
    let record = ProducerRecord::to("orders").key(&order.id).json(&*order).map_err(ErrorBadRequest)?;
    let written = producer.deliver(record).await.map_err(ErrorServiceUnavailable)?;
    Ok(format!("offset {}\n", written.offset))
}

#[get("/bills")]
async fn list_bills(bills: Bills) -> actix_web::Result<String> {
    Ok(serde_json::to_string(&*bills.lock().map_err(|_| ErrorServiceUnavailable("a handler has panicked"))?)?)
}

/// An order can arrive twice, for example after a crash, so billing it again must change nothing.
pub(crate) async fn bill(record: ConsumerRecord, bills: Bills) -> Result<(), Failure> {
    let order: Order = record.json()?;
    bills.lock().map_err(|_| "a handler has panicked")?.insert(order.id, order.cents);
    Ok(())
}

/// Serves until `stop`, and then finishes the requests and the records that are in progress.
pub(crate) async fn serve<F: Future<Output = Result<(), Failure>>>(
    brokers: &str,
    http: TcpListener,
    stop: impl Future,
    handler: impl Fn(ConsumerRecord, Bills) -> F,
) -> Result<()> {
    let settings = Properties::default()
        .with("bootstrap.servers", brokers)
        .with("group.id", "billing")
        .with("auto.offset.reset", "earliest");
    let producer = settings.producer()?.connect().await?;
    let consumer = settings.consumer()?.connect().await?;
    consumer.subscribe(&["orders"])?;
    consumer.dead_letters(&producer, "orders.dead");

    let bills = Bills::default();
    let shared = (web::Data::new(producer.clone()), bills.clone());
    let app = move || {
        App::new().app_data(shared.0.clone()).app_data(shared.1.clone()).service(take_order).service(list_bills)
    };
    let server = HttpServer::new(app).listen(http)?.disable_signals().run();
    let control = server.handle();
    let serving = tokio::spawn(server);

    let config = RunConfig::default().order(millrace_client::Order::Key);
    let billed = consumer.run_with(config, stop, |record| handler(record, bills.clone())).await;
    control.stop(true).await;
    let closed = producer.close().await;
    billed.and(closed)?;
    Ok(serving.await??)
}

#[actix_web::main]
async fn main() -> Result<()> {
    let argument = |at, default: &str| std::env::args().nth(at).unwrap_or_else(|| default.to_owned());
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stop = async move {
        tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
    };
    serve(&argument(1, "127.0.0.1:9092"), TcpListener::bind(argument(2, "127.0.0.1:8080"))?, stop, bill).await
}
