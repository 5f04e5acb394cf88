//! Rebuilds the state from the log. Each record has the whole value of its key.

use std::sync::Arc;

use bytes::Bytes;

use crate::consumer::Change;
use crate::group::Group;
use crate::record::{ConsumerKey, FormatError, GroupValue, Key, OffsetValue};
use crate::share::ShareKey;
use crate::streams_group::{self, StreamsKey};

use super::{GroupShard, import, topic_ids};

/// Why a record cannot be replayed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// The key is not in Kafka's format.
    #[error("the key of a record of __consumer_offsets cannot be read")]
    Key(#[source] FormatError),
    /// The value is not in Kafka's format.
    #[error("the value of a record of __consumer_offsets cannot be read: {key:?}")]
    Value {
        /// The key of the record.
        key: Key,
        /// Why the value could not be decoded.
        #[source]
        source: FormatError,
    },
}

impl GroupShard {
    /// Applies a record of the log. Records of unknown types are skipped.
    ///
    /// # Errors
    /// When the record is not in Kafka's format. The shard does not change then.
    pub fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), ReplayError> {
        let consumer_key = ConsumerKey::decode(key).map_err(ReplayError::Key)?;
        let share_key = ShareKey::decode(key).map_err(ReplayError::Key)?;
        let streams_key = StreamsKey::decode(key).map_err(ReplayError::Key)?;
        let topic = topic_ids::decode_key(key).map_err(ReplayError::Key)?;
        let key = Key::decode(key).map_err(ReplayError::Key)?;
        let fail = |source| ReplayError::Value { key: key.clone(), source };
        match &key {
            Key::Other(import::FLOOR_KEY) => self.replay_floor(value).map_err(fail)?,
            Key::Other(_) => {
                if let Some(topic) = topic {
                    return self.replay_topic_id(topic, value).map_err(fail);
                }
                if let Some((group, part)) = share_key {
                    return self.shares.replay(&group, part, value).map_err(fail);
                }
                if let Some((group, part)) = streams_key {
                    let change = streams_group::Change::decode(part, value).map_err(fail)?;
                    let value = value.map(Bytes::copy_from_slice);
                    self.apply(&group, value.is_some(), |group| group.apply_streams(|it| it.replay(change, value)));
                    return Ok(());
                }
                let Some((group, part)) = consumer_key else { return Ok(()) };
                let change = Change::decode(part, value).map_err(fail)?;
                let value = value.map(Bytes::copy_from_slice);
                self.apply(&group, value.is_some(), |group| group.apply_consumer(|group| group.replay(change, value)));
            }
            Key::Offset { group, topic, partition } => {
                let value = value.map(OffsetValue::decode).transpose().map_err(fail)?;
                self.apply(group, value.is_some(), |group| group.apply_offset(topic, *partition, value));
            }
            Key::Group(group) => {
                let decoded = value.map(GroupValue::decode).transpose().map_err(fail)?;
                match (value, decoded) {
                    (Some(raw), Some(value)) => {
                        self.apply(group, true, |group| group.apply_metadata(raw, value));
                    }
                    _ => self.apply(group, false, Group::apply_deletion),
                }
            }
        }
        Ok(())
    }

    /// Applies `change` to the group `id`. If the group does not exist, creates it first when `creates` is set, and
    /// otherwise does nothing. `creates` is false for tombstones.
    pub(super) fn apply(&mut self, id: &Arc<str>, creates: bool, change: impl FnOnce(&mut Group)) {
        if creates && !self.groups.contains_key(id) {
            self.groups.insert(id.clone(), Group::new(id.clone()));
        }
        let Some(group) = self.groups.get_mut(id) else { return };
        let before = group.usage();
        let catalog = &*self.catalog;
        let charges = self.config.pools.renew(group.charges.take(), catalog.version(), || catalog.group_owner(id));
        change(group);
        group.charge(charges);
        self.usage.change(before, group.usage());
        if group.is_unused() {
            self.groups.remove(id);
        }
    }
}
