//! Checks the keys that decide who may use a broker: `authorizer.class.name`, `super.users` and `initial.users.file`.

use std::path::Path;

use millrace_metadata::config::{
    ADMIN_SECURITY_PROTOCOL, ALLOW_EVERYONE_IF_NO_ACL_FOUND, AUTHORIZER_CLASS_NAME, INITIAL_USERS_FILE,
    SSL_CLIENT_AUTH, SUPER_USERS, listener_key,
};
use millrace_metadata::security::{AuthorizerClass, InitialUsers, super_users};
use millrace_types::{Secret, SecurityProtocol};

use super::layers::Values;
use super::{Config, text};
use crate::error::StartError;

impl Config {
    /// Reads `initial.users.file`, if that key is set.
    pub(crate) fn initial_users(&self) -> Result<Option<InitialUsers>, StartError> {
        let Some(path) = self.broker.configured(INITIAL_USERS_FILE).filter(|path| !path.is_empty()) else {
            return Ok(None);
        };
        let users = read_users(Path::new(path));
        users
            .map(Some)
            .map_err(|reason| StartError::ConfigSyntax { location: format!("`{INITIAL_USERS_FILE}` {path}"), reason })
    }

    /// Whether any client listener has TLS or a login.
    pub(crate) fn has_secured_listener(&self) -> bool {
        self.listeners.iter().any(|listener| self.protocol(&listener.name) != SecurityProtocol::Plaintext)
    }
}

/// Reads a file in the format of `initial.users.file`.
pub(super) fn read_users(path: &Path) -> Result<InitialUsers, String> {
    let text = text::read(path, |_| false).map_err(|error| format!("cannot read it: {error}"))?;
    InitialUsers::parse(Secret::new(text).expose())
}

/// Records the errors and warnings about these keys in `values`, and the warnings also in `config`.
pub(super) fn check(values: &mut Values, config: &mut Config) {
    values.noted(INITIAL_USERS_FILE, config.initial_users());
    let class = AuthorizerClass::of(&config.broker);
    if class == AuthorizerClass::Unknown {
        unknown_authorizer(values, config);
    }
    let super_users = super_users(&config.broker);
    if class != AuthorizerClass::Standard && !super_users.is_empty() {
        warn(values, SUPER_USERS.name, "ACLs are off in this configuration: set authorizer.class.name=standard");
    }
    for principal in super_users.iter().filter(|principal| !principal.starts_with("User:") || *principal == "User:*") {
        warn(values, SUPER_USERS.name, &format!("`{principal}` matches no client: name each one, as in User:admin"));
    }
    for (key, _) in config.broker.iter() {
        let is_known =
            |name: &str| name == "admin" || config.listeners.iter().any(|one| one.name.eq_ignore_ascii_case(name));
        if listener_key(key).is_some_and(|(name, _)| !is_known(name)) {
            warn(values, key, "`listeners` has no listener with this name");
        } else if let Some((name, own)) = listener_key(key).filter(|(name, _)| *name != "admin") {
            let protocol = config.protocol(name);
            if !(if own.name.starts_with("ssl.") { protocol.has_tls() } else { protocol.has_sasl() }) {
                warn(values, key, &format!("this listener is {protocol}: see `listener.security.protocol.map`"));
            }
        }
    }
    check_client_certificates(values, config);
    config.notices.clone_from(&values.notices);
}

/// Warns if `ssl.client.auth` seems to demand certificates, but no listener obeys it.
fn check_client_certificates(values: &mut Values, config: &Config) {
    let is_set =
        config.broker.configured(SSL_CLIENT_AUTH).is_some_and(|value| !value.trim().eq_ignore_ascii_case("none"));
    let protocols = config.listeners.iter().map(|listener| config.protocol(&listener.name));
    if is_set && protocols.chain([config.admin_protocol]).all(|protocol| protocol != SecurityProtocol::Ssl) {
        warn(
            values,
            SSL_CLIENT_AUTH.name,
            "it applies only to SSL listeners; for SASL_SSL, set listener.name.NAME.ssl.client.auth",
        );
    }
}

/// Refuses an authorizer that Millrace does not have, since ignoring it would let every client do everything.
///
/// The exception is a broker that authenticates nobody and also has `allow.everyone.if.no.acl.found=true`. It is open
/// to everybody by its operator's choice, so it starts with a warning.
fn unknown_authorizer(values: &mut Values, config: &Config) {
    let admin = config.broker.get(ADMIN_SECURITY_PROTOCOL).parse();
    let is_plain = admin == Ok(SecurityProtocol::Plaintext) && !config.has_secured_listener();
    let class = config.broker.configured(AUTHORIZER_CLASS_NAME).unwrap_or_default();
    if is_plain && config.broker.get(ALLOW_EVERYONE_IF_NO_ACL_FOUND) {
        warn(values, AUTHORIZER_CLASS_NAME.name, &format!("there is no Java here to load {class}, so ACLs are off"));
    } else {
        let reason = format!(
            "`{AUTHORIZER_CLASS_NAME}` is {class}, and there is no Java here to load it: write `standard` for \
             Kafka's ACLs, or `none` if every client may do everything"
        );
        values.noted::<()>(AUTHORIZER_CLASS_NAME, Err(StartError::Contradiction(reason)));
    }
}

fn warn(values: &mut Values, key: &str, reason: &str) {
    let location = values.location(key).unwrap_or("configuration").to_owned();
    values.notice(location, key, reason);
}

#[cfg(test)]
mod tests;
