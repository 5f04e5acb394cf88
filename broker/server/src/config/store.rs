//! The store of tiered storage in the configuration.

use std::path::Path;

use millrace_metadata::config::{BrokerConfig, LOG_DIR, REMOTE_STORE_URL};
use millrace_stores::StoreOptions;

use crate::error::StartError;

/// Checks the settings of the store, without calling it. A lone broker that names none gets a folder in its data
/// directory. A member of a cluster does not, since the other brokers could not read that folder, unless it has
/// records there from its time alone.
pub(super) fn with_store(broker: BrokerConfig, is_alone: bool) -> Result<BrokerConfig, StartError> {
    // After "./", no relative path looks like a URL.
    let folder: std::path::PathBuf = Path::new(".").join(broker.get(LOG_DIR)).join("remote").components().collect();
    if broker.configured(REMOTE_STORE_URL).is_some() || !(is_alone || folder.is_dir()) {
        StoreOptions::of(&broker).as_ref().map(millrace_stores::open).transpose()?;
        return Ok(broker);
    }
    BrokerConfig::new(broker.iter().chain([(REMOTE_STORE_URL.name, &*folder.to_string_lossy())]))
        .map_err(|source| StartError::InvalidValue { location: LOG_DIR.name.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_has_the_default_store_only_if_it_exists() {
        let data = tempfile::tempdir().unwrap();
        let config = BrokerConfig::new([("log.dir", data.path().to_str().unwrap())]).unwrap();
        let folder = data.path().join("remote");
        let url = || with_store(config.clone(), false).unwrap().get(REMOTE_STORE_URL);
        assert_eq!(url(), None);
        std::fs::create_dir(&folder).unwrap();
        assert_eq!(url().as_deref(), folder.to_str());
    }
}
