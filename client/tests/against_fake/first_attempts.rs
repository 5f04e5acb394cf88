//! The forms in which people first write a call, and those of earlier releases. Each has to compile.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use millrace_client::{ConsumerRecord, Failure, RunConfig, ShareRecord, TransactionalProducer};

use super::*;

fn generic(topic: impl Into<Arc<str>>, key: impl Into<Bytes>) -> ProducerRecord {
    ProducerRecord::to(topic).key(key)
}

#[test]
fn a_record_takes_owned_and_borrowed_fields() {
    let topic = "t".to_owned();
    let key = "k".to_owned();
    let bytes = b"k".to_vec();
    let text = key.as_str();
    let consumed = ConsumerRecord::from(ProducerRecord::to("t").key("k"));
    let forms = [
        ProducerRecord::to(&topic).key(&key),
        ProducerRecord::to(topic.as_str()).key(&text),
        ProducerRecord::to(topic.clone()).key(&bytes),
        ProducerRecord::to(&consumed.topic).key(consumed.key_text()),
        ProducerRecord::to("t").key(b"k"),
        ProducerRecord::to("t").key(&b"k"[..]),
        generic(topic.as_str(), key.clone()),
        ProducerRecord { timestamp: None, ..consumed.into() },
    ];
    assert!(forms.iter().all(|record| *record == ProducerRecord::to("t").key("k")), "{forms:?}");
}

#[test]
fn the_last_header_of_a_name_counts() {
    let name = "trace".to_owned();
    let job = ShareRecord::from(ProducerRecord::to("t").header(&name, "1").header("trace", &name));
    assert_eq!((job.header(&name), job.header_text("trace")), (Some(&b"trace"[..]), Some("trace")));
    assert_eq!(job.header("other"), None);
}

#[test]
fn a_malformed_value_is_a_permanent_failure() {
    let record = ConsumerRecord::from(ProducerRecord::to("t").value("{"));
    let failure = Failure::from(record.json::<u32>().unwrap_err());
    assert!(failure.is_permanent() && failure.downcast_ref::<ClientError>().is_some(), "{failure}");
    assert_eq!(ConsumerRecord::from(ProducerRecord::to("t")).json(), Ok(None::<u32>));
}

#[tokio::test]
async fn a_subscription_takes_any_list_of_names() {
    static TOPICS: LazyLock<Vec<&str>> = LazyLock::new(|| vec!["t"]);
    let broker = Server::start();
    let consumer = Consumer::connect_lazy(ConsumerConfig { group_id: Some("g".into()), ..from_the_start(&broker) });
    let consumer = consumer.unwrap();
    let topics = vec!["t".to_owned()];
    let slice: &[&str] = &["t"];
    let outcomes = [
        consumer.subscribe(&[]),
        consumer.subscribe(&topics),
        consumer.subscribe(&topics[..]),
        consumer.subscribe(&[&topics[0]]),
        consumer.subscribe(&[&topics[0], "u"]),
        consumer.subscribe(&["u", &topics[0]]),
        consumer.subscribe(&topics.iter().map(AsRef::as_ref).collect::<Vec<_>>()),
        consumer.subscribe(slice),
        consumer.subscribe(&slice),
        consumer.subscribe(&TOPICS),
    ];
    assert!(outcomes.iter().all(Result::is_ok));
}

#[expect(dead_code, reason = "it only has to compile")]
fn each_run_can_be_spawned(consumer: &Consumer, producer: TransactionalProducer) {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    let stop = std::future::pending::<()>;
    tokio::spawn(consumer.clone().run(async |record| {
        COUNT.fetch_add(record.value_text().len(), Ordering::Relaxed);
        Ok(())
    }));
    let mut count = 0;
    tokio::spawn(consumer.clone().run_batches(RunConfig::default(), stop(), async move |records| {
        count += records.len();
        tokio::task::yield_now().await;
        println!("{count}");
        Ok(())
    }));
    tokio::spawn(consumer.clone().run_batches(RunConfig::default(), stop(), |records: Vec<_>| async move {
        drop(records);
        Ok(())
    }));
    let consumer = consumer.clone();
    tokio::spawn(async move {
        let topic = "copy".to_owned();
        let copying = consumer.run_transactions(producer, RunConfig::default(), stop(), async move |records| {
            Ok(records.iter().map(|record| ProducerRecord::from(record).topic(&topic)).collect())
        });
        copying.await
    });
}

#[tokio::test]
async fn extreme_times_are_accepted() {
    let broker = Server::start();
    broker.with(|kafka| kafka.set_ends("t", &[0]));
    let admin = Admin::connect(ClientConfig::new(&broker.bootstrap())).await.unwrap();
    assert_eq!(within(admin.wait_for_topic("t", Duration::MAX)).await.unwrap().partitions.len(), 1);
    let config =
        ProducerConfig { delivery_timeout: Duration::from_secs(5), ..ProducerConfig::new(&broker.bootstrap()) };
    assert!(Producer::connect(config).await.is_ok());
}

#[test]
fn a_producer_that_outlives_its_runtime_fails_at_once() {
    let broker = Server::start();
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let producer = runtime().block_on(Producer::connect(ProducerConfig::new(&broker.bootstrap()))).unwrap();
    let error = runtime().block_on(within(producer.deliver(ProducerRecord::to("t")))).unwrap_err();
    assert!(error.to_string().contains("runtime"), "{error}");
}
