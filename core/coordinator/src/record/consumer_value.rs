//! The values of the records of a group that uses the consumer protocol (KIP-848), except for the assignments.
//!
//! All of them have version 0 and Kafka's flexible encoding. Kafka's `ConsumerGroup*Value.json` define the layouts.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use millrace_types::Timestamp;

use super::FormatError;
use super::reader::Reader;
use super::writer::Writer;
use crate::request::JoinProtocol;

/// Begins to read a value of version 0.
pub(super) fn open<'a>(bytes: &'a [u8], schema: &'static str) -> Result<Reader<'a>, FormatError> {
    let mut reader = Reader::new(bytes);
    match reader.int16("version")? {
        0 => reader.set_flexible(),
        version => return Err(FormatError::UnknownVersion { schema, version }),
    }
    Ok(reader)
}

/// Begins to write a value of version 0.
pub(super) fn begin() -> Writer {
    let mut writer = Writer::new(0, 64);
    writer.set_flexible();
    writer
}

/// An epoch with a tagged number: the layout of `ConsumerGroupMetadataValue` and of
/// `ConsumerGroupTargetAssignmentMetadataValue`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EpochValue {
    pub(crate) epoch: i32,
    /// For the group epoch, the hash of the subscribed topics. For the assignment epoch, the time of the assignment.
    pub(crate) detail: i64,
}

impl EpochValue {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        const SCHEMA: &str = "ConsumerGroupMetadataValue";
        let mut reader = open(bytes, SCHEMA)?;
        let epoch = reader.int32("epoch")?;
        let detail = reader.first_tag()?.map_or(Ok(0), |mut field| field.int64("tag 0"))?;
        reader.finish(SCHEMA)?;
        Ok(Self { epoch, detail })
    }

    pub(crate) fn encode(self) -> Bytes {
        let mut writer = begin();
        writer.int32(self.epoch);
        writer.first_tag(|field| field.int64(self.detail));
        writer.finish()
    }
}

/// The topics that a member wants to consume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Subscription {
    pub(crate) names: Arc<BTreeSet<Arc<str>>>,
    /// A regular expression for further topics; never empty.
    pub(crate) pattern: Option<Arc<str>>,
}

/// The settings of a member, Kafka's `ConsumerGroupMemberMetadataValue`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ConsumerMember {
    pub(crate) instance_id: Option<Arc<str>>,
    pub(crate) rack: Option<Arc<str>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) client_host: Arc<str>,
    pub(crate) subscription: Subscription,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) assignor: Option<Arc<str>>,
    /// Set for a member that uses `JoinGroup`, `SyncGroup` and `Heartbeat`.
    pub(crate) classic: Option<ClassicSettings>,
}

/// The settings that only a member of the classic protocol has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClassicSettings {
    pub(crate) session_timeout_ms: i32,
    pub(crate) protocols: Vec<JoinProtocol>,
}

impl ConsumerMember {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        const SCHEMA: &str = "ConsumerGroupMemberMetadataValue";
        let mut reader = open(bytes, SCHEMA)?;
        let member = Self {
            instance_id: reader.nullable_string("instanceId")?.map(Arc::from),
            rack: reader.nullable_string("rackId")?.map(Arc::from),
            client_id: reader.string("clientId")?.into(),
            client_host: reader.string("clientHost")?.into(),
            subscription: Subscription {
                names: Arc::new(read_names(&mut reader)?),
                pattern: reader.nullable_string("regex")?.filter(|pattern| !pattern.is_empty()).map(Arc::from),
            },
            rebalance_timeout_ms: reader.int32("rebalanceTimeoutMs")?,
            assignor: reader.nullable_string("serverAssignor")?.map(Arc::from),
            classic: reader.first_tag()?.map_or(Ok(None), ClassicSettings::decode)?,
        };
        reader.finish(SCHEMA)?;
        Ok(member)
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut writer = begin();
        writer.nullable_string(self.instance_id.as_deref());
        writer.nullable_string(self.rack.as_deref());
        writer.string(&self.client_id);
        writer.string(&self.client_host);
        write_names(&mut writer, &self.subscription.names);
        // Kafka writes an empty string, not null, for a member without a regular expression.
        writer.string(self.subscription.pattern.as_deref().unwrap_or_default());
        writer.int32(self.rebalance_timeout_ms);
        writer.nullable_string(self.assignor.as_deref());
        // The tag is written for every member, because Kafka's decoder takes a missing tag for a classic member.
        writer.first_tag(|field| match &self.classic {
            Some(classic) => classic.encode(field),
            None => field.int8(0),
        });
        writer.finish()
    }
}

impl ClassicSettings {
    /// Decodes a tagged struct, which begins with a byte that is 0 for null and 1 otherwise.
    fn decode(mut reader: Reader<'_>) -> Result<Option<Self>, FormatError> {
        if reader.int8("classicMemberMetadata")? <= 0 {
            return Ok(None);
        }
        let session_timeout_ms = reader.int32("sessionTimeoutMs")?;
        let mut protocols = Vec::new();
        for _ in 0..reader.count(3, "supportedProtocols")? {
            protocols.push(JoinProtocol { name: reader.string("name")?.into(), metadata: reader.bytes("metadata")? });
            reader.skip_tagged("tagged fields")?;
        }
        Ok(Some(Self { session_timeout_ms, protocols }).filter(|classic| !classic.protocols.is_empty()))
    }

    fn encode(&self, writer: &mut Writer) {
        writer.int8(1);
        writer.int32(self.session_timeout_ms);
        writer.count(self.protocols.len());
        for protocol in &self.protocols {
            writer.string(&protocol.name);
            writer.bytes(&protocol.metadata);
            writer.no_tags();
        }
        writer.no_tags();
    }
}

/// The topics that match a regular expression, Kafka's `ConsumerGroupRegularExpressionValue`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PatternValue {
    pub(crate) topics: BTreeSet<Arc<str>>,
    /// The version of the cluster metadata in which the topics were searched.
    pub(crate) version: i64,
    pub(crate) timestamp: Timestamp,
}

impl PatternValue {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        const SCHEMA: &str = "ConsumerGroupRegularExpressionValue";
        let mut reader = open(bytes, SCHEMA)?;
        let topics = read_names(&mut reader)?;
        let value = Self { topics, version: reader.int64("version")?, timestamp: reader.int64("timestamp")? };
        reader.skip_tagged("tagged fields")?;
        reader.finish(SCHEMA)?;
        Ok(value)
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut writer = begin();
        write_names(&mut writer, &self.topics);
        writer.int64(self.version);
        writer.int64(self.timestamp);
        writer.no_tags();
        writer.finish()
    }
}

pub(super) fn read_names(reader: &mut Reader<'_>) -> Result<BTreeSet<Arc<str>>, FormatError> {
    super::flexible::read_all(reader, 1, "topics", |reader| reader.string("topic").map(Arc::from))
}

pub(super) fn write_names(writer: &mut Writer, names: &BTreeSet<Arc<str>>) {
    writer.count(names.len());
    names.iter().for_each(|name| writer.string(name));
}
