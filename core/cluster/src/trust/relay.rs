//! Relayed requests: the way in which brokers of protocol 3 ask each other on behalf of a user. Only rolling upgrades
//! need them.
//!
//! Each has a connection of its own to the peer port. The first frame names the user, the second is the request, and
//! the receiver sends the response. The receiver applies the ACLs of that user (security S23).

use bytes::Bytes;
use millrace_metadata::Image;
use millrace_types::{BrokerId, Principal};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::CertifiedName;
use crate::sessions::{relay_body, relay_frame};

/// The largest relayed request, in bytes. A ListOffsets request for 200,000 partitions fits.
pub const MAX_RELAYED_REQUEST: usize = 4 << 20;

/// The first frame of a relayed request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Relay {
    /// The cluster of both brokers.
    pub cluster_id: String,
    /// The sender.
    pub from: BrokerId,
    /// The intended receiver.
    pub to: BrokerId,
    /// The user, as `User:alice`.
    pub principal: String,
    /// The user's IP address.
    pub host: String,
}

/// The reason why a broker does not serve a relayed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum RelayRefusal {
    /// The sender has reached the wrong broker.
    #[error("it is meant for another broker or another cluster")]
    Receiver,
    /// The sender is no member, or its certificate names another broker.
    #[error("its sender is not registered in this cluster, or has the certificate of another broker")]
    Sender,
    /// The principal is no user. A broker's own principal may do everything, so it is never accepted from outside.
    #[error("its principal is no user")]
    Principal,
}

impl Relay {
    /// Encodes the frame with its length prefix.
    #[must_use]
    pub fn frame(&self) -> Bytes {
        // The message has no map and no float, so encoding it does not fail.
        relay_frame(&serde_json::to_vec(self).unwrap_or_default())
    }

    /// Decodes the first frame of a connection, given without its length prefix. Returns `None` for any other frame.
    #[must_use]
    pub fn read(frame: &Bytes) -> Option<Self> {
        serde_json::from_slice(&relay_body(frame.clone())?).ok()
    }

    /// Returns the principal whose ACLs apply at broker `me`. `sender` is the name in the sender's certificate, or
    /// `None` on a plain connection.
    ///
    /// # Errors
    /// The request must not be served.
    pub fn check(
        &self,
        image: &Image,
        me: BrokerId,
        sender: Option<&CertifiedName>,
    ) -> Result<Principal, RelayRefusal> {
        if self.to != me || self.cluster_id != image.cluster_id() {
            return Err(RelayRefusal::Receiver);
        }
        let is_certified = sender.is_none_or(|name| name.is_broker(self.from, &self.cluster_id));
        if !is_certified || image.broker(self.from).is_none() {
            return Err(RelayRefusal::Sender);
        }
        self.principal.strip_prefix("User:").map(Principal::user).ok_or(RelayRefusal::Principal)
    }
}
