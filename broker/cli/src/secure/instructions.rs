//! The settings for clients, and the text that `millrace secure` prints.

use std::path::{Path, PathBuf};

use millrace_server::config::security_dir;

use super::hosts::Hosts;

/// The key names of a family of clients. The client of Millrace reads both.
#[derive(Debug, Clone, Copy)]
pub(super) enum Dialect {
    Java,
    Librdkafka,
}

impl Dialect {
    /// Returns the file with the settings of the user `name`.
    pub(super) fn file(self, root: &Path, name: &str) -> PathBuf {
        let extension = match self {
            Self::Java => "properties",
            Self::Librdkafka => "librdkafka.conf",
        };
        root.join("clients").join(format!("{name}.{extension}"))
    }
}

/// Returns the settings with which a client logs in as `user`.
pub(super) fn settings(dialect: Dialect, root: &Path, broker: Option<&Hosts>, user: &str, password: &str) -> String {
    let ca = root.join("clients").join(security_dir::CA).display().to_string();
    let rest = match dialect {
        Dialect::Java => format!(
            "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"{user}\" password=\"{password}\";\nssl.truststore.type=PEM\nssl.truststore.location={}\n",
            escaped(&ca)
        ),
        Dialect::Librdkafka => format!("sasl.username={user}\nsasl.password={password}\nssl.ca.location={ca}\n"),
    };
    format!("bootstrap.servers={}:9092\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n{rest}", host(broker))
}

/// Returns the text to print. `certificates` has one line for each certificate. The text has no password, since
/// terminals and the logs of deployment jobs keep it.
pub(super) fn text(root: &Path, certificates: &[String], broker: Option<&Hosts>, user: &str) -> String {
    let folder = quoted(&root.join("brokers").join(broker.map(Hosts::folder).unwrap_or_default()));
    let [java, librdkafka] = [Dialect::Java, Dialect::Librdkafka].map(|dialect| quoted(&dialect.file(root, user)));
    let shown = |dialect| {
        let settings = settings(dialect, root, broker, user, "PASSWORD");
        settings.lines().map(|line| format!("  {line}\n")).collect::<String>()
    };
    format!(
        "{}\n\n\
         Copy each folder in brokers/ to its broker, and add one flag to the broker's command:\n  \
         millrace --secure {folder}\n\
         A running broker reads a replaced certificate by itself. Keep authority.pem away from the brokers.\n\n\
         The password of {user} is in both files below. This user may do everything, also in the console at \
         https://{}:9644/.\n\
         Other machines reach a broker and its console only with --listen HOST:9092 and --admin HOST:9644.\n\n\
         Millrace's commands, and `Security::from_file` in its client crate:\n  \
         export MILLRACE_CLIENT_CONFIG={java}\n  \
         millrace user add alice --generate\n  \
         millrace acl add --principal alice --producer --topic orders\n\n\
         Java clients, and Kafka's tools with --command-config {java}:\n{}\n\
         librdkafka, and kcat with -F {librdkafka}:\n{}",
        certificates.join("\n"),
        host(broker),
        shown(Dialect::Java),
        shown(Dialect::Librdkafka),
    )
}

/// Returns a name of the broker that can stand before a port.
fn host(broker: Option<&Hosts>) -> String {
    let name = broker.and_then(|hosts| hosts.all().iter().find(|name| !name.starts_with('*')));
    match name.map_or("localhost", String::as_str) {
        ipv6 if ipv6.contains(':') => format!("[{ipv6}]"),
        name => name.to_owned(),
    }
}

/// Returns `text` as the value of a Java property. Java reads these files as ISO 8859-1.
fn escaped(text: &str) -> String {
    let unit = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().map(unit).collect()
}

/// Returns `path` as one word of a shell.
fn quoted(path: &Path) -> String {
    millrace_types::shell::word(&path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_stays_one_value() {
        assert_eq!(escaped("/ä\\\n b"), r"/\u00e4\u005c\u000a b");
        assert_eq!(quoted(Path::new("/a b/it's")), r"'/a b/it'\''s'");
    }
}
