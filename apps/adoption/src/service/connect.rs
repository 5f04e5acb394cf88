//! Connects to the source for a request or a job.

use std::sync::{Arc, OnceLock};

use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_host::Brokers;
use millrace_mirror::error::Error;
use millrace_mirror::report::Report;
use millrace_services::caller::Caller;
use millrace_services::error::{ServiceError, StatusCode};

use super::error::refusal;

/// The mirror fetcher of a broker, and its way to other clusters.
pub trait Fetching: Send + Sync {
    /// Connects to another cluster. With `cluster_id`, it must be that one. The error is a text for the operator.
    fn connect(&self, addresses: &[String], cluster_id: Option<&str>) -> Result<Box<dyn Brokers>, String>;

    /// The adopted partitions that this broker leads.
    fn reports(&self) -> Vec<Report>;
}

type Attached = OnceLock<Arc<dyn Fetching>>;

/// Gives the service of `broker` its fetcher.
pub fn attach(broker: &Caller, fetcher: Arc<dyn Fetching>) {
    broker.state::<Attached>().get_or_init(|| fetcher);
}

/// The adopted partitions that this broker leads.
pub(super) fn own_reports(broker: &Caller) -> Vec<Report> {
    broker.state::<Attached>().get().map(|fetcher| fetcher.reports()).unwrap_or_default()
}

/// Connects to the source of the link.
pub(super) fn source(caller: &Caller) -> Result<Box<dyn Brokers>, ServiceError> {
    let image = caller.host.image();
    let link = image.link().ok_or_else(|| refusal(Error::NoLink))?;
    connect(caller, &link.addresses, Some(&link.cluster_id))
}

/// Like [`source`], for a check in which an unusable login is one of the conditions.
pub(super) fn source_or_cause(caller: &Caller) -> Box<dyn Brokers> {
    source(caller).unwrap_or_else(|error| Box::new(Unusable(ClientError::Config { reason: error.message().into() })))
}

struct Unusable(ClientError);

impl Brokers for Unusable {
    fn ask(&self, _: Target, _: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        Box::pin(std::future::ready(Err(self.0.clone())))
    }
}

pub(super) fn connect(
    caller: &Caller,
    addresses: &[String],
    cluster_id: Option<&str>,
) -> Result<Box<dyn Brokers>, ServiceError> {
    let fetcher = caller.state::<Attached>().get().ok_or_else(|| "it has no fetcher".to_owned());
    fetcher.and_then(|fetcher| fetcher.connect(addresses, cluster_id)).map_err(|cause| {
        let message = format!("broker {} cannot connect to the source: {cause}", caller.me());
        ServiceError::new(StatusCode::CONFLICT, "INVALID_CONFIG", message)
    })
}
