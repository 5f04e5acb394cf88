//! Sets the keys of keystores and truststores from the variables and folders of Kafka's images.

use std::path::Path;

use millrace_metadata::config::{
    SSL_CLIENT_AUTH, SSL_KEY_LOCATION, SSL_KEY_PASSWORD, SSL_KEYSTORE_CERTIFICATE_CHAIN, SSL_KEYSTORE_LOCATION,
    SSL_KEYSTORE_PASSWORD, SSL_TRUSTSTORE_CERTIFICATES, SSL_TRUSTSTORE_LOCATION, SSL_TRUSTSTORE_PASSWORD,
};

use super::inputs::{Inputs, content};
use crate::config::layers::{Origin, Setting, Values};
use crate::error::StartError;

/// The folder to which the file names of Apache's and Confluent's images are relative.
const SECRETS: &str = "/etc/kafka/secrets";

/// Sets the keys that no other source has set. `listeners` are the names of the listeners with TLS.
pub(super) fn read(inputs: &mut Inputs, values: &mut Values, listeners: &[&str]) -> Result<(), StartError> {
    let is_pem = inputs.get("KAFKA_TLS_TYPE").is_some_and(|kind| kind.value.eq_ignore_ascii_case("PEM"));
    let extensions = if is_pem { ["pem", "jks"] } else { ["jks", "pem"] };
    let [keystore, truststore] = ["keystore", "truststore"].map(|store| {
        extensions.iter().find_map(|extension| inputs.mounted(&format!("certs/kafka.{store}.{extension}")))
    });
    imply(values, SSL_CLIENT_AUTH.name, inputs.get("KAFKA_TLS_CLIENT_AUTH"));
    for name in listeners {
        let key = format!("listener.name.{}.{SSL_CLIENT_AUTH}", name.to_ascii_lowercase());
        imply(values, &key, inputs.get(&format!("KAFKA_TLS_{name}_CLIENT_AUTH")));
    }
    // Bitnami's image demands certificates from clients by default.
    let demand = keystore.clone().filter(|_| inputs.is_bitnami);
    imply(values, SSL_CLIENT_AUTH.name, demand.map(|store| Setting { value: "required".to_owned(), ..store }));

    let in_secrets =
        |name: Setting| Setting { value: Path::new(SECRETS).join(&name.value).display().to_string(), ..name };
    let is_unset = |values: &Values, keys: [&str; 2]| keys.iter().all(|key| values.location(key).is_none());
    if is_unset(values, [SSL_KEYSTORE_LOCATION.name, SSL_KEYSTORE_CERTIFICATE_CHAIN.name]) {
        let store = inputs.get("KAFKA_SSL_KEYSTORE_FILENAME").map(in_secrets).or(keystore);
        if store.as_ref().is_some_and(|store| Path::new(&store.value).ends_with("certs/kafka.keystore.pem")) {
            imply(values, SSL_KEY_LOCATION.name, inputs.mounted("certs/kafka.keystore.key"));
        }
        imply(values, SSL_KEYSTORE_LOCATION.name, store);
    }
    let mut passwords = vec![(SSL_KEYSTORE_PASSWORD.name, "KEYSTORE"), (SSL_KEY_PASSWORD.name, "KEY")];
    let asks_clients = values
        .known
        .iter()
        .any(|(key, setting)| key.ends_with(SSL_CLIENT_AUTH.name) && !setting.value.eq_ignore_ascii_case("none"));
    if asks_clients {
        passwords.push((SSL_TRUSTSTORE_PASSWORD.name, "TRUSTSTORE"));
        if is_unset(values, [SSL_TRUSTSTORE_LOCATION.name, SSL_TRUSTSTORE_CERTIFICATES.name]) {
            let named = inputs.get("KAFKA_SSL_TRUSTSTORE_FILENAME").or_else(|| inputs.get("KAFKA_TLS_TRUSTSTORE_FILE"));
            imply(values, SSL_TRUSTSTORE_LOCATION.name, named.map(in_secrets).or(truststore));
        }
    }
    passwords.retain(|(key, _)| values.location(key).is_none());
    for (key, store) in passwords {
        let password = match inputs.get(&format!("KAFKA_SSL_{store}_CREDENTIALS")) {
            Some(file) => Some(content(&Path::new(SECRETS).join(&file.value), &file)?),
            None => inputs.secret("KAFKA_CERTIFICATE_PASSWORD")?,
        };
        imply(values, key, password);
    }
    Ok(())
}

fn imply(values: &mut Values, key: &str, setting: Option<Setting>) {
    if let Some(Setting { value, location, .. }) = setting.filter(|_| values.location(key).is_none()) {
        values.set(key, &value, location, Origin::Flag);
    }
}
