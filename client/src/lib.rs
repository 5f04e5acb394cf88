//! A Kafka client in pure Rust: producer, consumer and administration. It works with Millrace and with Apache Kafka 2.1
//! and later.
//!
//! The client runs on tokio, so a program needs both crates:
//!
//! ```toml
//! [dependencies]
//! millrace-client = "0.1"
//! tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
//! ```
//!
//! This program writes a record to the topic `greetings` and reads it. It needs a broker on port 9092 of this machine.
//!
//! ```
//! use millrace_client::{ProducerRecord, Properties};
//!
//! #[tokio::main]
//! async fn main() -> millrace_client::Result<()> {
//!     let address = "127.0.0.1:9092";
//!     # let broker = millrace_fake::Server::start();
//!     # let address = &broker.bootstrap();
//!     let settings = Properties::default()
//!         .with("bootstrap.servers", address)
//!         .with("group.id", "readers")
//!         // A new group starts at the end of a topic by default, and would miss the record.
//!         .with("auto.offset.reset", "earliest");
//!
//!     let producer = settings.producer()?.connect().await?;
//!     let written = producer.deliver(ProducerRecord::to("greetings").key("en").value("hello")).await?;
//!     println!("written at offset {}", written.offset);
//!
//!     let consumer = settings.consumer()?.connect().await?;
//!     consumer.subscribe(&["greetings"])?;
//!     # let closer = &consumer.clone();
//!     // A record is committed after its handler returns `Ok`. After an error, the handler is called again.
//!     let running = consumer.run(|record| async move {
//!         println!("read at offset {}: {}", record.offset, record.value_text());
//!         # tokio::spawn(closer.clone().close());
//!         Ok(())
//!     });
//!     running.await
//! }
//! ```
//!
//! # The ten things that most programs need
//!
//! | item | use |
//! | --- | --- |
//! | [`Properties`] | Configures any client under Kafka's keys, with TLS and a login, and connects it. |
//! | [`Producer`] | Writes records in batches, with retries and without duplicates. |
//! | [`ProducerRecord`] | A record to write, also from JSON or from a consumed record. |
//! | [`Consumer`] | Calls a handler for each record or batch, keeps the order, retries, and commits. |
//! | [`ConsumerRecord`] | A record that was read, with its text, JSON and headers. |
//! | [`RunConfig`] | The concurrency, order, attempts and time limits of the handlers. |
//! | [`Failure`] | A handler's error, which is tried again unless it is permanent. |
//! | [`TransactionalProducer`] | Writes in transactions, as for [`Consumer::run_transactions`]. |
//! | [`Admin`] | Manages topics, settings, groups, offsets, users, ACLs and quotas. |
//! | [`ClientError`] | Every error of the crate. |
//!
//! `GUIDE.md` in the crate has a short program for each task, and a table for users of rdkafka.
//!
//! The module [`types`] has all other names that can be imported from this root, such as [`types::ShareConsumer`] for
//! queues and [`types::LatestValues`] for compacted topics. With Millrace as the broker, [`kv`] has a key-value store,
//! locks and leader election.
//!
//! # Errors
//!
//! Every error is a [`ClientError`]. Three of its methods tell an application how to continue:
//! [`is_retriable`](ClientError::is_retriable) means that another attempt may succeed,
//! [`is_fatal`](ClientError::is_fatal) that the client cannot be used any more, and
//! [`possibly_written`](ClientError::possibly_written) that the record may be in the log although its delivery has
//! failed. In a transaction, [`is_abortable`](ClientError::is_abortable) means that the application must abort it.
//!
//! # Cancellation
//!
//! Any future of this crate may be dropped, as in `select!`. A method that takes records loses none by that. A method
//! that changes something goes on once it has been polled, and only its result is lost. [`Producer::send`] is the
//! exception: a call that has not returned has added no record.
//!
//! # Features
//!
//! `tls`, `gzip`, `snappy`, `lz4` and `zstd` are on by default. `tls` and `zstd` need a C compiler. `json` adds
//! `ProducerRecord::json` and `ConsumerRecord::json`.
//!
//! # Other runtimes
//!
//! The module [`core`] contains the same clients as state machines without sockets, clock or random source. They run on
//! any other runtime, or in a simulator.

#![forbid(unsafe_code)]

pub mod admin;
mod argument;
#[cfg(feature = "tls")]
#[doc(hidden)]
pub mod certificates;
pub mod config;
mod consumer;
pub mod core;
mod error;
mod finding;
pub mod kv;
mod model;
mod murmur;
mod net;
#[cfg(feature = "tls")]
pub mod pem;
mod producer;
pub mod properties;
#[doc(hidden)]
pub mod raw;
mod recognise;
pub mod record;
mod resolve;
mod run;
mod secret_file;
pub mod security;
mod settings;
mod share;
mod statistics;
mod watchdog;
mod wire;

/// The further types that the root of this crate exports: `millrace_client::Delivery` is `types::Delivery`.
pub mod types {
    pub use futures_util::future::BoxFuture;
    pub use millrace_types::{ErrorCode, LeaderEpoch, Offset, Timestamp, TopicId};
    pub use millrace_types::{SaslMechanism, ScramMechanism, Secret, SecurityProtocol, acl, quota};

    pub use crate::argument::{IntoBytes, IntoName, Topics};
    pub use crate::config::{AcknowledgementMode, GroupProtocol, Order, Partitioner, ShareConfig, TransactionConfig};
    pub use crate::config::{Acks, Assignor, ClientConfig, ConsumerConfig, Isolation, OffsetReset, ProducerConfig};
    pub use crate::consumer::{KeyUpdate, LatestValues, PartitionRecords, PositionReset};
    pub use crate::consumer::{RebalanceListener, Receipt, Received};
    pub use crate::error::{OtherProtocol, Result, SecurityProblem};
    pub use crate::model::share::{Acknowledgement, AcknowledgementResults, ShareRecord};
    pub use crate::model::{Broker, FoundOffset, Header, OffsetAndMetadata, OffsetSpec, PartitionDescription};
    pub use crate::model::{GroupOffsets, RecordMetadata, TopicPartition};
    #[cfg(feature = "tls")]
    pub use crate::net::explain_tls_error;
    pub use crate::producer::Delivery;
    pub use crate::record::Codec;
    pub use crate::run::attempt;
    pub use crate::security::{Sasl, Secured, Security, Tls};
    pub use crate::share::{Job, ShareConsumer};
    pub use crate::wire::FrameReader;
}

#[doc(inline)]
pub use admin::Admin;
#[doc(inline)]
pub use config::RunConfig;
pub use consumer::Consumer;
pub use error::ClientError;
pub use model::{ConsumerRecord, ProducerRecord};
pub use producer::{Producer, TransactionalProducer};
#[doc(inline)]
pub use properties::Properties;
pub use run::Failure;
#[doc(no_inline)]
pub use types::*;
