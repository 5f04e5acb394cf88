//! The flags for TLS and the login, which every command that connects to a broker has.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use clap::Args;
use millrace_client::Security;
use millrace_client::properties::Properties;
use millrace_types::{SaslMechanism, Secret, SecurityProtocol};

use super::error::CliError;
use super::password;
use super::printer::complain;

/// The heading of the other flags that these commands share.
pub const SHARED: &str = "Shared options";

const PROTOCOL: &str = "security.protocol";
/// The prefix of the keys of named clusters.
const PROFILE: &str = "profile.";

/// Flags for TLS and the login. They override the settings in the file.
#[derive(Debug, Clone, Default, Args)]
pub(super) struct SecurityFlags {
    /// A properties file with the settings of TLS and SASL, in the names of Java or librdkafka.
    #[arg(long, visible_alias = "command-config", env = "MILLRACE_CLIENT_CONFIG", value_name = "FILE")]
    #[arg(global = true, help_heading = "Security")]
    client_config: Option<OsString>,
    /// Use the cluster with this name: only the file's keys that begin with profile.NAME. apply.
    #[arg(long, env = "MILLRACE_CLIENT_PROFILE", value_name = "NAME", global = true, help_heading = "Security")]
    profile: Option<String>,
    /// Log in as this user. The password comes from MILLRACE_PASSWORD, or else from a prompt.
    #[arg(long, value_name = "NAME", global = true, help_heading = "Security")]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// Connect with TLS, and trust the certificate authorities in this PEM file.
    #[arg(long, value_name = "FILE", global = true, help_heading = "Security")]
    tls_ca: Option<PathBuf>,
    /// Connect with TLS, and trust the certificate authorities of this machine.
    #[arg(long, global = true, help_heading = "Security")]
    tls: bool,
    /// The result of reading the file and the password. A command may connect many times, but must ask only once.
    #[arg(skip)]
    settings: Arc<OnceLock<Result<Settings, CliError>>>,
}

/// The combination of the flags and the file.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) security: Security,
    /// `bootstrap.servers` of the file.
    pub(super) bootstrap: Option<String>,
    /// `admin.url` of the file: addresses of the admin interface, separated by commas.
    pub(super) admin: Option<String>,
    /// Whether the file says SASL_PLAINTEXT, and so accepts that a password crosses the network unencrypted.
    pub(super) trusts_network: bool,
}

impl SecurityFlags {
    /// Returns the settings. The first call reads the file, and may ask for the password.
    ///
    /// # Errors
    /// The file is invalid, or there is no password.
    pub(super) fn settings(&self) -> Result<&Settings, CliError> {
        self.settings.get_or_init(|| self.resolve(password::of_login)).as_ref().map_err(Clone::clone)
    }

    fn resolve(&self, password_of: impl FnOnce(&str) -> Result<Secret, CliError>) -> Result<Settings, CliError> {
        // Treat an empty value as not given, since Docker Compose passes unset variables as empty ones.
        let file = self.client_config.as_deref().filter(|file| !file.is_empty());
        let mut properties = file.map(|file| Properties::read(Path::new(file))).transpose()?.unwrap_or_default();
        select(&mut properties, self.profile.as_deref().filter(|name| !name.is_empty()))?;
        // Commands read only the addresses, TLS and the login, so no other key stops them.
        for warning in properties.warnings() {
            complain(&format!("warning: {warning}"));
        }
        let bootstrap = properties.bootstrap_servers();
        let of_file = properties.get(PROTOCOL).and_then(|name| name.parse::<SecurityProtocol>().ok());
        if of_file.is_none() && properties.keys().any(|key| is_about_security(key) && properties.get(key).is_some()) {
            // The flags must not turn a file with a missing or misspelled protocol into one without TLS.
            Security::try_from(&properties)?;
        }
        let has_tls = self.tls || self.tls_ca.is_some() || of_file.is_some_and(SecurityProtocol::has_tls);
        if !has_tls {
            // Once the protocol is set below, plaintext looks like the choice of the file's author.
            properties.check_security()?;
        }
        let has_sasl = self.user.is_some() || of_file.is_some_and(SecurityProtocol::has_sasl);
        let mut protocols = SecurityProtocol::EVERY.iter();
        let protocol = protocols.find(|protocol| (protocol.has_tls(), protocol.has_sasl()) == (has_tls, has_sasl));
        properties.set(PROTOCOL, protocol.map_or("", |protocol| protocol.name()));
        if let Some(path) = &self.tls_ca {
            properties.set("ssl.ca.location", std::path::absolute(path)?.display().to_string());
            clear(&mut properties, &["ssl.ca.pem", "ssl.truststore.certificates"]);
        }
        if let Some(user) = &self.user {
            properties.set("sasl.username", user.as_str());
            clear(&mut properties, &["sasl.password"]);
            if uses_tokens(&properties) {
                clear(&mut properties, &MECHANISM_KEYS);
            }
        }
        if has_sasl
            && !uses_tokens(&properties)
            && let (Some(user), None) = (properties.get("sasl.username"), properties.get("sasl.password"))
        {
            let password = password_of(user)?;
            properties.set("sasl.password", password);
        }
        Ok(Settings {
            security: Security::try_from(&properties)?,
            bootstrap,
            admin: properties.get("admin.url").map(str::to_owned),
            trusts_network: of_file == Some(SecurityProtocol::SaslPlaintext),
        })
    }
}

/// Keeps the keys of `profile` without their prefix, or else the keys of no profile. A profile inherits nothing, so that
/// one cluster never gets the password of another.
fn select(properties: &mut Properties, profile: Option<&str>) -> Result<(), CliError> {
    let keys = properties.keys().filter(|key| profile.is_some() || key.starts_with(PROFILE));
    let keys: Vec<String> = keys.map(str::to_owned).collect();
    let values: Vec<Option<Secret>> = keys.iter().map(|key| properties.remove(key)).collect();
    let Some(profile) = profile else { return Ok(()) };
    let mut names = BTreeSet::new();
    for (key, value) in keys.iter().zip(values) {
        let Some((name, key)) = key.strip_prefix(PROFILE).and_then(|key| key.split_once('.')) else { continue };
        names.insert(name);
        if name == profile
            && let Some(value) = value
        {
            properties.set(key, value);
        }
    }
    if names.contains(profile) {
        return Ok(());
    }
    let known = if names.is_empty() { "none".to_owned() } else { Vec::from_iter(names).join(", ") };
    Err(CliError::new(format!("--client-config names no file with keys {PROFILE}{profile}.KEY; its profiles: {known}")))
}

const MECHANISM_KEYS: [&str; 2] = ["sasl.mechanism", "sasl.mechanisms"];

fn is_about_security(key: &str) -> bool {
    key == PROTOCOL || key.starts_with("ssl.") || key.starts_with("sasl.")
}

fn uses_tokens(properties: &Properties) -> bool {
    MECHANISM_KEYS.iter().find_map(|key| properties.get(key)?.parse().ok()) == Some(SaslMechanism::OAuthBearer)
}

fn clear(properties: &mut Properties, keys: &[&str]) {
    keys.iter().for_each(|key| properties.set(key, ""));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(file: &str, user: Option<&str>, tls: bool) -> Result<Settings, CliError> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("client.properties");
        std::fs::write(&path, file).unwrap();
        let flags =
            SecurityFlags { client_config: Some(path.into()), user: user.map(Into::into), tls, ..Default::default() };
        flags.resolve(|user| Ok(format!("typed by {user}").into()))
    }

    #[test]
    fn a_profile_has_only_its_own_keys() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = "bootstrap.servers=a:1\nsecurity.protocol=SASL_SSL\nsasl.username=a\nsasl.password=stored\n\
                     profile.test.bootstrap.servers=b:1\nprofile.live.bootstrap.servers=c:1\nprofile.live.security.protocol=SSL";
        std::fs::write(&file, lines).unwrap();
        let resolve = |profile: &str| {
            let client_config = Some(file.path().into());
            let flags = SecurityFlags { client_config, profile: Some(profile.into()), ..Default::default() };
            flags.resolve(|_| panic!("no password is missing"))
        };
        for (profile, address, protocol) in
            [("", "a:1", "SASL_SSL"), ("test", "b:1", "PLAINTEXT"), ("live", "c:1", "SSL")]
        {
            let Settings { security, bootstrap, .. } = resolve(profile).unwrap();
            assert_eq!((bootstrap.as_deref(), security.protocol().name()), (Some(address), protocol));
        }
        assert!(resolve("tset").unwrap_err().to_string().ends_with("live, test"));
    }

    #[test]
    fn flags_add_to_the_file_and_never_remove_tls() {
        let full = "security.protocol=SASL_SSL\nsasl.username=a\nsasl.password=stored";
        for (file, user, tls, protocol, password) in [
            ("", None, false, "PLAINTEXT", None),
            ("", None, true, "SSL", None),
            ("kafka.security.protocol=SSL\nlingr.ms=1", None, true, "SSL", None),
            ("", Some("b"), false, "SASL_PLAINTEXT", Some("typed by b")),
            ("security.protocol=SSL", Some("b"), false, "SASL_SSL", Some("typed by b")),
            ("security.protocol=SASL_SSL\nsasl.username=a", None, false, "SASL_SSL", Some("typed by a")),
            (
                "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER",
                Some("b"),
                false,
                "SASL_SSL",
                Some("typed by b"),
            ),
            (full, None, false, "SASL_SSL", Some("stored")),
            (full, Some("b"), false, "SASL_SSL", Some("typed by b")),
        ] {
            let Settings { security, trusts_network, .. } = resolve(file, user, tls).unwrap();
            let login = security.sasl().and_then(|sasl| sasl.credentials()?.user_and_password());
            assert_eq!(login.map(|(_, password)| password.expose().as_str()), password, "{file}");
            assert_eq!((security.protocol().name(), trusts_network), (protocol, false), "{file}");
        }
        for file in [
            "ssl.ca.location=ca.pem",
            "security.protocol=SASL_TLS",
            "securty.protocol=SSL",
            "kafka.security.protocol=SSL",
        ] {
            assert!(resolve(file, Some("b"), false).unwrap_err().to_string().contains(PROTOCOL), "{file}");
        }
    }
}
