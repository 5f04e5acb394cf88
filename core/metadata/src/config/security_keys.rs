//! The keys of TLS, logins, ACLs, quotas and the audit log. None of the first three can be changed by a request, since
//! they name files and URLs that the broker reads (security S8).
//!
//! A value that Kafka knows and Millrace does not, such as `ssl.keystore.type=PKCS11`, passes this table. It is refused
//! when a listener needs it, so that a Kafka configuration with unused keys still starts.

use super::broker_keys::{dynamic, int, key, long};
use super::key::{Key, Kind, Unit, Valid};
use super::typed::keys;

const fn text(name: &'static str, doc: &'static str) -> Key {
    key(name, Kind::Text(None, Valid::Any), doc)
}

const fn list(name: &'static str, default: &'static str, doc: &'static str) -> Key {
    key(name, Kind::List(default, Valid::Any), doc)
}

keys! {
    /// The keys of security, sorted by name.
    SECURITY_KEYS: BrokerKey;

    ADMIN_HOST_NAMES: Vec<String> = list("admin.host.names", "",
        "Names under which the HTTP interface may be reached, besides IP addresses, localhost and the hosts of 'advertised.listeners'.");
    ADMIN_OPEN: bool = key("admin.open", Kind::Boolean(false),
        "Whether other machines may use the HTTP interface without a login, for development. 'admin.listener' is then 0.0.0.0:9644 by default.");
    ADMIN_SECURITY_PROTOCOL: String = key("admin.security.protocol", Kind::Text(Some("PLAINTEXT"), Valid::NotEmpty),
        "The protection of the HTTP interface, with the names of Kafka's protocols: SASL_SSL is HTTPS with a login. Its listener name is 'admin'.");
    ALLOW_EVERYONE_IF_NO_ACL_FOUND: bool = key("allow.everyone.if.no.acl.found", Kind::Boolean(false),
        "Whether everybody may use a resource to which no ACL applies.");
    AUDIT_LOG_FILE: Option<String> = text("audit.log.file",
        "The file for refused and administrative requests, as JSON lines; unset for no audit log.");
    AUDIT_LOG_MAX_BYTES: i64 = key("audit.log.max.bytes", long(4_096, 100 << 20),
        "The size at which the audit log is renamed with the suffix .1, and a new file begins.").unit(Unit::Bytes);
    AUTHORIZER_CLASS_NAME: Option<String> = text("authorizer.class.name",
        "Switches ACLs on: 'standard', or the name of Kafka's StandardAuthorizer or AclAuthorizer class. The cluster keeps them on until the brokers have 'none'.");
    CONNECTION_AUTHENTICATION_TIMEOUT_MS: i64 = key("connection.authentication.timeout.ms", int(1, 10_000),
        "How long a new connection may take for its TLS handshake and its login together.").unit(Unit::Millis);
    CONNECTION_FAILED_AUTHENTICATION_DELAY_MS: i64 = key("connection.failed.authentication.delay.ms", int(0, 100),
        "How long the broker waits before it reports a failed login and closes the connection.").unit(Unit::Millis);
    CONNECTIONS_MAX_REAUTH_MS: i64 = key("connections.max.reauth.ms", long(0, 0),
        "The longest time for which a SASL login is valid before the client must log in again (KIP-368); 0 for no limit. The prefix listener.name.NAME.MECHANISM. sets it for one mechanism.")
        .unit(Unit::Millis);
    INITIAL_USERS_FILE: Option<String> = text("initial.users.file",
        "A file of salted credentials, as 'millrace secure' writes it. A broker creates these users if its cluster has never had one.");
    MAX_CONNECTION_CREATION_RATE: i64 = dynamic("max.connection.creation.rate", int(0, i32::MAX as i64),
        "The most client connections per second that the broker accepts. Further ones wait.");
    MAX_UNAUTHENTICATED_CONNECTIONS: i64 = key("max.unauthenticated.connections", int(1, 4_096),
        "The most connections that have not finished their TLS handshake and login.");
    MAX_UNAUTHENTICATED_CONNECTIONS_PER_IP: i64 = key("max.unauthenticated.connections.per.ip", int(1, 512),
        "The most connections from one address that have not finished their TLS handshake and login.");
    MONITORING_SHOW_NAMES: bool = key("monitoring.show.names", Kind::Boolean(false),
        "Whether 'monitoring.listener' of a secured broker has the series with names of topics, groups and users, such as the lag of each group.");
    PEER_SSL_KEY_LOCATION: Option<String> = text("peer.ssl.key.location",
        "A PEM file with the private key, if 'peer.ssl.keystore.location' does not contain it.");
    PEER_SSL_KEYSTORE_LOCATION: Option<String> = text("peer.ssl.keystore.location",
        "A PEM file with the certificate, its issuers and the private key that this broker shows to other brokers; unset for a certificate that it derives from 'cluster.key.file'. It is read again when it changes.");
    PEER_SSL_TRUSTSTORE_LOCATION: Option<String> = text("peer.ssl.truststore.location",
        "A PEM file with the CAs of other brokers' certificates; unset for the CAs that are derived from 'cluster.key.file'. It is read again when it changes.");
    PEER_TLS: Option<String> = key("peer.tls", Kind::Text(None, Valid::OneOf(&["off", "accept", "prefer", "require"])),
        "Mutual TLS between brokers. 'accept' and 'prefer' also accept brokers without TLS or key, and only 'prefer' connects with TLS; they serve to secure a running cluster. The default is 'require' with 'cluster.key.file', and else 'off'.")
        .decided_at_start();
    PRINCIPAL_MAX_IN_FLIGHT_BYTES: i64 = key("principal.max.in.flight.bytes", int(0, 32 << 20),
        "The most bytes of unanswered Produce requests of one user, over all its connections; 0 for no limit. Anonymous clients have no such limit.")
        .unit(Unit::Bytes);
    QUOTA_WINDOW_NUM: i64 = key("quota.window.num", int(1, 11),
        "The number of samples over which the rate of a quota is measured.");
    QUOTA_WINDOW_SIZE_SECONDS: i64 = key("quota.window.size.seconds", int(1, 1),
        "The length of each sample of a quota.").unit(Unit::Seconds);
    SASL_ENABLED_MECHANISMS: Vec<String> = list("sasl.enabled.mechanisms", "SCRAM-SHA-256,SCRAM-SHA-512,PLAIN",
        "The mechanisms of SASL listeners: any of SCRAM-SHA-256, SCRAM-SHA-512, PLAIN and OAUTHBEARER.");
    SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS: i64 = key("sasl.oauthbearer.clock.skew.seconds", int(0, 30),
        "The difference between the clocks of the broker and of a token's issuer that is tolerated.")
        .unit(Unit::Seconds);
    SASL_OAUTHBEARER_EXPECTED_AUDIENCE: Vec<String> = list("sasl.oauthbearer.expected.audience", "",
        "A token must have one of these audiences. Without an audience, as from Amazon Cognito, its client_id must be one. OAUTHBEARER needs this key.");
    SASL_OAUTHBEARER_EXPECTED_ISSUER: Option<String> = text("sasl.oauthbearer.expected.issuer",
        "The issuer that a token must have. OAUTHBEARER needs this key.");
    SASL_OAUTHBEARER_GROUPS_CLAIM_NAME: String = key("sasl.oauthbearer.groups.claim.name",
        Kind::Text(Some("groups"), Valid::NotEmpty),
        "The claim of a token that lists the user's groups, for ACLs of Group:NAME. Dots lead into nested claims.");
    SASL_OAUTHBEARER_ID_TOKENS_ENABLE: bool = key("sasl.oauthbearer.id.tokens.enable", Kind::Boolean(true),
        "Whether a token is accepted whose claim typ or token_use marks it as an ID token. Some sign-on proxies send these.");
    SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS: i64 = key("sasl.oauthbearer.jwks.endpoint.refresh.ms",
        long(1, 3_600_000),
        "How often the keys that sign tokens are read again. A token with an unknown key also causes a read.")
        .unit(Unit::Millis);
    SASL_OAUTHBEARER_JWKS_ENDPOINT_URL: Option<String> = text("sasl.oauthbearer.jwks.endpoint.url",
        "The place of the keys that sign tokens, as a JWKS: a path, or a file:, https: or http: URL. OAUTHBEARER needs this key. It is never shown, since a URL may contain a password.")
        .sensitive();
    SASL_OAUTHBEARER_JWKS_TRUSTSTORE_LOCATION: Option<String> = text("sasl.oauthbearer.jwks.truststore.location",
        "A PEM file of the CAs that are trusted for an https: URL of the JWKS; unset for those of the system.");
    SASL_OAUTHBEARER_SUB_CLAIM_NAME: String = key("sasl.oauthbearer.sub.claim.name",
        Kind::Text(Some("sub"), Valid::NotEmpty),
        "The claim of a token that names the user.");
    SASL_OAUTHBEARER_SUB_FALLBACK_CLAIM_NAME: Option<String> = text("sasl.oauthbearer.sub.fallback.claim.name",
        "The claim that names the user if a token lacks that of sasl.oauthbearer.sub.claim.name.");
    SASL_OAUTHBEARER_SUB_PREFIX: Option<String> = text("sasl.oauthbearer.sub.prefix",
        "A text before the name of each token's user, which keeps these users apart from those with passwords.");
    SASL_PLAIN_USERS: Vec<String> = list("sasl.plain.users", "",
        "The users who may log in to a Kafka listener with PLAIN; empty for all. A listener's JAAS settings set it to their users.");
    SASL_SERVER_MAX_RECEIVE_SIZE: i64 = key("sasl.server.max.receive.size", int(1, 524_288),
        "The largest request of a client that has not logged in.").unit(Unit::Bytes);
    SECURITY_DIR: Option<String> = key("security.dir", Kind::Text(None, Valid::NotEmpty),
        "A broker's folder from 'millrace secure'. It switches on TLS, logins, ACLs and the audit log for every interface, except where another key says otherwise.");
    SSL_CERTIFICATE_EXPIRY_WARNING_MS: i64 = key("ssl.certificate.expiry.warning.ms", long(0, 30 * 86_400_000),
        "The broker warns daily of a certificate that expires within this time.").unit(Unit::Millis);
    SSL_CIPHER_SUITES: Vec<String> = list("ssl.cipher.suites", "",
        "The TLS cipher suites, by their IANA names; empty for all that the broker has.");
    SSL_CLIENT_AUTH: String = key("ssl.client.auth", Kind::Text(Some("none"), Valid::Any),
        "Whether TLS clients show a certificate: required, requested or none. As in Kafka, a SASL_SSL listener asks only if this key is set with the listener's prefix.");
    SSL_ENABLED_PROTOCOLS: Vec<String> = list("ssl.enabled.protocols", "TLSv1.2,TLSv1.3",
        "The versions of TLS: TLSv1.2, TLSv1.3 or both.");
    SSL_KEY_LOCATION: Option<String> = text("ssl.key.location",
        "A PEM file with the private key, if 'ssl.keystore.location' does not contain it.");
    SSL_KEY_PASSWORD: Option<String> = text("ssl.key.password",
        "The password of the private key in a JKS keystore, if it differs from 'ssl.keystore.password'.").sensitive();
    SSL_KEYSTORE_CERTIFICATE_CHAIN: Option<String> = text("ssl.keystore.certificate.chain",
        "The broker's certificate and its issuers as PEM text, instead of a file.").sensitive();
    SSL_KEYSTORE_KEY: Option<String> = text("ssl.keystore.key",
        "The private key as PEM text, instead of a file.").sensitive();
    SSL_KEYSTORE_LOCATION: Option<String> = text("ssl.keystore.location",
        "A PEM, PKCS#12 or JKS file with the broker's certificate, its issuers and its private key. New connections use a changed file without a restart.");
    SSL_KEYSTORE_PASSWORD: Option<String> = text("ssl.keystore.password",
        "The password of a PKCS#12 or JKS keystore.").sensitive();
    SSL_KEYSTORE_TYPE: String = key("ssl.keystore.type", Kind::Text(Some("PEM"), Valid::Any),
        "The format of the keystore: PEM, PKCS12 or JKS. The file's content decides among these.");
    SSL_PRINCIPAL_MAPPING_RULES: String = key("ssl.principal.mapping.rules", Kind::Text(Some("DEFAULT"), Valid::Any),
        "Rules that turn the subject of a client certificate into a user name, as RULE:pattern/replacement/[LU] (KIP-371). DEFAULT is the whole subject.");
    SSL_SNI_KEYSTORE_LOCATIONS: Vec<String> = list("ssl.sni.keystore.locations", "",
        "Further files like 'ssl.keystore.location'. A client gets the first certificate that fits the host name it asks for.");
    SSL_TRUSTSTORE_CERTIFICATES: Option<String> = text("ssl.truststore.certificates",
        "The CAs of client certificates as PEM text, instead of a file.").sensitive();
    SSL_TRUSTSTORE_LOCATION: Option<String> = text("ssl.truststore.location",
        "A PEM, PKCS#12 or JKS file with the CAs of client certificates. It is read again when it changes.");
    SSL_TRUSTSTORE_PASSWORD: Option<String> = text("ssl.truststore.password",
        "The password of a PKCS#12 or JKS truststore.").sensitive();
    SSL_TRUSTSTORE_TYPE: String = key("ssl.truststore.type", Kind::Text(Some("PEM"), Valid::Any),
        "The format of the truststore: PEM, PKCS12 or JKS. The file's content decides among these.");
    SUPER_USERS: Option<String> = text("super.users",
        "Principals that may do everything, separated by semicolons, as User:admin;User:ops. One that the cluster's value lacks counts only from this broker's machine.");
}

/// Splits `listener.name.NAME.KEY` into the listener's name and the key, if that key can be set for one listener.
///
/// Kafka also has the form `listener.name.NAME.MECHANISM.KEY`. The mechanism is dropped; see [`mechanism_prefix`].
#[must_use]
pub fn listener_key(name: &str) -> Option<(&str, &'static Key)> {
    let (listener, rest) = split_listener(name)?;
    let key = SECURITY_KEYS.iter().find(|key| key.name == rest)?;
    let is_of_listener =
        rest.starts_with("ssl.") || rest.starts_with("sasl.") || rest == CONNECTIONS_MAX_REAUTH_MS.name;
    is_of_listener.then_some((listener, key))
}

/// Returns the mechanism and its dot in `listener.name.NAME.MECHANISM.connections.max.reauth.ms`, and an empty text for
/// any other name. Only this key has a value for each mechanism (KIP-368).
#[must_use]
pub fn mechanism_prefix(name: &str) -> &str {
    let rest = name.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.'));
    rest.and_then(|(_, rest)| rest.strip_suffix(CONNECTIONS_MAX_REAUTH_MS.name)).unwrap_or_default()
}

/// Splits `listener.name.NAME.KEY` into the listener's name and the rest, without the name of a mechanism.
pub(super) fn split_listener(name: &str) -> Option<(&str, &str)> {
    const MECHANISMS: [&str; 5] = ["gssapi.", "oauthbearer.", "plain.", "scram-sha-256.", "scram-sha-512."];
    let (listener, rest) = name.strip_prefix("listener.name.")?.split_once('.')?;
    Some((listener, MECHANISMS.iter().find_map(|mechanism| rest.strip_prefix(mechanism)).unwrap_or(rest)))
}
