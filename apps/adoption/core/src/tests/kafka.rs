//! The fake broker as a cluster that the jobs can ask.

use std::cell::RefCell;
use std::ops::{Deref, DerefMut};

use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_fake::{Kafka, Unanswered};
use millrace_host::Brokers;
use millrace_types::Offset;

pub(crate) struct Cluster(RefCell<Kafka>);

impl Cluster {
    /// The cluster `k`, with topics of one partition that ends at `end`.
    pub(crate) fn new(topics: &[&str], end: Offset) -> Self {
        let mut kafka = Kafka { id: "k".to_owned(), ..Kafka::default() };
        topics.iter().for_each(|topic| kafka.set_ends(topic, &[end]));
        Self(RefCell::new(kafka))
    }
}

impl Brokers for Cluster {
    fn ask(&self, _: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        Box::pin(std::future::ready(match self.borrow_mut().answer(&request) {
            Ok(response) => Ok(response),
            Err(Unanswered::Unsupported) => Err(ClientError::UnsupportedVersion { api: "a new API" }),
            Err(Unanswered::Closed) => Err(ClientError::Disconnected { address: "k:1".into() }),
            Err(Unanswered::Silence) => return Box::pin(std::future::pending()),
        }))
    }
}

impl Deref for Cluster {
    type Target = RefCell<Kafka>;

    fn deref(&self) -> &RefCell<Kafka> {
        &self.0
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut RefCell<Kafka> {
        &mut self.0
    }
}
