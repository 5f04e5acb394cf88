//! Finds the faults of a configuration that a start meets only when it opens its ports and files.
//! These checks bind no port and write no file.

use std::collections::BTreeSet;
use std::path::{self, Path};
use std::sync::Arc;

use millrace_metadata::config::AUDIT_LOG_FILE;

use super::peer_port;
use crate::config::{ADMIN_LISTENER_NAME, Config, PeerListener};
use crate::error::StartError;
use crate::net::address::ListenerAddress;
use crate::oauth;
use crate::tls::ServerTls;

/// Returns the reasons why a broker with `config` would not start.
pub fn faults(config: &Config) -> Vec<StartError> {
    let certificate = admin_tls(config).map(drop);
    let checks = [addresses(config), peer_port::check(config), certificate, oauth::check(config), audit_log(config)];
    checks.into_iter().filter_map(Result::err).collect()
}

/// Reads the certificate of the HTTP interface, if that is on and has TLS.
///
/// # Errors
/// When the certificate cannot be used.
pub fn admin_tls(config: &Config) -> Result<Option<Arc<ServerTls>>, StartError> {
    let broker = &config.broker;
    let protocol = config.admin_protocol;
    let has_tls = config.admin.or(config.registry).is_some() && protocol.has_tls();
    has_tls.then(|| ServerTls::load(broker, ADMIN_LISTENER_NAME, protocol)).transpose()
}

/// Fails if two ports have the same address.
fn addresses(config: &Config) -> Result<(), StartError> {
    let peer = match &config.peering.listener {
        PeerListener::At(address) => Some(address.listener()),
        PeerListener::Off | PeerListener::Default => None,
    };
    let resolved = |address: &ListenerAddress| address.resolve().into_iter().flatten().collect::<BTreeSet<_>>();
    let all = config
        .listeners
        .iter()
        .chain(peer)
        .flat_map(resolved)
        .chain([config.admin, config.registry, config.monitoring].into_iter().flatten());
    let mut seen = BTreeSet::new();
    match all.filter(|address| address.port() != 0).find(|address| !seen.insert(*address)) {
        Some(twice) => Err(StartError::Contradiction(format!(
            "{twice} stands twice in `listeners`, `admin.listener`, `schema.registry.listener`, `monitoring.listener` \
             and `peer.listener`: give each its own port"
        ))),
        None => Ok(()),
    }
}

/// Fails if the audit log has no folder. The start creates the data directory, but no other one.
fn audit_log(config: &Config) -> Result<(), StartError> {
    let Some(file) = config.broker.configured(AUDIT_LOG_FILE).filter(|file| !file.is_empty()) else { return Ok(()) };
    let path = path::absolute(file).unwrap_or_else(|_| file.into());
    let will_exist = |folder: &Path| folder.is_dir() || config.absolute_data_dir().starts_with(folder);
    if path.is_dir() || !path.parent().is_some_and(will_exist) {
        return Err(StartError::Contradiction(format!("`audit.log.file`: {file} is not a file in an existing folder")));
    }
    Ok(())
}
