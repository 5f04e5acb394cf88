//! Reads a client's security settings under the names that Kafka's Java client and librdkafka give them.

use millrace_types::{SaslMechanism, Secret, SecurityProtocol};

use super::tls::Source;
use super::{Sasl, Security, Tls, jaas};
use crate::error::Result;
use crate::properties::{Properties, joined};

pub(crate) const PROTOCOL: &str = "security.protocol";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const VERSIONS: &str = "ssl.enabled.protocols";

/// Keys that templates have even for plaintext, so they do not show that the author expects TLS.
const TUNING: [&str; 3] = ["ssl.protocol", VERSIONS, "ssl.endpoint.identification.algorithm"];

/// The keys that a file may have for the settings of security. The last three are for Java's client alone.
pub(crate) const KEYS: [&str; 25] = [
    PROTOCOL,
    TOKEN_URL,
    VERSIONS,
    "ssl.truststore.password",
    "ssl.keystore.password",
    "ssl.key.password",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.jaas.config",
    "sasl.username",
    "sasl.password",
    "ssl.truststore.location",
    "ssl.truststore.certificates",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.keystore.location",
    "ssl.keystore.certificate.chain",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.keystore.key",
    "ssl.key.location",
    "ssl.key.pem",
    "ssl.truststore.type",
    "ssl.keystore.type",
    "sasl.login.callback.handler.class",
];

impl Security {
    /// Reads [`KEYS`]. The caller checks the other keys.
    pub(crate) fn of_known_keys(properties: &Properties) -> Result<Self> {
        let Some(protocol) = properties.get(PROTOCOL) else {
            // Kafka's clients would fall back to plaintext here, although the author of the file expects protection.
            let mut keys = properties.keys().filter(|key| !TUNING.contains(key));
            return match keys.find(|key| key.starts_with("ssl.") || key.starts_with("sasl.")) {
                Some(_) => Err(properties.invalid(PROTOCOL, "is missing: use SSL, SASL_SSL or SASL_PLAINTEXT")),
                None => Ok(Self::new()),
            };
        };
        let protocol: SecurityProtocol =
            protocol.parse().map_err(|error| properties.invalid(PROTOCOL, &format!("is invalid: {error}")))?;
        match (protocol.has_tls().then(|| tls(properties)), protocol.has_sasl().then(|| sasl(properties))) {
            (Some(Err(first)), Some(Err(second))) => Err(joined(&[first, second])),
            (tls, sasl) => Ok(Self { tls: tls.transpose()?, sasl: sasl.transpose()? }),
        }
    }
}

fn tls(properties: &Properties) -> Result<Tls> {
    let source = |files: [&str; 2], texts: [&str; 2]| {
        let file = || files.iter().find_map(|key| properties.get(key)).map(|it| Source::File(properties.path(it)));
        texts.iter().find_map(|key| properties.get(key)).map(|text| Source::Text(text.into())).or_else(file)
    };
    let authorities = match properties.get("ssl.ca.location") {
        // This is librdkafka's word for the authorities of the operating system.
        Some("probe") => None,
        _ => source(["ssl.ca.location", "ssl.truststore.location"], ["ssl.ca.pem", "ssl.truststore.certificates"]),
    };
    let certificate = source(
        ["ssl.certificate.location", "ssl.keystore.location"],
        ["ssl.certificate.pem", "ssl.keystore.certificate.chain"],
    );
    let key = source(["ssl.key.location", "ssl.keystore.location"], ["ssl.key.pem", "ssl.keystore.key"]);
    let identity = match (certificate, key) {
        (None, None) => None,
        (None, Some(_)) => return Err(properties.invalid("ssl.certificate.location", "is missing, but a key is set")),
        (Some(certificate), key) => Some((certificate.clone(), key.unwrap_or(certificate))),
    };
    let [truststore_password, keystore_password, key_password] =
        ["ssl.truststore.password", "ssl.keystore.password", "ssl.key.password"]
            .map(|key| Secret::<String>::from(properties.get(key).unwrap_or_default()));
    let versions = properties.get(VERSIONS).unwrap_or_default().replace('_', ".");
    let needs_tls13 = versions.contains("1.3") && !versions.contains("1.2");
    Ok(Tls { authorities, identity, truststore_password, keystore_password, key_password, needs_tls13 })
}

fn sasl(properties: &Properties) -> Result<Sasl> {
    let named = ["sasl.mechanism", "sasl.mechanisms"].into_iter().find_map(|key| Some((key, properties.get(key)?)));
    let mechanism = match named {
        Some((key, name)) => name.parse().map_err(|error| properties.invalid(key, &format!("is invalid: {error}")))?,
        None => SaslMechanism::ScramSha256,
    };
    let with_password: fn(String, Secret) -> Sasl = match mechanism {
        SaslMechanism::Plain => Sasl::plain,
        SaslMechanism::ScramSha256 => Sasl::scram_sha_256,
        SaslMechanism::ScramSha512 => Sasl::scram_sha_512,
        SaslMechanism::OAuthBearer => return token_file(properties),
    };
    let (user, password) = user_and_password(properties)?;
    Ok(with_password(user, password))
}

fn token_file(properties: &Properties) -> Result<Sasl> {
    let path = properties.get(TOKEN_URL).and_then(|url| url.strip_prefix("file:"));
    let path = path.ok_or_else(|| properties.invalid(TOKEN_URL, "must be file:PATH, a file that holds the token"))?;
    Ok(Sasl::token_file(properties.path(path.strip_prefix("//").unwrap_or(path))))
}

fn user_and_password(properties: &Properties) -> Result<(String, Secret)> {
    const JAAS: &str = "sasl.jaas.config";
    match (properties.get("sasl.username"), properties.get(JAAS)) {
        (Some(user), _) => {
            let password = properties.get_verbatim("sasl.password");
            Ok((user.to_owned(), password.ok_or_else(|| properties.invalid("sasl.password", "is missing"))?.into()))
        }
        (None, Some(text)) => {
            // The module's class is ignored, because `sasl.mechanism` already says the same.
            let modules = jaas::parse(text).unwrap_or_default();
            let option = |name: &str| match modules.as_slice() {
                [module] => module.options.get(name).cloned(),
                _ => None,
            };
            let found = option("username").map(|user| user.expose().clone()).zip(option("password"));
            let form = r#"must have the form: LoginModule required username="NAME" password="PASSWORD";"#;
            found.ok_or_else(|| properties.invalid(JAAS, form))
        }
        (None, None) => Err(properties.invalid("sasl.username", "is missing, and so is sasl.jaas.config")),
    }
}
