//! Walks the ways in which a client fails, waits or falls behind without an error for its caller. Each has to reach the
//! log and a series.

use std::future::pending;
use std::sync::{Arc, Mutex};

use futures_util::future::LocalBoxFuture;
use metrics_exporter_prometheus::PrometheusBuilder;
use millrace_client::admin::NewTopic;
use millrace_client::{ErrorCode, RunConfig};

use super::*;

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Log {
    fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }
}

/// Brings a client into trouble, and never ends.
type Story = fn(Arc<Server>) -> LocalBoxFuture<'static, ()>;

fn producer(broker: &Server) -> Producer {
    Producer::connect_lazy(ProducerConfig::new(&broker.bootstrap())).unwrap()
}

/// A member that subscribes to `topic`, after a record was written to `t`.
async fn member(broker: &Server, topic: &str) -> Consumer {
    send(&producer(broker), ["first".to_owned()]).await;
    let config = ConsumerConfig { group_id: Some("g".to_owned()), ..from_the_start(broker) };
    let consumer = Consumer::connect(ConsumerConfig { max_partition_fetch_bytes: 1000, ..config }).await.unwrap();
    consumer.subscribe(&[topic]).unwrap();
    consumer
}

async fn write_unseen(broker: Arc<Server>, fault: fn(&mut millrace_fake::Kafka)) {
    let producer = producer(&broker);
    send(&producer, ["first".to_owned()]).await;
    broker.with(fault);
    drop(producer.send(ProducerRecord::to("t")).await);
    pending().await
}

async fn read(broker: Arc<Server>, topic: &str, fault: fn(&mut millrace_fake::Kafka)) {
    let consumer = member(&broker, topic).await;
    broker.with(fault);
    panic!("{:?}", consumer.run(|_| async { Ok(()) }).await);
}

fn delete_for_good(kafka: &mut millrace_fake::Kafka) {
    kafka.auto_partitions = None;
    // The broker reports a topic without partitions as unknown.
    kafka.set_ends("t", &[]);
    kafka.set_ends("misspelt", &[]);
}

async fn wait_for_topic(broker: Arc<Server>) {
    broker.with(delete_for_good);
    panic!("{:?}", producer(&broker).send(ProducerRecord::to("t")).await);
}

async fn find_no_broker(_: Arc<Server>) {
    // The socket keeps the port, and does not listen.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let consumer = Consumer::connect_lazy(ConsumerConfig::new(&socket.local_addr().unwrap().to_string())).unwrap();
    consumer.assign(&partitions()).unwrap();
    panic!("{:?}", consumer.recv().await);
}

async fn fail(broker: Arc<Server>) {
    let consumer = member(&broker, "t").await;
    consumer.on_failure(|_, _| async { Ok(()) });
    let config = RunConfig::default().attempts(2);
    let running = consumer.run_with(config, pending::<()>(), |_| async {
        tracing::warn!("of the handler");
        Err("away".into())
    });
    panic!("{:?}", running.await);
}

/// Hangs in the first record, while 500 further ones come each second.
async fn hang(broker: Arc<Server>) {
    let running = member(&broker, "t").await.run(|_| pending());
    let producer = producer(&broker);
    let writing = async {
        loop {
            send(&producer, (0..500).map(|number| number.to_string())).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! { end = running => panic!("{end:?}"), () = writing => {} }
}

/// Fails each record, and then waits in the hook for good.
async fn hang_in_hook(broker: Arc<Server>, has_batches: bool) {
    let consumer = member(&broker, "t").await;
    consumer.on_failure(|_, _| pending());
    let config = RunConfig::default().attempts(1).timeout(Duration::from_secs(2));
    if has_batches {
        panic!("{:?}", consumer.run_batches(config, pending::<()>(), async |_| Err("away".into())).await);
    }
    panic!("{:?}", consumer.run_with(config, pending::<()>(), |_| async { Err("away".into()) }).await);
}

async fn block(broker: Arc<Server>, has_batches: bool) {
    let consumer = member(&broker, "t").await;
    let config = RunConfig::default().timeout(Duration::from_secs(2));
    let work = async || {
        std::thread::sleep(Duration::from_secs(1));
        Ok(())
    };
    if has_batches {
        panic!("{:?}", consumer.run_batches(config, pending::<()>(), async |_| work().await).await);
    }
    panic!("{:?}", consumer.run_with(config, pending::<()>(), |_| work()).await);
}

async fn ignore_outcomes(broker: Arc<Server>) {
    let admin = Admin::connect(ClientConfig::new(&broker.bootstrap())).await.unwrap();
    admin.create_topic(NewTopic::new("t", 1)).await.unwrap();
    admin.create_topics(&[NewTopic::new("t", 1)], false).await.unwrap();
    pending().await
}

/// Each story, a part of its warning, and a series with the least value that it must reach.
const STORIES: [(Story, &str, &str, f64); 18] = [
    (
        |it| write_unseen(it, |kafka| kafka.produce_error = ErrorCode::MessageTooLarge.code()).boxed_local(),
        "records are not delivered",
        "failed_records_total",
        1.0,
    ),
    (
        |it| write_unseen(it, |kafka| kafka.produce_error = ErrorCode::NotEnoughReplicas.code()).boxed_local(),
        "NotEnoughReplicas",
        "held_up",
        1.0,
    ),
    (|it| write_unseen(it, |kafka| kafka.holds_produce = true).boxed_local(), "no response", "held_up", 1.0),
    (|it| wait_for_topic(it).boxed_local(), "\"t\" does not exist", "held_up", 1.0),
    (|it| find_no_broker(it).boxed_local(), "no broker can be reached", "held_up", 1.0),
    (|it| read(it, "misspelt", delete_for_good).boxed_local(), "\"misspelt\" does not exist", "held_up", 1.0),
    (|it| read(it, "t", |kafka| kafka.is_silent = true).boxed_local(), "held up", "held_up", 1.0),
    (
        |it| read(it, "t", |kafka| kafka.offset_error = ErrorCode::UnstableOffsetCommit.code()).boxed_local(),
        "UnstableOffsetCommit",
        "held_up",
        1.0,
    ),
    (|it| fail(it).boxed_local(), "offset=0 attempt=2}: against_fake::trouble: of the", "failed_handlers_total", 2.0),
    (|it| fail(it).boxed_local(), "the hook has taken a record", "skipped_records_total", 1.0),
    (|it| hang(it).boxed_local(), "a handler is still running", "slow_handlers_total", 1.0),
    (|it| hang_in_hook(it, false).boxed_local(), "the hook of a failed record", "slow_handlers_total", 1.0),
    (|it| hang_in_hook(it, true).boxed_local(), "the hook of a failed record", "slow_handlers_total", 1.0),
    (|it| block(it, false).boxed_local(), "has blocked its thread", "slow_handlers_total", 1.0),
    (|it| block(it, true).boxed_local(), "has blocked its thread", "slow_handlers_total", 1.0),
    (|it| hang(it).boxed_local(), "falls behind", "lag_records", 5000.0),
    (|it| ignore_outcomes(it).boxed_local(), "TopicAlreadyExists", "failed_changes_total", 1.0),
    (|it| read(it, "t", |_| ()).boxed_local(), "", "assigned_partitions", 2.0),
];

/// The runtime has one thread, so the recorder and the subscriber of this thread get everything.
#[tokio::main(flavor = "current_thread")]
async fn tell(story: Story, warning: &str, series: &str, least: f64) {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish();
    let _logging = tracing::subscriber::set_default(subscriber);
    let has_warned = || log.text().lines().any(|line| line.contains(" WARN ") && line.contains(warning));
    let is_seen = || (warning.is_empty() || has_warned()) && statistics::sum(&recorder, series) >= least;
    let seen = tokio::time::timeout(Duration::from_secs(60), async {
        while !is_seen() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    tokio::select! {
        () = story(Server::start()) => unreachable!("a story never ends"),
        seen = seen => assert!(seen.is_ok(), "no {warning:?} or no {series}:\n{}", log.text()),
    }
    assert!(!warning.is_empty() || !has_warned(), "nothing is wrong:\n{}", log.text());
    statistics::assert_documented(&recorder);
}

#[test]
fn no_trouble_is_silent() {
    std::thread::scope(|scope| {
        for (story, warning, series, least) in STORIES {
            scope.spawn(move || tell(story, warning, series, least));
        }
    });
}
