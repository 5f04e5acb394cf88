//! The responses of the broker, and the places of their error codes.

use kafka_protocol::messages;
use kafka_protocol::protocol::Encodable;

/// The body of a response.
pub trait Response: Encodable {
    /// Returns the first error code in the response or its parts; 0 if there is none.
    fn first_error(&self) -> i16;
}

/// Finds the first error code in the elements of the nested arrays with these names.
macro_rules! first_error {
    ($part:expr,) => { Some($part.error_code).filter(|code| *code != 0) };
    ($part:expr, $array:ident $($inner:ident)*) => {
        $part.$array.iter().find_map(|element| first_error!(element, $($inner)*))
    };
}

/// Each pair of brackets names the arrays that lead to an `error_code`. An empty pair is the response's own code.
macro_rules! responses {
    ($($response:ident: $([$($array:ident)*])+;)*) => {$(
        impl Response for messages::$response {
            fn first_error(&self) -> i16 {
                None$(.or_else(|| first_error!(self, $($array)*)))+.unwrap_or(0)
            }
        }
    )*};
}

responses! {
    AddOffsetsToTxnResponse: [];
    AlterClientQuotasResponse: [entries];
    AlterConfigsResponse: [responses];
    AlterPartitionReassignmentsResponse: [] [responses partitions];
    AlterReplicaLogDirsResponse: [results partitions];
    AlterShareGroupOffsetsResponse: [] [responses partitions];
    AlterUserScramCredentialsResponse: [results];
    ApiVersionsResponse: [];
    ConsumerGroupDescribeResponse: [groups];
    ConsumerGroupHeartbeatResponse: [];
    CreateAclsResponse: [results];
    CreatePartitionsResponse: [results];
    CreateTopicsResponse: [topics];
    DeleteAclsResponse: [filter_results] [filter_results matching_acls];
    DeleteGroupsResponse: [results];
    DeleteRecordsResponse: [topics partitions];
    DeleteShareGroupOffsetsResponse: [] [responses];
    DeleteTopicsResponse: [responses];
    DescribeAclsResponse: [];
    DescribeClientQuotasResponse: [];
    DescribeClusterResponse: [];
    DescribeConfigsResponse: [results];
    DescribeGroupsResponse: [groups];
    DescribeLogDirsResponse: [] [results];
    DescribeProducersResponse: [topics partitions];
    DescribeQuorumResponse: [] [topics partitions];
    DescribeShareGroupOffsetsResponse: [groups] [groups topics partitions];
    DescribeTopicPartitionsResponse: [topics] [topics partitions];
    DescribeTransactionsResponse: [transaction_states];
    DescribeUserScramCredentialsResponse: [] [results];
    ElectLeadersResponse: [] [replica_election_results partition_result];
    EndTxnResponse: [];
    FetchResponse: [] [responses partitions];
    FindCoordinatorResponse: [] [coordinators];
    HeartbeatResponse: [];
    IncrementalAlterConfigsResponse: [responses];
    InitProducerIdResponse: [];
    JoinGroupResponse: [];
    LeaveGroupResponse: [] [members];
    ListConfigResourcesResponse: [];
    ListGroupsResponse: [];
    ListOffsetsResponse: [topics partitions];
    ListPartitionReassignmentsResponse: [];
    ListTransactionsResponse: [];
    MetadataResponse: [] [topics] [topics partitions];
    OffsetCommitResponse: [topics partitions];
    OffsetDeleteResponse: [] [topics partitions];
    OffsetFetchResponse: [] [topics partitions] [groups] [groups topics partitions];
    OffsetForLeaderEpochResponse: [topics partitions];
    ProduceResponse: [responses partition_responses];
    SaslAuthenticateResponse: [];
    SaslHandshakeResponse: [];
    ShareAcknowledgeResponse: [] [responses partitions];
    ShareFetchResponse: [] [responses partitions];
    ShareGroupDescribeResponse: [groups];
    ShareGroupHeartbeatResponse: [];
    StreamsGroupDescribeResponse: [groups];
    StreamsGroupHeartbeatResponse: [];
    SyncGroupResponse: [];
    TxnOffsetCommitResponse: [topics partitions];
    UnregisterBrokerResponse: [];
    WriteTxnMarkersResponse: [markers topics partitions];
}

impl Response for messages::AddPartitionsToTxnResponse {
    fn first_error(&self) -> i16 {
        let newer = self.results_by_transaction.iter().flat_map(|transaction| &transaction.topic_results);
        let partitions = newer.chain(&self.results_by_topic_v3_and_below).flat_map(|topic| &topic.results_by_partition);
        let mut codes = std::iter::once(self.error_code).chain(partitions.map(|one| one.partition_error_code));
        codes.find(|code| *code != 0).unwrap_or(0)
    }
}
