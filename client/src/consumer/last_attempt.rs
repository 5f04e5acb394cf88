//! The hook that gets a record after its last attempt, and dead letters.

use std::sync::Arc;

use futures_util::FutureExt;

use super::Consumer;
use crate::argument::IntoName;
use crate::model::{ConsumerRecord, ProducerRecord};
use crate::producer::Producer;
use crate::run::{Failure, attempt};

/// The beginning of the names of a dead letter's own headers (KIP-1191).
const HEADERS: &str = "__dlq.errors.";

/// The most characters of a failure in a dead letter, which must not outgrow the limit of its topic.
const MESSAGE_CHARS: usize = 1000;

impl Consumer {
    /// Sets the hook that gets a record after its last attempt in [`run`](Self::run), [`run_batches`](Self::run_batches)
    /// or [`run_transactions`](Self::run_transactions). If the hook returns `Ok`, the record counts as processed.
    /// Otherwise the run ends before that record, as it does without a hook. Call this before the run.
    ///
    /// ```
    /// # fn example(consumer: &millrace_client::Consumer) {
    /// // Skips each such record. The client logs it, and counts it.
    /// consumer.on_failure(|_record, _failure| async { Ok(()) });
    /// # }
    /// ```
    pub fn on_failure<F>(&self, hook: impl Fn(ConsumerRecord, Failure) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let hook = Arc::new(move |record, failure| hook(record, failure).boxed());
        let _former = self.host.peek(|front, _| front.on_failure.replace(hook));
    }

    /// Sets a [hook](Self::on_failure) that writes the record to `topic`, and waits for the acknowledgement.
    ///
    /// A dead letter has the record's key, value and headers. Its further headers begin with `__dlq.errors.`: `topic`,
    /// `partition`, `offset`, `group`, `delivery.count` and `message`. After a crash, it may be written again.
    pub fn dead_letters<Via>(&self, producer: &Producer, topic: impl IntoName<Via>) {
        let producer = producer.clone();
        let topic = topic.into_name();
        let group = self.host.peek(|front, _| front.core.group_id()).unwrap_or_default();
        self.on_failure(move |record, failure| {
            let letter = dead_letter(record, &failure, &group).topic(&topic);
            let producer = producer.clone();
            async move { Ok(producer.deliver(letter).await.map(drop)?) }
        });
    }
}

fn dead_letter(record: ConsumerRecord, failure: &Failure, group: &str) -> ProducerRecord {
    let about = [
        ("topic", record.topic.to_string()),
        ("partition", record.partition.to_string()),
        ("offset", record.offset.to_string()),
        ("group", group.to_owned()),
        ("delivery.count", attempt().to_string()),
        ("message", failure.to_string().chars().take(MESSAGE_CHARS).collect()),
    ];
    let mut letter = ProducerRecord::from(record);
    // With the record's own time, retention could delete the letter at once.
    letter.timestamp = None;
    letter.headers.retain(|header| !header.key.starts_with(HEADERS));
    about.into_iter().fold(letter, |letter, (name, value)| letter.header(format!("{HEADERS}{name}"), value))
}
