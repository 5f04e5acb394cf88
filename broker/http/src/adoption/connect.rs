//! Connects to the source for a route or a job.

use actix_web::http::StatusCode;
use millrace_mirror::error::Error;
use millrace_mirror::host::Here;
use millrace_server::mirror::Source;

use crate::caller::Caller;
use crate::error::ApiError;

/// Connects to the source of the link.
pub(super) fn source(caller: &Caller) -> Result<Source, ApiError> {
    let image = caller.image();
    let link = image.link().ok_or(Error::NoLink)?;
    connect(caller, &link.addresses, Some(&link.cluster_id))
}

pub(super) fn connect(caller: &Caller, addresses: &[String], cluster_id: Option<&str>) -> Result<Source, ApiError> {
    millrace_server::mirror::connect(&caller.shared, addresses, cluster_id).map_err(|cause| {
        let message = format!("broker {} cannot connect to the source: {cause}", caller.shared.node.settings.broker_id);
        ApiError::new(StatusCode::CONFLICT, "INVALID_CONFIG", message)
    })
}
