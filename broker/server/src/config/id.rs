//! The settings that identify a broker: its data directory, id and rack. The id may come from the data directory, and
//! the rack from the cluster file.

use std::path::PathBuf;

use millrace_metadata::config::{BROKER_ID, BROKER_RACK, BrokerConfig, CLUSTER_ID, NODE_ID};
use millrace_types::BrokerId;

use super::{Config, Members};
use crate::error::StartError;

/// The longest cluster id, in bytes. It is sent in the handshake between brokers.
pub(super) const MAX_CLUSTER_ID: usize = 255;

impl Config {
    /// The data directory as an absolute path, for messages.
    pub fn absolute_data_dir(&self) -> PathBuf {
        std::path::absolute(&self.data_dir).unwrap_or_else(|_| self.data_dir.clone())
    }

    /// The id that the operator has set; `None` if it is the default.
    pub(crate) fn configured_id(&self) -> Option<BrokerId> {
        self.broker.configured(NODE_ID).or_else(|| self.broker.configured(BROKER_ID)).map(|_| own_id(&self.broker))
    }

    /// Sets `node.id` to `id`, the broker id that belongs to the data directory, so that all cores and tools see it.
    pub(crate) fn set_id(&mut self, id: BrokerId) -> Result<(), StartError> {
        let id = id.to_string();
        self.broker = BrokerConfig::new(self.broker.iter().chain([(NODE_ID.name, id.as_str())]))
            .map_err(|source| StartError::InvalidValue { location: "data directory".to_owned(), source })?;
        Ok(())
    }
}

pub(crate) fn own_id(broker: &BrokerConfig) -> BrokerId {
    BrokerId(i32::try_from(broker.get(NODE_ID)).unwrap_or(i32::MAX))
}

/// Refuses a `cluster.id` that the messages between brokers could not hold.
pub(super) fn check_cluster_id(broker: &BrokerConfig) -> Result<(), StartError> {
    if broker.configured(CLUSTER_ID).is_some_and(|id| id.len() > MAX_CLUSTER_ID) {
        return Err(StartError::Contradiction(format!("`cluster.id` has 1 to {MAX_CLUSTER_ID} bytes")));
    }
    Ok(())
}

/// Copies this broker's rack from the cluster file to `broker.rack`, unless that key is set, so that tools which read
/// the broker's configuration see the rack.
pub(super) fn with_rack(broker: BrokerConfig, members: Option<&Members>) -> Result<BrokerConfig, StartError> {
    let told = members.and_then(|members| members.brokers.get(&own_id(&broker))?.rack.as_deref());
    let Some(rack) = told.filter(|_| broker.get(BROKER_RACK).is_none_or(|rack| rack.is_empty())) else {
        return Ok(broker);
    };
    BrokerConfig::new(broker.iter().chain([(BROKER_RACK.name, rack)]))
        .map_err(|source| StartError::InvalidValue { location: "cluster file".to_owned(), source })
}
