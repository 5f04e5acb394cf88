//! The reasons why a request to another broker gets no answer.

use std::time::Duration;

use millrace_cluster::calls::CallRefusal;
use millrace_types::BrokerId;
use thiserror::Error;

/// Why a request to another broker got no response.
#[derive(Debug, Error)]
pub enum RemoteError {
    /// There is no connection to the broker, or it has ended.
    #[error("broker {0} is unreachable: {1}")]
    Unreachable(BrokerId, String),
    /// The broker or the network is hung or overloaded.
    #[error("broker {0} has not answered within {1:?}")]
    Timeout(BrokerId, Duration),
    /// The named broker, which may be this one, does not let the call pass.
    #[error("broker {0} {why}", why = describe(.1))]
    Refused(BrokerId, CallRefusal),
}

const fn describe(reason: &CallRefusal) -> &'static str {
    match reason {
        CallRefusal::Busy => "is busy, or it starts or stops",
        CallRefusal::NotAuthenticated => {
            "relays no records or changes, since it has logins or ACLs and its peer port accepts anyone. Set \
             `cluster.key.file` on all brokers, and leave `peer.tls` at `require`"
        }
        CallRefusal::Unsupported => "does not support this request. If it runs an older release, upgrade it",
        CallRefusal::TooLarge => "cannot pass a request or an answer of more than 128 MiB",
    }
}
