//! The connections to the source, with the credentials from this broker's file (rule E1).

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_client::core::raw::Target;
use millrace_client::properties::Properties;
use millrace_client::raw::RawClient;
use millrace_client::{ClientConfig, ClientError, Security};
use millrace_host::Brokers;
use millrace_server::clock::Clock;
use millrace_server::state::ServerState;
use millrace_types::Instant;

/// The interval at which the file is looked at.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The brokers of the source.
pub(super) struct Source {
    clock: Clock,
    config: ClientConfig,
    cluster_id: Option<String>,
    file: PathBuf,
    /// Whether the operator has named the file, so that it must exist.
    is_named: bool,
    current: RefCell<Option<Current>>,
}

struct Current {
    client: Result<RawClient, ClientError>,
    /// The file's time when it was read.
    modified: Option<SystemTime>,
    looked_at: Instant,
    /// After a refusal the client is built anew, since a certificate that the file names may have been replaced.
    was_refused: bool,
}

/// Starts to connect on the calling runtime. With `cluster_id`, no connection to another cluster is used.
///
/// # Errors
/// An address or the file of credentials cannot be used.
pub(super) fn connect(shared: &ServerState, addresses: &[String], cluster_id: Option<&str>) -> Result<Source, String> {
    let source = Source::new(shared, addresses, cluster_id);
    source.client().map_err(|error| error.to_string())?;
    Ok(source)
}

impl Source {
    pub(super) fn new(shared: &ServerState, addresses: &[String], cluster_id: Option<&str>) -> Self {
        let (file, is_named) = shared.source_credentials();
        let config = ClientConfig {
            client_id: format!("millrace-mirror-{}", shared.node.settings.broker_id),
            request_timeout: Duration::from_secs(15),
            ..ClientConfig::new(&addresses.join(","))
        };
        Self {
            clock: shared.clock,
            config,
            cluster_id: cluster_id.map(str::to_owned),
            file,
            is_named,
            current: RefCell::default(),
        }
    }

    fn client(&self) -> Result<RawClient, ClientError> {
        let now = self.clock.instant();
        let mut current = self.current.borrow_mut();
        if let Some(current) = current.as_ref().filter(|current| now.since(current.looked_at) < RELOAD_INTERVAL) {
            return current.client.clone();
        }
        let modified = self.file.metadata().and_then(|file| file.modified()).ok();
        let kept = current.take().filter(|old| old.modified == modified && old.client.is_ok() && !old.was_refused);
        let client = match kept {
            Some(kept) => kept.client,
            None => self
                .security()
                .and_then(|security| RawClient::start(&self.config, &security, self.cluster_id.as_deref())),
        };
        current.insert(Current { client, modified, looked_at: now, was_refused: false }).client.clone()
    }

    fn security(&self) -> Result<Security, ClientError> {
        if !self.is_named && !self.file.exists() {
            return Ok(Security::new());
        }
        let properties = Properties::read(&self.file)?;
        // An administrator of the cluster chooses the addresses, but need not be allowed to learn the password.
        if properties.get("bootstrap.servers").is_some()
            && let Some(allowed) = properties.bootstrap_servers().map(|list| ClientConfig::new(&list).bootstrap)
            && let Some(other) =
                self.config.bootstrap.iter().find(|one| !allowed.iter().any(|ok| ok.eq_ignore_ascii_case(one)))
        {
            let reason = format!("{other} is not among the bootstrap.servers in {}", self.file.display());
            return Err(ClientError::Config { reason: reason.into() });
        }
        Security::try_from(&properties)
    }
}

impl Brokers for Source {
    fn ask(&self, to: Target, request: RequestKind) -> LocalBoxFuture<'_, Result<ResponseKind, ClientError>> {
        Box::pin(async move {
            let is_for_all = to == Target::Any;
            let result = self.client()?.ask(to, request).await;
            if let Some(current) = &mut *self.current.borrow_mut() {
                current.was_refused |= is_for_all && matches!(result, Err(ClientError::Security { .. }));
            }
            result
        })
    }
}
