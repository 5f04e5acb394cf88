//! This cluster's brokers, for the jobs that read both clusters in the same way.

use actix_web::ResponseError;
use actix_web::http::StatusCode;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_mirror::host::Brokers;
use millrace_types::{BrokerId, ErrorCode};

use crate::caller::Caller;

/// Asks in the broker's name, so the route must have checked its user.
pub(super) struct Ours(Caller);

impl Ours {
    pub(super) fn new(caller: &Caller) -> Self {
        Self(Caller::of_broker(&caller.state))
    }
}

impl Brokers for Ours {
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        let to = if let Target::Broker(id) = to { BrokerId(id) } else { self.0.shared.node.settings.broker_id };
        Box::pin(async move {
            macro_rules! in_versions {
                ($($api:ident $version:literal),*) => {
                    match request {
                        $(RequestKind::$api(request) => {
                            (stringify!($api), self.0.ask(to, &request, $version).await.map(ResponseKind::$api))
                        })*
                        _ => return Err(ClientError::State { reason: "a job only reads this cluster" }),
                    }
                };
            }
            let (api, response) = in_versions!(
                Metadata 12, Fetch 12, ListOffsets 7, OffsetForLeaderEpoch 4, ListGroups 4, OffsetFetch 8,
                DescribeGroups 5, ConsumerGroupDescribe 0, ShareGroupDescribe 1, DescribeShareGroupOffsets 0
            );
            response.map_err(|error| {
                let code = match error.status_code() {
                    StatusCode::SERVICE_UNAVAILABLE => ErrorCode::BrokerNotAvailable,
                    StatusCode::GATEWAY_TIMEOUT => ErrorCode::RequestTimedOut,
                    StatusCode::FORBIDDEN => ErrorCode::PolicyViolation,
                    _ => ErrorCode::UnknownServerError,
                };
                ClientError::Broker { api, code, message: Some(error.message().into()) }
            })
        })
    }
}
