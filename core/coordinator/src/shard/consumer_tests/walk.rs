//! Random walks of clients with both protocols, with lost responses, changing topics, and failovers to compacted logs.
//!
//! After each step, no partition may be consumed by two clients (invariant I34). In the end the group must settle with
//! every partition consumed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_types::{ErrorCode, TopicPartition};
use proptest::prelude::*;

use super::migration::{heartbeat, join, sync};
use super::stage::{Stage, full, partitions, plain};
use crate::record::{Partitions, decode_assignment, encode_assignment};
use crate::*;

/// Clients below this number use the consumer protocol; the last of them is a static member.
const MODERN: usize = 4;
const CLIENTS: usize = 6;

/// The subscriptions to choose from: topic names, a pattern, and all topics that these two stand for.
const SUBSCRIPTIONS: [(&[&str], &str, &[&str]); 4] = [
    (&["a"], "", &["a"]),
    (&["a", "b"], "", &["a", "b"]),
    (&[], "[bc]", &["b", "c"]),
    (&["c"], "a|b", &["a", "b", "c"]),
];

#[derive(Debug, Default)]
struct Client {
    id: Arc<str>,
    epoch: i32,
    subscription: usize,
    /// The partitions that the client is consuming. It may take its time to give up those that are not `assigned`.
    consuming: Partitions,
    assigned: Partitions,
    /// Whether the next heartbeat has all fields.
    sends_all: bool,
    /// Whether the client's timeout has expired at the coordinator.
    is_expired: bool,
    /// The token of a classic client's `JoinGroup` or `SyncGroup` that has no response yet.
    waiting: Option<u64>,
}

struct Walk {
    stage: Stage,
    clients: Vec<Client>,
    starts: u32,
}

impl Walk {
    fn step(&mut self, kind: u8, who: usize, number: u8) {
        match kind {
            0..=9 => self.act(who, number.is_multiple_of(4)),
            10..=12 => self.give_up(who),
            13 => self.leave(who),
            14 if who < MODERN => {
                self.clients[who].subscription = usize::from(number) % 4;
                self.clients[who].sends_all = true;
            }
            14 => {}
            15 => self.change_topic(["a", "b", "c"][who % 3], number),
            16 => self.fail_over(number),
            _ => self.pass(u64::from(number).pow(2) / 4),
        }
        let mut consumed = Partitions::new();
        for partition in self.clients.iter().flat_map(|client| &client.consuming) {
            assert!(consumed.insert(*partition), "two clients consume {partition}: {:#?}", self.clients);
        }
    }

    fn act(&mut self, who: usize, loses_response: bool) {
        if who < MODERN { self.beat(who, loses_response) } else { self.act_classic(who) }
    }

    fn request(&self, who: usize, epoch: i32) -> ConsumerHeartbeat {
        let client = &self.clients[who];
        let (names, pattern, _) = SUBSCRIPTIONS[client.subscription];
        let instance_id = (who == MODERN - 1).then(|| "static".into());
        if epoch != 0 && !client.sends_all {
            return ConsumerHeartbeat { instance_id, ..plain(&client.id, epoch) };
        }
        ConsumerHeartbeat {
            instance_id,
            topics: Some(names.iter().map(|name| Arc::from(*name)).collect()),
            pattern: Some(pattern.into()),
            assignor: (who == 1).then(|| "range".into()),
            owned: Some(client.consuming.clone()),
            ..full(&client.id, epoch, &[])
        }
    }

    fn beat(&mut self, who: usize, loses_response: bool) {
        if self.clients[who].id.is_empty() {
            self.starts += 1;
            self.clients[who].id = format!("m{}", self.starts).into();
        }
        let result = self.stage.beat(self.request(who, self.clients[who].epoch));
        let client = &mut self.clients[who];
        client.sends_all = loses_response;
        match result {
            Ok(_) if loses_response => {}
            Ok(beat) => {
                client.epoch = beat.epoch;
                client.is_expired = false;
                client.assigned = beat.assignment.map_or_else(|| client.assigned.clone(), partitions);
                client.consuming.extend(&client.assigned);
            }
            Err(error) => {
                assert!(client.is_expired && error == ErrorCode::UnknownMemberId, "{error:?} for {client:?}");
                client.epoch = 0;
            }
        }
    }

    fn give_up(&mut self, who: usize) {
        let client = &mut self.clients[who];
        if who < MODERN && client.consuming != client.assigned {
            client.consuming = client.assigned.clone();
            client.sends_all = true;
        }
    }

    /// One step of a classic client that gives up all partitions before it joins.
    fn act_classic(&mut self, who: usize) {
        let client = &mut self.clients[who];
        let stage = &mut self.stage;
        let error = match client.waiting.map(|token| stage.replies.remove(&token)) {
            Some(None) => return,
            Some(Some(GroupResponse::Join(joined))) if joined.error == ErrorCode::None => {
                client.id = joined.member_id;
                client.epoch = joined.generation;
                let share = |(at, member): (usize, &JoinedMember)| {
                    let share = (0..4).skip(at).step_by(joined.members.len()).collect();
                    (member.member_id.clone(), encode_assignment(&vec![("a".into(), share)]))
                };
                let assignments = joined.members.iter().enumerate().map(share).collect();
                client.waiting = Some(stage.send(sync(&client.id, client.epoch, assignments)));
                return;
            }
            Some(Some(GroupResponse::Join(joined))) => joined.error,
            Some(Some(GroupResponse::Sync(synced))) => {
                let topics = decode_assignment(&synced.assignment).unwrap().0.into_iter();
                let topics = topics.filter_map(|(name, numbers)| Some((stage.topics.public_topic(&name)?.0, numbers)));
                client.consuming = if client.is_expired { Partitions::new() } else { partitions(topics.collect()) };
                synced.error
            }
            Some(Some(other)) => panic!("{other:?}"),
            None => heartbeat(stage, &client.id, client.epoch),
        };
        client.waiting = None;
        if error == ErrorCode::UnknownMemberId {
            client.id = "".into();
        }
        if error != ErrorCode::None {
            client.consuming = Partitions::new();
            client.is_expired = false;
            client.waiting = Some(stage.send(GroupRequest::Join(join(&client.id, &[]))));
        }
    }

    fn leave(&mut self, who: usize) {
        let request = if who < MODERN {
            GroupRequest::ConsumerHeartbeat(Box::new(self.request(who, if who == MODERN - 1 { -2 } else { -1 })))
        } else {
            let members = vec![LeavingMember { member_id: self.clients[who].id.clone(), instance_id: None }];
            GroupRequest::Leave(LeaveGroup { group: "g".into(), members })
        };
        self.stage.send(request);
        self.clients[who] = Client::default();
    }

    fn change_topic(&mut self, name: &str, number: u8) {
        let count = self.stage.topics.public_topic(name).map_or(0, |(_, count)| count);
        self.stage.set_topic(name, if name != "a" && number.is_multiple_of(3) { 0 } else { count + 1 });
    }

    /// Lets time pass. A client that the coordinator has removed by a timeout counts as dead, and consumes nothing.
    fn pass(&mut self, millis: u64) {
        self.stage.pass(millis);
        let GroupResponse::Describe(groups) = self.stage.ask(GroupRequest::Describe(vec!["g".into()])) else { return };
        for client in self.clients.iter_mut().filter(|client| !client.id.is_empty()) {
            if !groups[0].members.iter().any(|member| member.member_id == client.id) {
                client.consuming = Partitions::new();
                client.assigned = Partitions::new();
                client.is_expired = true;
            }
        }
    }

    /// Removes some of the records that compaction may remove, and loads a new shard (compaction K18, groups A6).
    fn fail_over(&mut self, number: u8) {
        let log = std::mem::take(&mut self.stage.log);
        let last: BTreeMap<_, _> = log.iter().enumerate().map(|(at, record)| (&record.key, at)).collect();
        let mut kept = BTreeSet::new();
        for (at, record) in log.iter().enumerate() {
            let is_needed = last[&record.key] == at && (record.value.is_some() || kept.contains(&record.key));
            if is_needed || (at * 7 + usize::from(number)) % 5 < usize::from(number) % 4 {
                kept.insert(&record.key);
                self.stage.log.push(record.clone());
            }
        }
        let before = (self.stage.describe(), self.stage.shard.usage, self.stage.log.len());
        self.stage.restart();
        if before.0.is_some() {
            assert_eq!((self.stage.describe(), self.stage.shard.usage, self.stage.log.len()), before);
        }
        for client in &mut self.clients {
            client.waiting.take_if(|token| !self.stage.replies.contains_key(token)).inspect(|_| client.epoch = -1);
        }
    }

    fn settle(&mut self) {
        for _ in 0..30 {
            for who in 0..CLIENTS {
                self.step(0, who, 1);
                self.give_up(who);
            }
            self.pass(3_000);
        }
        assert_eq!(self.stage.describe().unwrap().state, ConsumerState::Stable);
        let mut missing = Partitions::new();
        for client in &self.clients {
            let topics =
                SUBSCRIPTIONS[client.subscription].2.iter().filter_map(|name| self.stage.topics.public_topic(name));
            let wanted: Partitions =
                topics.flat_map(|(id, count)| (0..count).map(move |at| TopicPartition::new(id, at))).collect();
            assert!(client.consuming.is_subset(&wanted), "{client:?}");
            missing.extend(wanted);
        }
        missing.retain(|partition| !self.clients.iter().any(|client| client.consuming.contains(partition)));
        assert_eq!(missing, Partitions::new());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 4))]

    /// `PROPTEST_CASES` makes the search longer. `first` leaves some clients out, so that groups also turn classic.
    #[test]
    fn each_partition_has_one_consumer(
        steps in prop::collection::vec((0..18_u8, 0..CLIENTS, any::<u8>()), 0..200),
        first in 0..MODERN,
        interval in 0..2_u64,
    ) {
        let stage = Stage::new(|config| config.consumer.timing.assignment_interval = Duration::from_secs(interval));
        let mut walk = Walk { stage, clients: (0..CLIENTS).map(|_| Client::default()).collect(), starts: 0 };
        steps.into_iter().for_each(|(kind, who, number)| walk.step(kind, first + who % (CLIENTS - first), number));
        walk.settle();
    }
}
