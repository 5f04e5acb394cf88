//! Encodes and decodes the APIs that this client uses, and no others. The generic functions of `kafka-protocol` would
//! link the code of every Kafka API into the program.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, RequestKind, ResponseKind};
use kafka_protocol::protocol::{Decodable, Encodable};

const UNUSED: &str = "this client does not use the API";

macro_rules! apis {
    (throttled: $($throttled:ident),*; others: $($other:ident),*) => {
        apis!($($throttled),*, $($other),*);

        /// Returns the time for which the broker reads no further requests of the connection, in milliseconds.
        pub(crate) fn throttle_time_ms(response: &ResponseKind) -> i32 {
            match response {
                $(ResponseKind::$throttled(body) => body.throttle_time_ms,)*
                _ => 0,
            }
        }
    };
    ($($api:ident),*) => {
        /// Returns the API of a request and its name for error messages, or `None` for requests that this client never
        /// sends.
        pub(crate) fn api_of(request: &RequestKind) -> Option<(ApiKey, &'static str)> {
            match request {
                $(RequestKind::$api(_) => Some((ApiKey::$api, stringify!($api))),)*
                _ => None,
            }
        }

        pub(super) fn encode_body(request: &RequestKind, out: &mut BytesMut, version: i16) -> Result<(), String> {
            let encoded = match request {
                $(RequestKind::$api(body) => body.encode(out, version),)*
                _ => return Err(UNUSED.to_owned()),
            };
            encoded.map_err(|error| error.to_string())
        }

        pub(super) fn decode_body(api: ApiKey, body: &mut Bytes, version: i16) -> Result<ResponseKind, String> {
            let decoded = match api {
                $(ApiKey::$api => Decodable::decode(body, version).map(ResponseKind::$api),)*
                _ => return Err(UNUSED.to_owned()),
            };
            decoded.map_err(|error| error.to_string())
        }
    };
}

apis!(
    throttled:
    Produce,
    Fetch,
    ListOffsets,
    Metadata,
    OffsetCommit,
    OffsetFetch,
    FindCoordinator,
    JoinGroup,
    Heartbeat,
    LeaveGroup,
    SyncGroup,
    DescribeGroups,
    ListGroups,
    ApiVersions,
    CreateTopics,
    DeleteTopics,
    DeleteRecords,
    InitProducerId,
    OffsetForLeaderEpoch,
    DescribeCluster,
    DescribeConfigs,
    IncrementalAlterConfigs,
    CreatePartitions,
    DeleteGroups,
    OffsetDelete,
    AddPartitionsToTxn,
    AddOffsetsToTxn,
    EndTxn,
    TxnOffsetCommit,
    ConsumerGroupHeartbeat,
    ShareGroupHeartbeat,
    ShareFetch,
    ShareAcknowledge,
    ConsumerGroupDescribe,
    ShareGroupDescribe,
    StreamsGroupDescribe,
    DescribeShareGroupOffsets,
    AlterShareGroupOffsets,
    DescribeLogDirs,
    ListTransactions,
    DescribeTransactions,
    DescribeAcls,
    CreateAcls,
    DeleteAcls,
    DescribeClientQuotas,
    AlterClientQuotas,
    DescribeUserScramCredentials,
    AlterUserScramCredentials;
    others:
    SaslHandshake,
    SaslAuthenticate
);
