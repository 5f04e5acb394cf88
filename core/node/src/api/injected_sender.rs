//! Reads the groups, the transactional ids and the partitions by which a fault selects a request.

use bytes::Bytes;
use kafka_protocol::messages::{self as m, ApiKey};
use kafka_protocol::protocol::StrBytes;
use millrace_types::TopicId;
use uuid::Uuid;

use super::offset_commit;
use crate::fault::Sender;
use crate::fetch_session::TopicKey;
use crate::front_state::FrontState;
use crate::wire::{self, WireError};

/// The key type of a transactional id in FindCoordinator.
const TRANSACTION_KEY: i8 = 1;

/// Returns the ids in a request, for the APIs in `fault::GROUP_APIS` and `fault::TRANSACTION_APIS`.
pub(crate) fn sender_of(key: ApiKey, version: i16, body: Bytes) -> Result<Sender, WireError> {
    let member = |group: &str, member: &str, instance: Option<&StrBytes>| Sender {
        groups: vec![group.to_owned()],
        member: member.to_owned(),
        instance: instance.map(ToString::to_string),
        ..Sender::default()
    };
    let groups = |groups: Vec<String>| Sender { groups, ..Sender::default() };
    let with_id = |id: Option<&m::TransactionalId>, sender: Sender| Sender {
        transactional_ids: Vec::from_iter(id.map(|id| id.to_string())),
        ..sender
    };
    macro_rules! read {
        ($request:ident, |$it:ident| $sender:expr) => {{
            let $it: m::$request = wire::decode(body, version)?;
            $sender
        }};
    }
    Ok(match key {
        ApiKey::JoinGroup => {
            read!(JoinGroupRequest, |it| member(&it.group_id, &it.member_id, it.group_instance_id.as_ref()))
        }
        ApiKey::SyncGroup => {
            read!(SyncGroupRequest, |it| member(&it.group_id, &it.member_id, it.group_instance_id.as_ref()))
        }
        ApiKey::Heartbeat => {
            read!(HeartbeatRequest, |it| member(&it.group_id, &it.member_id, it.group_instance_id.as_ref()))
        }
        ApiKey::LeaveGroup => read!(LeaveGroupRequest, |it| member(&it.group_id, &it.member_id, None)),
        ApiKey::ConsumerGroupHeartbeat => {
            read!(ConsumerGroupHeartbeatRequest, |it| member(&it.group_id, &it.member_id, None))
        }
        ApiKey::ShareGroupHeartbeat => {
            read!(ShareGroupHeartbeatRequest, |it| member(&it.group_id, &it.member_id, None))
        }
        ApiKey::StreamsGroupHeartbeat => {
            read!(StreamsGroupHeartbeatRequest, |it| member(&it.group_id, &it.member_id, None))
        }
        ApiKey::OffsetCommit => {
            let (it, _) = offset_commit::decode(body, version)?;
            member(&it.group_id, &it.member_id, it.group_instance_id.as_ref())
        }
        ApiKey::OffsetFetch => read!(OffsetFetchRequest, |it| {
            let all = it.groups.iter().map(|group| &group.group_id).chain([&it.group_id]);
            groups(all.map(|id| id.to_string()).collect())
        }),
        ApiKey::OffsetDelete => read!(OffsetDeleteRequest, |it| groups(vec![it.group_id.to_string()])),
        ApiKey::DescribeGroups => {
            read!(DescribeGroupsRequest, |it| groups(it.groups.iter().map(|id| id.to_string()).collect()))
        }
        ApiKey::DeleteGroups => {
            read!(DeleteGroupsRequest, |it| groups(it.groups_names.iter().map(|id| id.to_string()).collect()))
        }
        ApiKey::ShareFetch => {
            read!(ShareFetchRequest, |it| groups(Vec::from_iter(it.group_id.map(|id| id.to_string()))))
        }
        ApiKey::ShareAcknowledge => {
            read!(ShareAcknowledgeRequest, |it| groups(Vec::from_iter(it.group_id.map(|id| id.to_string()))))
        }
        ApiKey::FindCoordinator => read!(FindCoordinatorRequest, |it| {
            let keys = it.coordinator_keys.iter().chain([&it.key]).map(ToString::to_string).collect();
            if it.key_type == TRANSACTION_KEY {
                Sender { transactional_ids: keys, ..Sender::default() }
            } else {
                groups(keys)
            }
        }),
        ApiKey::Produce => read!(ProduceRequest, |it| with_id(it.transactional_id.as_ref(), Sender::default())),
        ApiKey::InitProducerId => {
            read!(InitProducerIdRequest, |it| with_id(it.transactional_id.as_ref(), Sender::default()))
        }
        ApiKey::EndTxn => read!(EndTxnRequest, |it| with_id(Some(&it.transactional_id), Sender::default())),
        ApiKey::AddPartitionsToTxn => {
            read!(AddPartitionsToTxnRequest, |it| with_id(Some(&it.v3_and_below_transactional_id), Sender::default()))
        }
        ApiKey::AddOffsetsToTxn => {
            read!(AddOffsetsToTxnRequest, |it| with_id(Some(&it.transactional_id), member(&it.group_id, "", None)))
        }
        ApiKey::TxnOffsetCommit => read!(TxnOffsetCommitRequest, |it| {
            with_id(Some(&it.transactional_id), member(&it.group_id, &it.member_id, it.group_instance_id.as_ref()))
        }),
        _ => Sender::default(),
    })
}

/// Returns the partitions of a request, including those of its session, for the APIs in `fault::PARTITION_APIS`.
pub(crate) fn partitions_of(
    shared: &FrontState,
    key: ApiKey,
    version: i16,
    body: Bytes,
) -> Result<Vec<(String, i32)>, WireError> {
    let image = shared.directory.image();
    let name = |name: &str, id: Uuid| image.topic_by_public_id(TopicId(id)).map_or(name, |one| &*one.name).to_owned();
    let mut all = Vec::new();
    match key {
        ApiKey::Produce => {
            for topic in wire::decode::<m::ProduceRequest>(body, version)?.topic_data {
                all.extend(topic.partition_data.iter().map(|one| (name(&topic.name, topic.topic_id), one.index)));
            }
        }
        ApiKey::Fetch => {
            let request: m::FetchRequest = wire::decode(body, version)?;
            let session = if request.session_epoch > 0 { shared.fetch_sessions.get(request.session_id) } else { None };
            for kept in session.map(|session| session.lock().partitions()).unwrap_or_default() {
                let topic = match kept.topic {
                    TopicKey::Name(text) => text.to_string(),
                    TopicKey::Id(id) => name("", id),
                };
                all.push((topic, kept.partition));
            }
            for topic in request.topics {
                all.extend(topic.partitions.iter().map(|one| (name(&topic.topic, topic.topic_id), one.partition)));
            }
        }
        ApiKey::ListOffsets => {
            for topic in wire::decode::<m::ListOffsetsRequest>(body, version)?.topics {
                all.extend(topic.partitions.iter().map(|one| (topic.name.to_string(), one.partition_index)));
            }
        }
        ApiKey::OffsetCommit => {
            for topic in offset_commit::decode(body, version)?.0.topics {
                all.extend(topic.partitions.iter().map(|one| (name(&topic.name, topic.topic_id), one.partition_index)));
            }
        }
        _ => {}
    }
    Ok(all)
}
