//! Connects to the source for a request or a job.

use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_host::Brokers;
use millrace_mirror::error::Error;

use crate::caller::Caller;
use crate::error::{ServiceError, StatusCode};

/// Connects to the source of the link.
pub(super) fn source(caller: &Caller) -> Result<Box<dyn Brokers>, ServiceError> {
    let image = caller.host.image();
    let link = image.link().ok_or(Error::NoLink)?;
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
    caller.host.connect(addresses, cluster_id).map_err(|cause| {
        let message = format!("broker {} cannot connect to the source: {cause}", caller.me());
        ServiceError::new(StatusCode::CONFLICT, "INVALID_CONFIG", message)
    })
}
