//! Runs [`RawCore`] on tokio, for the mirrors of a broker. It is not a stable interface.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::{RequestKind, ResponseKind};
use tokio::sync::oneshot;

use crate::config::ClientConfig;
use crate::core::Random;
use crate::core::cluster::BootstrapGoal;
use crate::core::raw::{RawCore, Target};
use crate::error::{ClientError, Result};
use crate::finding::CONNECT_TIMEOUT;
use crate::net::{Front, Host, seed};
use crate::security::Security;

struct RawFront {
    core: RawCore,
    waiting: BTreeMap<u64, oneshot::Sender<Result<ResponseKind>>>,
}

impl Front for RawFront {
    type Machine = RawCore;

    fn machine(&mut self) -> &mut RawCore {
        &mut self.core
    }

    fn deliver(&mut self, outcome: (u64, Result<ResponseKind>)) {
        let (id, result) = outcome;
        if let Some(waiting) = self.waiting.remove(&id) {
            let _has_left = waiting.send(result);
        }
    }
}

/// A client that sends any request once. Clones share their connections.
#[derive(Clone)]
pub struct RawClient(Arc<Host<RawFront>>);

impl RawClient {
    /// Starts a client on the current runtime. With `cluster_id`, it uses no connection to another cluster.
    ///
    /// # Errors
    /// The configuration is invalid, or a file with certificates or a token cannot be used.
    pub fn start(config: &ClientConfig, security: &Security, cluster_id: Option<&str>) -> Result<Self> {
        let core = RawCore::new(config.clone(), Random::new(seed()), cluster_id)?;
        Host::start(RawFront { core, waiting: BTreeMap::new() }, config, security).map(Self)
    }

    /// Sends a request, and returns its response with whatever error codes it has.
    ///
    /// # Errors
    /// The broker cannot be reached, refuses the login, or does not respond in time.
    pub async fn ask(&self, target: Target, request: RequestKind) -> Result<ResponseKind> {
        self.0.find(BootstrapGoal::Cluster, CONNECT_TIMEOUT).await?;
        let (reply, response) = oneshot::channel();
        self.0.with(|front, now| front.waiting.insert(front.core.send(now, target, request), reply));
        response.await.unwrap_or(Err(ClientError::Closed))
    }
}
