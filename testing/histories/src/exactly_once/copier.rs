//! The application of `exactly-once`: a process that copies one topic to another in transactions until it is killed.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use millrace_client::{ClientError, Consumer, ConsumerConfig, ConsumerRecord, Isolation, OffsetReset};
use millrace_client::{ProducerConfig, ProducerRecord, TransactionConfig, TransactionalProducer};
use millrace_driver::error::BenchError;
use millrace_driver::parse::seconds;
use millrace_driver::security::{self, secure};
use millrace_driver::stage::Protocol;

use super::ledger::DOOMED;

/// One in this many transactions is aborted on purpose.
const ABORT_EVERY: u64 = 20;

/// The arguments of a copier process.
#[derive(Debug, Clone, Args)]
pub struct Copier {
    pub(super) bootstrap: String,
    pub(super) input: String,
    pub(super) output: String,
    /// The number of the copier. A new process with the same number fences the old one.
    pub(super) number: u32,
    #[arg(value_enum)]
    pub(super) protocol: Protocol,
    #[arg(value_parser = seconds)]
    pub(super) timeout: Duration,
    /// A compacted topic that gets every record too.
    pub(super) table: Option<String>,
    #[arg(long)]
    pub(super) client_config: Option<PathBuf>,
}

impl Copier {
    /// The command line that starts this copier, without the program.
    pub(super) fn arguments(&self) -> Vec<String> {
        let protocol = self.protocol.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
        let number = self.number.to_string();
        let timeout = self.timeout.as_secs_f64().to_string();
        let always = ["copier", &self.bootstrap, &self.input, &self.output, &number, &protocol, &timeout];
        let file = self.client_config.iter().map(|file| format!("--client-config={}", file.display()));
        always.into_iter().chain(self.table.as_deref()).map(str::to_owned).chain(file).collect()
    }
}

/// Copies records until an error ends the process.
pub fn run_copier(options: &Copier) -> Result<(), BenchError> {
    // The parent holds the other end of standard input. This ends the copier even if the parent is killed.
    std::thread::spawn(|| {
        let _ignored = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(0);
    });
    security::select(options.client_config.as_deref(), &options.bootstrap)?;
    if let Err(error) = millrace_driver::stage::runtime(1)?.block_on(copy(options)) {
        // This is expected of a copier that was replaced, and is no fault of the run.
        eprintln!("copier {} ends: {error}", options.number);
    }
    Ok(())
}

impl Copier {
    /// Returns the copier's transactional id.
    pub(super) fn name(&self) -> String {
        format!("{}-copier-{}", self.input, self.number)
    }
}

async fn copy(options: &Copier) -> Result<(), ClientError> {
    let name = options.name();
    let mut transactions = TransactionConfig::new(&name);
    transactions.timeout = options.timeout;
    transactions.force_v1 = options.number % 2 == 1;
    let mut producer = secure(ProducerConfig::new(&options.bootstrap)).connect_lazy_transactional(transactions)?;
    producer.init().await?;
    let mut config = ConsumerConfig::new(&options.bootstrap);
    config.group_id = Some(format!("{}-copiers", options.input));
    config.auto_commit = false;
    config.offset_reset = OffsetReset::Earliest;
    config.isolation = Isolation::ReadCommitted;
    config.session_timeout = Duration::from_secs(10);
    config.heartbeat_interval = Duration::from_millis(500);
    config.max_poll_records = 5_000;
    // A static member gets its partitions back without waiting for the session of its killed predecessor. In the
    // consumer protocol, that predecessor would block the instance id instead.
    config.group_instance_id = (options.protocol == Protocol::Classic).then_some(name);
    let consumer = secure(config).connect_lazy_with(options.protocol.into())?;
    consumer.subscribe(&[&options.input])?;
    let mut count = 0;
    loop {
        let records = consumer.poll(Duration::from_secs(1)).await?;
        if records.is_empty() {
            continue;
        }
        count += 1;
        let is_doomed = count % ABORT_EVERY == 0;
        match write(&mut producer, &consumer, &records, options, is_doomed).await {
            Ok(()) if !is_doomed => {}
            Err(error) if !error.is_abortable() => return Err(error),
            _ => {
                producer.abort().await?;
                consumer.rewind();
            }
        }
    }
}

/// Writes copies of `records` and the consumer's offsets in one transaction, and commits it unless it `is_doomed`.
async fn write(
    producer: &mut TransactionalProducer,
    consumer: &Consumer,
    records: &[ConsumerRecord],
    options: &Copier,
    is_doomed: bool,
) -> Result<(), ClientError> {
    producer.begin()?;
    for topic in [&options.output].into_iter().chain(&options.table) {
        let empty = ProducerRecord::to(topic.as_str());
        for record in records {
            let value = if is_doomed { Some(Bytes::from_static(DOOMED)) } else { record.value.clone() };
            drop(producer.send(ProducerRecord { key: record.key.clone(), value, ..empty.clone() }).await?);
        }
    }
    producer.send_offsets(consumer.group_offsets()?).await?;
    if is_doomed { producer.flush().await } else { producer.commit().await }
}
