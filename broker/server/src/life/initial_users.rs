//! Delays the first client of a new cluster until the users of `initial.users.file` exist, and warns of a broker that
//! ignores the permissions of its cluster.

use millrace_metadata::membership::Feature;
use std::time::Duration;

use millrace_metadata::config::INITIAL_USERS_FILE;
use millrace_node::login::LoginSettings;
use millrace_types::SaslMechanism;

use crate::config::Config;
use crate::state::ServerState;

/// How often the metadata is checked for users.
const INTERVAL: Duration = Duration::from_millis(2);

/// The longest wait. Creating the users takes one entry of the metadata log, unless a majority or the disk is missing.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until the cluster has a user, if this broker has users to create. Otherwise a script that starts a broker and
/// logs in at once could be refused.
///
/// Only a finalized cluster can store users. A new cluster finalizes itself as soon as it is founded, so a broker whose
/// data directory `is_fresh` waits for that too. An upgraded broker serves its clients without the users.
pub(super) async fn until_created(shared: &ServerState, config: &Config, is_fresh: bool) {
    let is_pending = || {
        let image = shared.node.directory.image();
        // A cluster without its first entry may be waiting for brokers that are started after this one is ready.
        let is_new = is_fresh && (image.epoch() > 0 || !shared.peers.has_other_brokers());
        !image.security().has_had_users() && (image.membership().supports(Feature::Security) || is_new)
    };
    let wait = async {
        while is_pending() {
            tokio::time::sleep(INTERVAL).await;
        }
    };
    let has_file = config.broker.configured(INITIAL_USERS_FILE).is_some_and(|path| !path.is_empty());
    if has_file && tokio::time::timeout(TIMEOUT, wait).await.is_err() {
        tracing::warn!("the users of `initial.users.file` do not exist yet; clients are served without them");
    }
    let sasl = config.listeners.iter().filter(|listener| config.protocol(&listener.name).has_sasl());
    let mut mechanisms = sasl.flat_map(|one| LoginSettings::new(&config.broker.of_listener(&one.name)).mechanisms);
    let has_users = has_file || !config.jaas.users.is_empty() || shared.node.directory.image().security().has_users();
    if !has_users && mechanisms.any(|mechanism| mechanism != SaslMechanism::OAuthBearer) {
        tracing::warn!(
            "a listener asks for passwords, but there is no user yet: list users in `sasl.jaas.config` or in the \
             section KafkaServer of a JAAS file, or run `millrace user add NAME` through another listener"
        );
    }
}

/// Warns if the cluster has users or ACLs, but this broker enforces no permissions. Until the cluster has switched
/// ACLs on, one forgotten flag opens all of it.
pub(super) fn warn_if_unenforced(shared: &ServerState) {
    let image = shared.node.directory.image();
    let is_secured = image.security().has_users() || image.security().acls().count() > 0;
    if is_secured && !image.authorizer().is_enabled() {
        tracing::warn!(
            "the cluster has users or ACLs, but this broker checks no permissions, so each of its clients can read all \
             records and change all passwords: start it with --secure, or set `authorizer.class.name`"
        );
    }
}
