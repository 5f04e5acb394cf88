//! The client crate's part in `bench/client_speed.py`: `client_cost VERB BOOTSTRAP TOPIC PARTITIONS RECORDS`.

use std::sync::Arc;

use millrace_client::{ProducerRecord, Properties, RunConfig, TopicPartition};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [verb, bootstrap, topic, partitions, records] = &arguments[..] else { return Err("five arguments".into()) };
    let topic: Arc<str> = topic.as_str().into();
    let records: u64 = records.parse()?;
    let settings = Properties::default().with("bootstrap.servers", bootstrap.as_str());
    if verb == "produce" {
        let producer = settings.producer()?.connect().await?;
        for key in 0..records {
            drop(
                producer
                    .send(ProducerRecord::to(Arc::clone(&topic)).key(key.to_string()).value(&[b'x'; 100][..]))
                    .await?,
            );
        }
        return Ok(producer.close().await?);
    }
    let consumer = settings.with("auto.offset.reset", "earliest").consumer()?.connect().await?;
    consumer
        .assign(&(0..partitions.parse()?).map(|at| TopicPartition::new(Arc::clone(&topic), at)).collect::<Vec<_>>())?;
    if verb == "run" {
        let all_read = tokio::sync::Notify::new();
        let mut read = 0;
        let running = consumer.run_with(RunConfig::default(), all_read.notified(), |record| {
            read += 1;
            if read == records {
                all_read.notify_one();
            }
            async move {
                std::hint::black_box(&record);
                Ok(())
            }
        });
        return Ok(running.await?);
    }
    if verb == "receive" {
        for _ in 0..records {
            consumer.recv().await?.done();
        }
    } else {
        let mut read = 0;
        while read < records {
            read += consumer.poll(std::time::Duration::from_secs(1)).await?.len() as u64;
        }
    }
    Ok(consumer.close().await?)
}
