//! Tests of brokers that have a cluster: their answers, their greetings, and restarts with seeds after founding a
//! cluster alone (membership J3, J9, G7).

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_metadata::membership::{MembershipChange, MembershipResult};
use millrace_metadata::{
    Change, Command, CommandResult, CreateTopics, Entry, Image, ItemError, LocalState, NewTopic, TopicIds, apply, plan,
};
use millrace_replica::Core;
use millrace_replica::testing::at_ms;
use millrace_types::{BrokerId, ErrorCode};

use super::super::{
    AddressFinder, Answer, DiscoveryOutcome, DiscoveryRequest, JoinBlocker, JoinDecision, Member, Purpose, Reply,
    SoleBroker, SoleBrokerDecision, UnformattedAnswer,
};
use super::{address, directory, founded, member, registration};
use crate::directory::{Contact, Directory};
use crate::mutation::{Mutation, assert_noticed};
use crate::sessions::{
    Hello, LENGTH_LEN, LocalBroker, PROTOCOL, PeerSettings, Sessions, SessionsEffect, SessionsEvent, SocketEffect,
    StartId, hello_frame,
};

/// Returns a `Directory` whose metadata has registered the brokers 1 to `count`, and has then applied `changes`.
fn knowing(count: u16, changes: Vec<Change>) -> Directory {
    let mut image = founded(&member(1));
    let all = (1..=count).map(|id| registration(&member(id))).chain(changes).collect();
    apply(&mut image, &Entry::new(all)).unwrap();
    let known = Directory::new(Image::new(LocalState::default()));
    known.publish_image(Arc::new(image));
    known
}

fn moved(id: u16, place: usize) -> Member {
    Member { contact: Contact { incarnation: 2, address: address(place), ..member(id).contact }, ..member(id) }
}

fn answer(by: &Member, known: &Directory, discovery: &DiscoveryRequest) -> (Answer, bool) {
    match by.answer(known, discovery) {
        Reply::Answer { answer, has_changes } => (answer, has_changes),
        Reply::Submit(command) => panic!("{command:?}"),
    }
}

fn verdict(answer: &Answer) -> (JoinDecision, usize) {
    answer.bound().map(|bound| (bound.verdict.clone(), bound.contacts.len())).unwrap()
}

#[test]
fn only_an_unreachable_broker_moves() {
    let known = knowing(2, Vec::new());
    known.hints().set_reachable(BrokerId(2), true);
    let (refused, has_changes) = answer(&member(1), &known, &moved(2, 7).greeting());
    assert!(
        !has_changes && matches!(verdict(&refused), (JoinDecision::Duplicate(why), 0) if why.contains("is a copy"))
    );
    assert_eq!(verdict(&answer(&member(1), &known, &member(2).greeting()).0), (JoinDecision::Noted, 2));
    assert!(!answer(&member(1), &known, &moved(1, 7).greeting()).1, "a copy of the receiver");

    known.hints().set_reachable(BrokerId(2), false);
    assert!(answer(&member(1), &known, &moved(2, 7).greeting()).1);
    assert_eq!(known.contacts().all(), [member(1).contact, moved(2, 7).contact]);
}

#[test]
fn a_broker_stops_if_a_forced_log_has_given_its_id_to_another_directory() {
    let is_replaced = |epoch: u64, own: &Directory| {
        // A forced log is a snapshot with an epoch of the next generation.
        let image = knowing(2, Vec::new()).image();
        let mut records = millrace_metadata::snapshot_records(&image).unwrap();
        let head = String::from_utf8(records[0].clone()).unwrap();
        records[0] = head.replace(&format!("\"epoch\":{}", image.epoch()), &format!("\"epoch\":{epoch}")).into_bytes();
        let mut replay = millrace_metadata::Replay::new(LocalState::default());
        records.iter().for_each(|record| replay.feed(record).unwrap());
        let known = Directory::new(Image::new(LocalState::default()));
        known.publish_image(Arc::new(replay.finish().unwrap()));
        known.hints().set_reachable(BrokerId(2), true);
        let lost = Member { contact: Contact { directory: directory(9), ..member(2).contact }, ..member(2) };
        let answers = Ok(vec![answer(&member(1), &known, &lost.greeting()).0]);
        AddressFinder::new(lost, Vec::new()).answered(at_ms(0).instant, own, &address(1), &answers).is_replaced
    };
    let lost = knowing(2, Vec::new());
    let empty = Directory::new(Image::new(LocalState::default()));
    assert!(is_replaced(1_000_000_000, &lost));
    assert!(!is_replaced(7, &lost) && !is_replaced(1_000_000_000, &empty));
}

#[test]
fn unauthenticated_clients_and_removed_brokers_learn_no_address() {
    let known = knowing(3, vec![Change::Membership(MembershipChange::RemoveBroker(BrokerId(3)))]);
    let ask = |discovery: &DiscoveryRequest| verdict(&answer(&member(1), &known, discovery).0);
    let outsider = Member { cluster_id: "other".to_owned(), ..moved(2, 7) }.greeting();
    assert!(matches!(ask(&outsider), (JoinDecision::Later(_), 0)));
    assert_eq!(ask(&DiscoveryRequest { purpose: Purpose::Ask, ..outsider }), (JoinDecision::Noted, 0));
    assert_eq!(ask(&member(3).greeting()), (JoinDecision::Removed, 0));
    let earlier_disk = DiscoveryRequest { directory: directory(9), ..member(3).greeting() };
    assert!(matches!(ask(&earlier_disk), (JoinDecision::Later(why), 0) if why.contains("was removed")));
    assert_eq!(known.contacts().all(), [member(1).contact, member(2).contact]);
}

#[test]
fn an_applicant_hears_whether_to_try_again() {
    let known = knowing(2, Vec::new());
    let after = |result| verdict(&member(1).admitted(&known, &result));
    let failed = |code| after(CommandResult::Failed(ItemError::new(code, "why")));
    let admitted = CommandResult::Membership(MembershipResult::Admitted(BrokerId(3)));
    assert_eq!(after(admitted), (JoinDecision::Admitted(BrokerId(3)), 2));
    assert_eq!(failed(ErrorCode::ThrottlingQuotaExceeded), (JoinDecision::Later("why".into()), 0));
    assert_eq!(failed(ErrorCode::DuplicateBrokerRegistration), (JoinDecision::Duplicate("why".into()), 0));
    assert_eq!(failed(ErrorCode::InvalidRegistration), (JoinDecision::Refused("why".into()), 0));
    let join = DiscoveryRequest { purpose: Purpose::Join { cluster_id: "c".into(), id: None }, ..member(3).greeting() };
    let unfounded = Directory::new(Image::new(LocalState::default()));
    assert!(matches!(verdict(&answer(&member(1), &unfounded, &join).0), (JoinDecision::Later(_), 0)));
}

#[test]
fn a_broker_learns_a_new_address_from_a_third_one_and_then_stops_asking() {
    let own = knowing(3, Vec::new());
    let third = knowing(3, Vec::new());
    third.contacts().introduce(moved(3, 7).contact);
    own.hints().set_reachable(BrokerId(2), true);
    let mut address_finder = AddressFinder::new(member(1), vec![address(9)]);
    assert_eq!(address_finder.due(at_ms(0).instant, &own), [2, 3, 9].map(address));
    assert_eq!(address_finder.due(at_ms(5_000).instant, &own), [], "the requests have not ended");
    let answers = Ok(vec![answer(&member(2), &third, &address_finder.discovery()).0]);
    assert!(address_finder.answered(at_ms(5_000).instant, &own, &address(2), &answers).has_changes);
    assert_eq!(address_finder.due(at_ms(5_100).instant, &own), [], "the pause has doubled");
    assert_eq!(address_finder.due(at_ms(5_200).instant, &own), [2, 7].map(address));
    address_finder.answered(at_ms(5_200).instant, &own, &address(2), &answers);
    own.hints().set_reachable(BrokerId(3), true);
    assert_eq!(address_finder.due(at_ms(60_000).instant, &own), []);
}

#[test]
fn a_broker_does_not_discovery_before_the_upgrade_is_finalized() {
    let own = knowing(2, vec![Change::Membership(MembershipChange::SetFeature(0))]);
    assert_eq!(AddressFinder::new(member(1), vec![address(9)]).due(at_ms(0).instant, &own), []);
    let empty = Directory::new(Image::new(LocalState::default()));
    assert_eq!(AddressFinder::new(member(1), vec![address(9)]).due(at_ms(0).instant, &empty), [address(9)]);
}

#[test]
fn a_lasting_refusal_is_reported_once_a_minute() {
    let own = knowing(2, Vec::new());
    let mut address_finder = AddressFinder::new(member(1), Vec::new());
    let outsider = Member { cluster_id: "other".to_owned(), ..member(2) };
    let answers = Ok(vec![Answer::Bound(outsider.stated(JoinDecision::Removed))]);
    let greeted =
        [0, 1_000, 2_000, 61_000].map(|ms| address_finder.answered(at_ms(ms).instant, &own, &address(2), &answers));
    let refusal = Some("it belongs to cluster other, and this broker to c".to_owned());
    let quiet = DiscoveryOutcome::default();
    let reported = DiscoveryOutcome { refusal, ..DiscoveryOutcome::default() };
    assert_eq!(greeted, [quiet.clone(), reported.clone(), quiet, reported]);
}

#[test]
fn a_broker_that_has_not_read_the_log_yet_refuses_no_member() {
    let is_refused = |known: Directory, cluster_id: &str| {
        let starts = vec![StartId { incarnation: 1, nonce: 1 }];
        let reported = BTreeMap::new();
        let broker = BrokerId(3);
        let to = BrokerId(4);
        let generation = 0;
        let local = LocalBroker {
            cluster_id: "c".to_owned(),
            broker: to,
            directory: directory(4),
            starts: starts.clone(),
            reported,
            generation,
        };
        let mut sessions = Sessions::new(&local, [], &[], &PeerSettings::default(), Arc::new(known), 1);
        let cluster_id = cluster_id.to_owned();
        let protocol = PROTOCOL;
        let directory = directory(3);
        let channel = 0;
        let channels = 2;
        let attempt = 1;
        let hello =
            Hello { cluster_id, protocol, broker, to, directory, starts, generation, channel, channels, attempt };
        let frame = hello_frame(&hello).slice(LENGTH_LEN..);
        let mut effects = Vec::new();
        sessions.step(at_ms(0), SessionsEvent::Accepted { connection: 1, frame }, &mut effects);
        effects.iter().any(|effect| matches!(effect, SessionsEffect::Socket(SocketEffect::Write { .. })))
    };
    let empty = || Directory::new(Image::new(LocalState::default()));
    assert!(!is_refused(empty(), "c"));
    assert!(is_refused(empty(), "other") && is_refused(knowing(2, Vec::new()), "c"));
}

fn sole_broker(id: u16, has_topic: bool) -> SoleBroker {
    let me = Member { cluster_id: id.to_string(), ..member(id) };
    let mut image = founded(&me);
    let assignments = Vec::new();
    let configs = Vec::new();
    let topic = NewTopic { name: "t".to_owned(), partitions: 1, replication_factor: 1, assignments, configs };
    let create = Command::CreateTopics(CreateTopics { topics: vec![topic], validate_only: !has_topic });
    plan(&image, &mut TopicIds::new(1), create).entry.iter().for_each(|entry| apply(&mut image, entry).unwrap());
    SoleBroker::of(&image, &me.cluster_id, me.contact.directory, me.contact.address).unwrap()
}

#[test]
fn of_two_empty_clusters_the_greater_id_yields_and_one_with_topics_never_does() {
    let decide = |me: &SoleBroker, others: &[Option<Answer>]| {
        let result = |answer: &Option<Answer>| answer.clone().map(|one| vec![one]).ok_or_else(|| "down".to_owned());
        let results: BTreeMap<_, _> = (7..).map(address).zip(others.iter().map(result)).collect();
        me.decide(&[(address(0), Ok(vec![me.answer()]))].into_iter().chain(results).collect::<Vec<_>>())
    };
    let low = sole_broker(1, false);
    let high = sole_broker(2, false);
    let full = sole_broker(3, true);
    let running = Some(Answer::Bound(member(4).stated(JoinDecision::Noted)));
    assert_eq!(decide(&full, &[running.clone(), None]), SoleBrokerDecision::Refuse(address(7), "c".to_owned()));
    assert_eq!(decide(&full, &[Some(low.answer()), None]), SoleBrokerDecision::Start);
    assert_eq!(decide(&high, &[Some(low.answer())]), SoleBrokerDecision::Yield);
    assert_eq!(decide(&low, &[Some(high.answer())]), SoleBrokerDecision::Wait(JoinBlocker::Undecided(address(7))));
    assert_eq!(decide(&low, &[Some(full.answer())]), SoleBrokerDecision::Yield);
    assert_eq!(decide(&low, &[None, running]), SoleBrokerDecision::Yield);
    assert!(matches!(decide(&low, &[None]), SoleBrokerDecision::Wait(JoinBlocker::EmptyCluster(_))));
    let unformatted =
        UnformattedAnswer { directory: directory(5), address: address(5), names: None, seeds: Vec::new() };
    let unformatted = Some(Answer::Unformatted(unformatted));
    assert!(matches!(
        decide(&low, &[unformatted.clone(), None]),
        SoleBrokerDecision::Wait(JoinBlocker::EmptyCluster(_))
    ));
    assert_eq!(decide(&low, &[unformatted]), SoleBrokerDecision::Start);
    assert_eq!(SoleBroker::of(&knowing(2, Vec::new()).image(), "c", directory(1), address(1)), None);
}

#[test]
fn a_copy_of_a_broker_that_is_alone_yields_or_is_refused() {
    let decide = |me: &SoleBroker, other: Answer| me.decide(&[(address(7), Ok(vec![me.answer(), other]))]);
    let answer_at = |place, sole_broker: &SoleBroker| {
        let mut other = sole_broker.answer().bound().cloned().unwrap();
        other.contacts[0].address = address(place);
        Answer::Bound(other)
    };
    let empty = sole_broker(2, false);
    let full = sole_broker(2, true);
    let refused = SoleBrokerDecision::RefuseCopy(address(7));
    let cluster_id = empty.answer().bound().unwrap().cluster_id.clone();
    for running in [2, 4] {
        let running =
            Answer::Bound(Member { cluster_id: cluster_id.clone(), ..member(running) }.stated(JoinDecision::Noted));
        assert_eq!(
            [decide(&empty, running.clone()), decide(&full, running)],
            [SoleBrokerDecision::Yield, refused.clone()]
        );
    }
    assert_eq!(decide(&empty, answer_at(1, &empty)), SoleBrokerDecision::Yield);
    assert_eq!(decide(&empty, answer_at(3, &empty)), SoleBrokerDecision::Start);
    assert_eq!(decide(&empty, answer_at(3, &full)), SoleBrokerDecision::Yield);
    assert_eq!(decide(&full, answer_at(1, &empty)), SoleBrokerDecision::Start);
    assert_eq!(decide(&full, answer_at(3, &full)), refused);
}

#[test]
fn breaking_a_rule_of_members_is_noticed() {
    assert_noticed(
        "breaking_a_rule_of_members_is_noticed",
        &[
            (Mutation::MoveReachable, only_an_unreachable_broker_moves),
            (Mutation::YieldWithTopics, of_two_empty_clusters_the_greater_id_yields_and_one_with_topics_never_does),
        ],
    );
}
