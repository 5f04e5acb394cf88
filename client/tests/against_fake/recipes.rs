//! The short programs of the guide.

use millrace_client::admin::NewTopic;
use millrace_client::{ConsumerRecord, Failure, ProducerRecord, Properties, RunConfig};
use serde::{Deserialize, Serialize};

type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

#[derive(Serialize, Deserialize)]
struct Order {
    id: String,
    cents: u64,
}

fn settings(brokers: &str, group: &str) -> Properties {
    Properties::default()
        .with("bootstrap.servers", brokers)
        .with("group.id", group)
        .with("auto.offset.reset", "earliest")
}

async fn create_topic(brokers: &str) -> Result<()> {
    let admin = settings(brokers, "shop").admin()?.connect().await?;
    Ok(admin.create_topic(NewTopic::new("orders", 12).replication_factor(1)).await?)
}

async fn write_orders(brokers: &str, orders: &[Order]) -> Result<()> {
    let producer = settings(brokers, "shop").producer()?.connect().await?;
    let mut deliveries = Vec::new();
    for order in orders {
        let record = ProducerRecord::to("orders").key(&order.id).json(order)?;
        deliveries.push(producer.send(record).await?); // Waits only for room in the buffer.
    }
    for delivery in deliveries {
        println!("written at offset {}", delivery.await?.offset);
    }
    Ok(producer.close().await?)
}

async fn bill(record: ConsumerRecord) -> Result<(), Failure> {
    let order: Order = record.json()?; // A value that is no order gets no further attempt.
    if order.cents == 0 {
        return Err(Failure::permanent("nothing to bill"));
    }
    println!("billing {} in attempt {}", order.id, millrace_client::attempt());
    Ok(())
}

async fn work(brokers: &str, stop: impl Future) -> Result<()> {
    let settings = settings(brokers, "billing");
    let producer = settings.producer()?.connect().await?;
    let consumer = settings.consumer()?.connect().await?;
    consumer.subscribe(&["orders"])?;
    consumer.dead_letters(&producer, "orders.dead");
    Ok(consumer.run_with(RunConfig::default().attempts(5), stop, bill).await?)
}

async fn add_up(brokers: &str, stop: impl Future) -> Result<u64> {
    let consumer = settings(brokers, "totals").consumer()?.connect().await?;
    consumer.subscribe(&["orders"])?;
    let mut total = 0;
    let adding = consumer.run_batches(RunConfig::default(), stop, async |records| {
        let orders = records.iter().map(ConsumerRecord::json).collect::<Result<Vec<Order>, _>>()?;
        total += orders.iter().map(|order| order.cents).sum::<u64>();
        Ok(())
    });
    adding.await?;
    Ok(total)
}

async fn copy(brokers: &str, instance: &str, stop: impl Future) -> Result<()> {
    let settings = settings(brokers, "copier").with("transactional.id", format!("copier-{instance}"));
    let (producer, transactions) = settings.transactional_producer()?;
    let producer = producer.connect_transactional(transactions).await?;
    let consumer = settings.consumer()?.connect().await?;
    consumer.subscribe(&["orders"])?;
    let copying = consumer.run_transactions(producer, RunConfig::default(), stop, async |records| {
        Ok(records.into_iter().map(|record| ProducerRecord::from(record).topic("orders.copy")).collect())
    });
    Ok(copying.await?)
}

#[tokio::test]
async fn an_empty_order_is_not_retried() -> Result<()> {
    let record = ProducerRecord::to("orders").json(&Order { id: "a".to_owned(), cents: 0 })?;
    assert!(bill(record.into()).await.is_err_and(|failure| failure.is_permanent()));
    Ok(())
}

#[tokio::test]
async fn the_programs_work_together() -> Result<()> {
    let broker = millrace_fake::Server::start();
    let brokers = &broker.bootstrap();
    create_topic(brokers).await?;
    write_orders(brokers, &[250, 0, 50].map(|cents| Order { id: "a".to_owned(), cents })).await?;
    let has_committed = |group: &'static str| {
        let broker = &broker;
        super::until(move || broker.with(|kafka| kafka.groups.contains_key(group) && sum(kafka, group) == 3))
    };
    let (worked, total) =
        tokio::join!(work(brokers, has_committed("billing")), add_up(brokers, has_committed("totals")));
    worked?;
    assert_eq!((total?, broker.records("orders.dead")), (300, 1));
    assert!(copy(brokers, "1", async {}).await.is_ok_and(|()| broker.records("orders.copy") == 0));
    Ok(())
}

fn sum(kafka: &millrace_fake::Kafka, group: &str) -> i64 {
    kafka.groups[group].values().map(|(offset, _)| offset).sum()
}
