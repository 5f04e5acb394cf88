//! The encoding of entries.
//!
//! A change is encoded as an envelope `{kind, version, minReader, required, body}` with a JSON body, so that releases
//! can read each other's entries:
//!
//! - A reader that does not know the kind, or is older than `minReader`, refuses a required change and ignores an
//!   optional one.
//! - A reader ignores unknown fields of a body. A release that adds a field which must not be ignored has to raise
//!   `minReader`.

use std::collections::BTreeMap;

use millrace_types::{BrokerId, TopicId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::{Change, Entry, EntryError, NewAssignments, TopicRecord};
use crate::identity::Acceptor;
use crate::membership::{FEATURE_LEVEL, MembershipChange};
use crate::reassignment::TopicTargets;
use crate::topic::Assignment;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Envelope {
    kind: String,
    version: u16,
    min_reader: u16,
    #[serde(default = "required")]
    required: bool,
    /// The change as raw JSON text. A parsed JSON value would not keep the fields in declaration order.
    body: Box<RawValue>,
}

const fn required() -> bool {
    true
}

#[derive(Serialize, Deserialize)]
struct GenesisBody {
    #[serde(rename = "clusterId")]
    cluster_id: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    acceptors: Vec<Acceptor>,
    #[serde(default, skip_serializing_if = "crate::broker::is_zero")]
    level: u16,
}

#[derive(Serialize, Deserialize)]
struct AcceptorsBody {
    acceptors: Vec<Acceptor>,
}

#[derive(Serialize, Deserialize)]
struct DeleteTopicBody {
    id: TopicId,
}

#[derive(Serialize, Deserialize)]
struct TopicConfigBody {
    id: TopicId,
    overrides: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
struct BrokerConfigBody {
    broker: Option<BrokerId>,
    overrides: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
struct ClientMetricsBody {
    name: String,
    overrides: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
struct GroupConfigBody {
    group: String,
    overrides: BTreeMap<String, String>,
}

/// The version of changes that every release can read.
const VERSION: u16 = 1;

/// The format version of a `Genesis` change that names acceptors. Older releases must refuse it: if they ignored the
/// acceptors, they would decide entries without a quorum.
const GENESIS_WITH_ACCEPTORS: u16 = 2;

/// The version of a change that mentions a witness (a voter that stores no records). A reader that ignored the witness
/// would miscount the partition's voters, or place records on a witness.
const WITH_WITNESS: u16 = 3;

/// The version of a change that mentions a reassignment in progress. A reader that ignored the reassignment would
/// delete replicas that are still needed.
const WITH_REASSIGNMENT: u16 = 4;

/// The version of a change of membership.
const WITH_MEMBERSHIP: u16 = 5;

/// The latest version that this release can read.
const READER_VERSION: u16 = with_level(FEATURE_LEVEL);

/// The version of a change that sets the feature `level`. From level 3 on, each has a version of its own. The previous
/// release would otherwise start after the finalization, and ignore the settings that it does not know.
const fn with_level(level: u16) -> u16 {
    WITH_MEMBERSHIP.saturating_add(level.saturating_sub(2))
}

impl Entry {
    /// Encodes the entry. Equal entries have equal bytes, since every map in them is ordered.
    ///
    /// # Errors
    /// If serialization fails, which cannot happen for an entry made by [`crate::plan`].
    pub fn encode(&self) -> Result<Vec<u8>, EntryError> {
        let envelopes = self.changes.iter().map(Change::to_envelope).collect::<Result<Vec<_>, _>>()?;
        Ok(serde_json::to_vec(&envelopes)?)
    }

    /// Decodes an entry.
    ///
    /// # Errors
    /// When the bytes are not an entry, or contain a required change that this release cannot read.
    pub fn decode(bytes: &[u8]) -> Result<Self, EntryError> {
        let envelopes: Vec<Envelope> = serde_json::from_slice(bytes)?;
        let mut changes = Vec::with_capacity(envelopes.len());
        for envelope in envelopes {
            changes.extend(Change::from_envelope(envelope)?);
        }
        Ok(Self { changes })
    }
}

impl Change {
    fn to_envelope(&self) -> Result<Envelope, EntryError> {
        let (kind, body) = match self {
            Self::Genesis { cluster_id, acceptors, level } => {
                let body = GenesisBody { cluster_id: cluster_id.clone(), acceptors: acceptors.clone(), level: *level };
                ("Genesis", to_raw_value(&body)?)
            }
            Self::Proposed(proposal) => ("Proposed", to_raw_value(proposal)?),
            Self::SetAcceptors { acceptors } => {
                ("SetAcceptors", to_raw_value(&AcceptorsBody { acceptors: acceptors.clone() })?)
            }
            Self::RegisterBroker(broker) => ("RegisterBroker", to_raw_value(broker)?),
            Self::BrokerStarts(starts) => ("BrokerStarts", to_raw_value(starts)?),
            Self::CreateTopic(topic) => ("CreateTopic", to_raw_value(topic)?),
            Self::CreatePartitions(added) => ("CreatePartitions", to_raw_value(added)?),
            Self::SetTarget(targets) => ("SetTarget", to_raw_value(targets)?),
            Self::TargetDone(reached) => ("TargetDone", to_raw_value(reached)?),
            Self::DeleteTopic { id } => ("DeleteTopic", to_raw_value(&DeleteTopicBody { id: *id })?),
            Self::SetTopicConfig { id, overrides } => {
                let body = TopicConfigBody { id: *id, overrides: overrides.clone() };
                ("SetTopicConfig", to_raw_value(&body)?)
            }
            Self::SetBrokerConfig { broker, overrides } => {
                let body = BrokerConfigBody { broker: *broker, overrides: overrides.clone() };
                ("SetBrokerConfig", to_raw_value(&body)?)
            }
            Self::SetClientMetrics { name, overrides } => {
                let body = ClientMetricsBody { name: name.clone(), overrides: overrides.clone() };
                ("SetClientMetrics", to_raw_value(&body)?)
            }
            Self::SetGroupConfig { group, overrides } => {
                let body = GroupConfigBody { group: group.clone(), overrides: overrides.clone() };
                ("SetGroupConfig", to_raw_value(&body)?)
            }
            Self::Membership(change) => ("Membership", to_raw_value(change)?),
            Self::Security(change) => ("Security", to_raw_value(change)?),
            Self::Tiering(change) => ("Tiering", to_raw_value(change)?),
            Self::Adoption(change) => ("Adoption", to_raw_value(change)?),
        };
        let version = match self {
            Self::Membership(MembershipChange::SetFeature(level)) => with_level(*level),
            Self::Membership(MembershipChange::Restore(state)) => with_level(state.feature_level),
            Self::Membership(_) => WITH_MEMBERSHIP,
            Self::Genesis { acceptors, .. } if !acceptors.is_empty() => GENESIS_WITH_ACCEPTORS,
            _ if self.assignments().iter().any(|one| one.reassignment.is_some()) => WITH_REASSIGNMENT,
            _ if self.mentions_witness() => WITH_WITNESS,
            _ => VERSION,
        };
        // An older release may skip three kinds of changes. `Proposed` matters only in a cluster with several
        // acceptors. `BrokerStarts` holds counters that older releases do not use. `SetGroupConfig` does not affect
        // classic groups.
        let required = !matches!(self, Self::Proposed(_) | Self::BrokerStarts(_) | Self::SetGroupConfig { .. });
        Ok(Envelope { kind: kind.to_owned(), version, min_reader: version, required, body })
    }

    fn mentions_witness(&self) -> bool {
        match self {
            Self::RegisterBroker(broker) => !broker.holds_data(),
            Self::SetTarget(TopicTargets { targets, .. }) => targets.iter().any(|target| target.witness.is_some()),
            _ => self.assignments().iter().any(|assignment| assignment.witness.is_some()),
        }
    }

    /// The assignments in the change.
    fn assignments(&self) -> &[Assignment] {
        match self {
            Self::CreateTopic(TopicRecord { partitions, .. })
            | Self::CreatePartitions(NewAssignments { partitions, .. }) => partitions,
            _ => &[],
        }
    }

    /// Reads the change in an envelope; `None` for an optional change that this release cannot read.
    fn from_envelope(envelope: Envelope) -> Result<Option<Self>, EntryError> {
        let Envelope { kind, version, min_reader, required, body } = envelope;
        let known = KINDS.contains(&kind.as_str());
        if (!known || min_reader > READER_VERSION) && !required {
            return Ok(None);
        }
        if known && min_reader > READER_VERSION {
            return Err(EntryError::TooNew { kind, min_reader, supported: READER_VERSION });
        }
        let change = match kind.as_str() {
            "Genesis" => {
                let GenesisBody { cluster_id, acceptors, level } = read(&body)?;
                Self::Genesis { cluster_id, acceptors, level }
            }
            "Proposed" => Self::Proposed(read(&body)?),
            "SetAcceptors" => Self::SetAcceptors { acceptors: read::<AcceptorsBody>(&body)?.acceptors },
            "RegisterBroker" => Self::RegisterBroker(read(&body)?),
            "BrokerStarts" => Self::BrokerStarts(read(&body)?),
            "CreateTopic" => Self::CreateTopic(read(&body)?),
            "CreatePartitions" => Self::CreatePartitions(read(&body)?),
            "SetTarget" => Self::SetTarget(read(&body)?),
            "TargetDone" => Self::TargetDone(read(&body)?),
            "DeleteTopic" => Self::DeleteTopic { id: read::<DeleteTopicBody>(&body)?.id },
            "SetTopicConfig" => {
                let TopicConfigBody { id, overrides } = read(&body)?;
                Self::SetTopicConfig { id, overrides }
            }
            "SetBrokerConfig" => {
                let BrokerConfigBody { broker, overrides } = read(&body)?;
                Self::SetBrokerConfig { broker, overrides }
            }
            "SetClientMetrics" => {
                let ClientMetricsBody { name, overrides } = read(&body)?;
                Self::SetClientMetrics { name, overrides }
            }
            "SetGroupConfig" => {
                let GroupConfigBody { group, overrides } = read(&body)?;
                Self::SetGroupConfig { group, overrides }
            }
            "Membership" => Self::Membership(read(&body)?),
            "Security" => Self::Security(read(&body)?),
            "Tiering" => Self::Tiering(read(&body)?),
            "Adoption" => Self::Adoption(read(&body)?),
            _ => return Err(EntryError::UnknownKind { kind, version }),
        };
        Ok(Some(change))
    }
}

const KINDS: [&str; 18] = [
    "Genesis",
    "Proposed",
    "SetAcceptors",
    "RegisterBroker",
    "BrokerStarts",
    "CreateTopic",
    "CreatePartitions",
    "SetTarget",
    "TargetDone",
    "DeleteTopic",
    "SetTopicConfig",
    "SetBrokerConfig",
    "SetClientMetrics",
    "SetGroupConfig",
    "Membership",
    "Security",
    "Tiering",
    "Adoption",
];

fn read<T: DeserializeOwned>(body: &RawValue) -> Result<T, EntryError> {
    // Commands and records are read from slices too. Another kind of reader would compile each shared type again.
    Ok(serde_json::from_slice(body.get().as_bytes())?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{Proposal, Proposer};
    use crate::reassignment::{PartitionTarget, TargetReached};
    use crate::security::SecurityChange;
    use crate::tiering::TieringChange;
    use millrace_types::DirectoryId;
    use uuid::Uuid;

    fn every_change() -> Vec<Change> {
        let id = TopicId(Uuid::from_u128(7));
        let overrides = BTreeMap::from([("retention.ms".to_owned(), "5".to_owned())]);
        let partitions = vec![Assignment::new(vec![BrokerId(1), BrokerId(2)])];
        let witnessed = vec![Assignment { witness: Some(BrokerId(3)), ..partitions[0].clone() }];
        let witness = crate::Broker { role: crate::BrokerRole::Witness, ..crate::image::tests::broker(3) };
        let target = |witness| PartitionTarget { partition: 0, replicas: vec![BrokerId(4)], witness, operation: None };
        let directories = vec![DirectoryId::from_u128(1); 2];
        let moving = vec![partitions[0].retargeted(&target(None), 9, directories.clone())];
        let by = Proposer { broker: BrokerId(1), directory: DirectoryId::from_u128(7), incarnation: 2 };
        let acceptor = by.acceptor();
        vec![
            Change::Genesis { cluster_id: "c".to_owned(), acceptors: Vec::new(), level: 0 },
            Change::Genesis { cluster_id: "c".to_owned(), acceptors: vec![acceptor], level: 3 },
            Change::Proposed(Proposal { by, number: 3 }),
            Change::SetAcceptors { acceptors: vec![acceptor] },
            Change::RegisterBroker(crate::image::tests::broker(1)),
            Change::RegisterBroker(witness),
            Change::BrokerStarts(BTreeMap::from([(BrokerId(1), 7)])),
            Change::CreateTopic(TopicRecord {
                id,
                name: "t".to_owned(),
                partitions: partitions.clone(),
                overrides: overrides.clone(),
            }),
            Change::CreatePartitions(NewAssignments { id, partitions }),
            Change::CreatePartitions(NewAssignments { id, partitions: witnessed }),
            Change::CreatePartitions(NewAssignments { id, partitions: moving }),
            Change::SetTarget(TopicTargets { id, targets: vec![target(None)] }),
            Change::SetTarget(TopicTargets { id, targets: vec![target(Some(BrokerId(1)))] }),
            Change::TargetDone(TargetReached { id, partition: 1, epoch: 5, directories }),
            Change::SetTopicConfig { id, overrides: overrides.clone() },
            Change::SetBrokerConfig { broker: Some(BrokerId(1)), overrides: overrides.clone() },
            Change::SetBrokerConfig { broker: None, overrides: overrides.clone() },
            Change::SetClientMetrics { name: "m".to_owned(), overrides: overrides.clone() },
            Change::SetGroupConfig { group: "g".to_owned(), overrides },
            Change::DeleteTopic { id },
            Change::Security(SecurityChange::RemoveAcls(Vec::new())),
            Change::Tiering(TieringChange::SetStore(u64::MAX)),
            Change::Adoption(crate::adoption::AdoptionChange::EndLink),
        ]
    }

    #[test]
    fn an_entry_reads_back_as_it_was_written() {
        let entry = Entry::new(every_change());
        let bytes = entry.encode().unwrap();
        assert_eq!(Entry::decode(&bytes).unwrap(), entry);
        assert_eq!(entry.encode().unwrap(), bytes, "the bytes are a function of the entry");
    }

    #[test]
    fn a_release_without_witnesses_refuses_changes_that_mention_them() {
        let required = |change: &Change| change.to_envelope().unwrap().min_reader;
        for change in every_change() {
            let text = String::from_utf8(Entry::new(vec![change.clone()]).encode().unwrap()).unwrap();
            assert_eq!(required(&change) == WITH_WITNESS, text.contains("witness"), "{text}");
        }
    }

    #[test]
    fn a_release_without_reassignments_refuses_changes_that_mention_them() {
        for change in every_change() {
            let envelope = change.to_envelope().unwrap();
            let mentioned = envelope.body.get().contains("reassignment");
            assert_eq!(envelope.min_reader == WITH_REASSIGNMENT, mentioned, "{}", envelope.body.get());
        }
    }

    #[test]
    fn a_release_refuses_a_higher_feature_level_in_an_entry_and_in_a_snapshot() {
        for (level, version) in [(1, 5), (2, 5), (3, 6), (4, 7), (FEATURE_LEVEL + 1, READER_VERSION + 1)] {
            let state = crate::membership::Membership { feature_level: level, ..Default::default() };
            for change in [MembershipChange::SetFeature(level), MembershipChange::Restore(state.into())] {
                let envelope = Change::Membership(change).to_envelope().unwrap();
                assert_eq!(envelope.min_reader, version);
                assert_eq!(Change::from_envelope(envelope).is_ok(), level <= FEATURE_LEVEL);
            }
        }
    }

    #[test]
    fn an_unknown_required_change_is_refused() {
        let unknown = br#"[{"kind":"Decommission","version":3,"minReader":1,"body":{}}]"#;
        let error = Entry::decode(unknown).unwrap_err();
        assert!(matches!(error, EntryError::UnknownKind { ref kind, version: 3 } if kind == "Decommission"), "{error}");
        let newer = br#"[{"kind":"DeleteTopic","version":9,"minReader":999,"body":{}}]"#;
        let error = Entry::decode(newer).unwrap_err();
        assert!(matches!(error, EntryError::TooNew { min_reader: 999, supported: READER_VERSION, .. }), "{error}");
    }

    #[test]
    fn an_unknown_optional_change_is_ignored() {
        let hint = br#"[{"kind":"Hint","version":1,"minReader":1,"required":false,"body":{}},
                        {"kind":"Genesis","version":4,"minReader":1,"body":{"clusterId":"c","more":1}}]"#;
        let entry = Entry::decode(hint).unwrap();
        assert_eq!(entry.changes, [Change::Genesis { cluster_id: "c".to_owned(), acceptors: Vec::new(), level: 0 }]);
    }

    #[test]
    fn only_some_changes_are_optional() {
        for change in every_change() {
            let envelope = change.to_envelope().unwrap();
            let optional = ["Proposed", "BrokerStarts", "SetGroupConfig"].contains(&envelope.kind.as_str());
            assert_eq!(envelope.required, !optional, "{}", envelope.kind);
        }
    }

    #[test]
    fn malformed_bytes_are_an_error() {
        for bytes in [&b""[..], b"{}", b"[1]", br#"[{"kind":"DeleteTopic","version":1,"minReader":1,"body":{}}]"#] {
            assert!(matches!(Entry::decode(bytes), Err(EntryError::Malformed(_))), "{bytes:?}");
        }
    }
}
