//! Version 2 of `ShareFetch` and `ShareAcknowledge`: the record limit (KIP-1206) and renewed locks (KIP-1222).

use kafka_protocol::messages::ShareAcknowledgeResponse;
use kafka_protocol::protocol::{Decodable, Request};

use super::*;

impl Fixture {
    /// Sends a request of version 2, which has `added` at the byte `at` of version 1.
    fn send_version_2<R: Request>(&mut self, addressed: (ConnectionId, R), at: usize, added: &[u8]) {
        let (connection, request) = addressed;
        let mut body = Vec::new();
        request.encode(&mut body, 1).unwrap();
        let frame = [&R::KEY.to_be_bytes(), &b"\0\x02\0\0\0\0\xff\xff\0"[..], &body[..at], added, &body[at..]];
        self.world.frame(connection, frame.concat().into());
        self.coordinate();
    }

    fn fetch_version_2(&mut self, added: [u8; 2], change: impl FnOnce(&mut ShareFetchRequest)) -> ShareFetchResponse {
        let request = self.fetch_request("a", change);
        self.send_version_2(request, 28, &added);
        self.received("a").expect("a response")
    }

    /// Renews offset 0, and returns the partition's error and the lock's duration.
    fn renew(&mut self, is_renew_ack: u8) -> (ErrorCode, i32) {
        let request = self.acknowledge_request("a", 0, 0, &[4]);
        self.send_version_2(request, 8, &[is_renew_ack]);
        let (_, body) = self.world.receive_bytes(self.sessions["a"].0).expect("a response");
        let response = ShareAcknowledgeResponse::decode(&mut &[&body[1..8], &body[12..]].concat()[..], 1).unwrap();
        let lock_ms = i32::from_be_bytes(body[8..12].try_into().unwrap());
        (ErrorCode::from_code(response.responses[0].partitions[0].error_code), lock_ms)
    }
}

#[test]
fn the_acquire_mode_decides_whether_a_batch_is_cut() {
    let mut fixture = Fixture::new(&[EARLIEST]);
    fixture.produce(0, &["0", "1", "2", "3", "4"]);
    let mut fetch = |mode| fixture.fetch_version_2([mode, 0], |request| request.max_records = 2);
    assert_eq!(acquired(&fetch(1)), [(0, 1, 1)]);
    assert_eq!(acquired(&fetch(0)), [(2, 4, 1)]);
    assert_eq!(fetch(2).error_code, ErrorCode::InvalidRequest.code());
}

#[test]
fn both_requests_renew_locks() {
    let mut fixture = Fixture::new(&[EARLIEST, ("share.record.lock.duration.ms", "15000")]);
    fixture.produce(0, &["0"]);
    fixture.fetch("a", 1);
    fixture.pass(10_000);
    assert_eq!(fixture.renew(0), (ErrorCode::InvalidRequest, 15_000));
    assert_eq!(fixture.renew(1), (ErrorCode::None, 15_000));
    fixture.pass(10_000);
    fixture.produce(0, &["1"]);
    let batch = share_fetch_request::AcknowledgementBatch::default().with_acknowledge_types(vec![4]);
    let partition = FetchPartition::default().with_acknowledgement_batches(vec![batch]);
    let topic = FetchTopic::default().with_topic_id(fixture.topic.0).with_partitions(vec![partition]);
    let response = fixture.fetch_version_2([0, 1], |request| {
        request.max_wait_ms = 0;
        request.min_bytes = 0;
        request.max_bytes = 0;
        request.max_records = 0;
        request.topics.push(topic);
    });
    assert_eq!((response.responses[0].partitions[0].acknowledge_error_code, acquired(&response)), (0, vec![]));
    fixture.pass(10_000);
    assert_eq!(acquired(&fixture.fetch("b", 100)), [(1, 1, 1)]);
    assert_eq!(fixture.fetch_version_2([0, 1], |_| {}).error_code, ErrorCode::InvalidRequest.code());
}

#[test]
fn a_group_can_forbid_renewals() {
    let mut fixture = Fixture::new(&[EARLIEST, ("share.renew.acknowledge.enable", "false")]);
    fixture.produce(0, &["0"]);
    fixture.fetch("a", 1);
    assert_eq!(fixture.renew(1).0, ErrorCode::InvalidRecordState);
}
