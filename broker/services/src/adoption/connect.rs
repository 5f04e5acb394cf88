//! Connects to the source for a request or a job.

use millrace_ask::Brokers;
use millrace_mirror::error::Error;
use millrace_mirror::host::Here;

use crate::caller::Caller;
use crate::error::{ServiceError, StatusCode};

/// Connects to the source of the link.
pub(super) fn source(caller: &Caller) -> Result<Box<dyn Brokers>, ServiceError> {
    let image = caller.image();
    let link = image.link().ok_or(Error::NoLink)?;
    connect(caller, &link.addresses, Some(&link.cluster_id))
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
