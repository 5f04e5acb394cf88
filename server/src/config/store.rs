//! The store of tiered storage in the configuration.

use std::path::Path;

use millrace_metadata::config::BrokerConfig;
use millrace_stores::StoreOptions;

use crate::error::StartError;

/// The key that names the store.
pub(super) const URL: &str = "remote.store.url";

/// Checks the settings of the store, without calling it. A lone broker that names none gets a folder in its data
/// directory. A member of a cluster does not, since the other brokers could not read that folder.
pub(super) fn with_store(broker: BrokerConfig, is_alone: bool) -> Result<BrokerConfig, StartError> {
    if broker.get(URL).is_some() || !is_alone {
        StoreOptions::of(&broker).as_ref().map(millrace_stores::open).transpose()?;
        return Ok(broker);
    }
    // After "./", no relative path looks like a URL.
    let folder: std::path::PathBuf =
        Path::new(".").join(broker.value("log.dir").unwrap_or_default()).join("remote").components().collect();
    BrokerConfig::new(broker.iter().chain([(URL, &*folder.to_string_lossy())]))
        .map_err(|source| StartError::InvalidValue { place: "log.dir".to_owned(), source })
}
