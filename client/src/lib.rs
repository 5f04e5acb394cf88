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
//! use millrace_client::{Consumer, ConsumerConfig, OffsetReset, Producer, ProducerConfig, ProducerRecord};
//!
//! #[tokio::main]
//! async fn main() -> millrace_client::Result<()> {
//!     let address = "127.0.0.1:9092";
//!     # let broker = millrace_fake::Server::start();
//!     # let address = &broker.bootstrap();
//!
//!     let producer = Producer::connect(ProducerConfig::new(address)).await?;
//!     let delivery = producer.send(ProducerRecord::to("greetings").key("en").value("hello")).await?;
//!     println!("written at offset {}", delivery.await?.offset);
//!     producer.close().await?;
//!
//!     let mut config = ConsumerConfig::new(address);
//!     config.group_id = Some("readers".to_owned());
//!     // A new group starts at the end of a topic by default, and would miss this record.
//!     config.offset_reset = OffsetReset::Earliest;
//!     let consumer = Consumer::connect(config).await?;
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
//! # The three clients
//!
//! - [`Producer`] sends records in batches. [`Producer::send`] returns a [`Delivery`]: await it to get the offset, or
//!   drop it. The producer is idempotent by default, so a retry does not write a record twice.
//! - [`Consumer`] calls a handler for each record: [`Consumer::run`] keeps the order, retries and commits. After
//!   [`Consumer::subscribe`], the members of a group share the partitions of the topics. With [`Consumer::assign`], the
//!   application chooses the partitions.
//! - [`Admin`] manages topics, configuration, groups and their offsets, and also users, ACLs and quotas.
//!
//! The module [`security`] adds TLS and a login to any of them, and [`Properties`] configures them from text under
//! Kafka's names. `GUIDE.md` in the crate begins with a whole service, and has a table for users of rdkafka.
//!
//! # Transactions, new groups and compacted topics
//!
//! - [`TransactionalProducer`] writes records and a consumer's offsets in one transaction, so that a pipeline processes
//!   each record exactly once.
//! - [`Consumer::connect_with`] selects the [`GroupProtocol`] of KIP-848, which also has
//!   [`Consumer::subscribe_pattern`].
//! - [`ShareConsumer`] is a member of a share group (KIP-932). It uses topics as queues, and accepts, releases or
//!   rejects single records.
//! - [`LatestValues`] reads a compacted topic as a table: the latest value of each key, and then every change.
//!
//! # Conditional appends, keys and locks
//!
//! With Millrace as the broker, [`ProducerRecord::expect_offset`] appends a record only if no other came between. The
//! module [`kv`] has a key-value store, locks and leader election.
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
//! `tls`, `gzip`, `snappy`, `lz4` and `zstd` are on by default. `tls` and `zstd` need a C compiler.
//!
//! # Other runtimes
//!
//! The module [`core`] contains the same clients as state machines without sockets, clock or random source. They run on
//! any other runtime, or in a simulator.

#![forbid(unsafe_code)]

pub mod admin;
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
mod wire;

pub use admin::Admin;
pub use futures_util::future::BoxFuture;
pub use millrace_types::{ErrorCode, LeaderEpoch, Offset, Timestamp, TopicId};
pub use millrace_types::{SaslMechanism, ScramMechanism, Secret, SecurityProtocol, acl, quota};

pub use config::{AcknowledgementMode, GroupProtocol, Order, Partitioner, RunConfig, ShareConfig, TransactionConfig};
pub use config::{Acks, Assignor, ClientConfig, ConsumerConfig, Isolation, OffsetReset, ProducerConfig};
pub use consumer::{
    Consumer, KeyUpdate, LatestValues, PartitionRecords, PositionReset, RebalanceListener, Receipt, Received,
};
pub use error::{ClientError, OtherProtocol, Result, SecurityProblem};
pub use model::share::{Acknowledgement, AcknowledgementResults, ShareRecord};
pub use model::{Broker, ConsumerRecord, FoundOffset, Header, OffsetAndMetadata, OffsetSpec, PartitionDescription};
pub use model::{GroupOffsets, ProducerRecord, RecordMetadata, TopicPartition};
#[cfg(feature = "tls")]
pub use net::explain_tls_error;
pub use producer::{Delivery, Producer, TransactionalProducer};
pub use properties::Properties;
pub use record::Codec;
pub use run::Failure;
pub use security::{Sasl, Secured, Security, Tls};
pub use share::{Job, ShareConsumer};
pub use wire::FrameReader;
