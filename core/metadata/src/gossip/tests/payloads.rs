//! Tests of the payload format, its size limit, and the handling of corrupt payloads.

use bytes::Bytes;
use millrace_types::{BrokerId, Instant, Random};

use super::network::{Network, location, seconds};
use crate::gossip::codec::{MAX_REPORT, decode, encode};
use crate::gossip::packet::Packet;
use crate::gossip::{Digest, Gossip, GossipEffect, GossipEvent, MAX_PAYLOAD, Process, Report};

fn gossip(me: Process, brokers: impl IntoIterator<Item = i32>) -> Gossip {
    let mut gossip = Gossip::new(me, 0);
    step(&mut gossip, GossipEvent::Brokers(brokers.into_iter().map(BrokerId).collect()));
    gossip
}

fn step(gossip: &mut Gossip, event: GossipEvent) -> Vec<GossipEffect> {
    let mut effects = Vec::new();
    gossip.step(Instant::ZERO, event, &mut effects);
    effects
}

fn payloads(effects: Vec<GossipEffect>) -> impl Iterator<Item = Bytes> {
    effects.into_iter().filter_map(|effect| match effect {
        GossipEffect::Send { payload, .. } => Some(payload),
        _ => None,
    })
}

/// Returns the first datagram, an `Announce`, that the author of the report `from` sends to broker 1.
fn greeting(from: &Report) -> Bytes {
    let mut gossip = Gossip::new(from.process, 0);
    step(&mut gossip, GossipEvent::Measured(from.digest, from.location.clone()));
    step(&mut gossip, GossipEvent::SessionUp(BrokerId(1)));
    payloads(step(&mut gossip, GossipEvent::Brokers([BrokerId(1)].into()))).next().expect("a greeting")
}

#[test]
fn a_greeting_has_the_documented_bytes_and_carries_the_address() {
    let process = Process { broker: BrokerId(2), start: 300, incarnation: 4 };
    let digest = Digest { metadata_epoch: 5, metadata_hash: *b"hash", stored_bytes: 6, bytes_per_second: 7 };
    let report = Report { process, number: 0, digest, location: Some(location(2)) };
    let expected: [&[u8]; 6] = [
        &[0, 0, 1],
        &[2, 0xac, 2, 4, 0, 5, 6, 7],
        b"hash\x0810.0.0.2\x23\xe8",
        &7_u128.to_be_bytes(),
        &[2, 0xac, 2, 4, 0, 0],
        &[1, 0, 0, 0, 6],
    ];
    assert_eq!(greeting(&report), expected.concat());
    let receive = |broker| {
        let mut gossip = gossip(Process { broker: BrokerId(broker), ..process }, 1..=3);
        step(&mut gossip, GossipEvent::Datagram(greeting(&report)))
    };
    assert!(receive(1).contains(&GossipEffect::Learned(report.clone())));
    assert_eq!(receive(3), [], "it is addressed to another broker");
}

#[test]
fn the_longest_fields_and_many_brokers_stay_within_the_bound() {
    let longest = |broker| {
        let mut location = location(1);
        location.address.host = "h".repeat(255);
        let process = Process { broker: BrokerId(broker), start: u64::MAX, incarnation: u64::MAX };
        let most = u64::MAX;
        let digest = Digest { metadata_epoch: most, metadata_hash: [1; 4], stored_bytes: most, bytes_per_second: most };
        Report { process, number: most, digest, location: Some(location) }
    };
    assert_eq!(encode(&longest(i32::MAX)).len(), MAX_REPORT);
    assert_eq!(decode(encode(&longest(i32::MAX)).as_slice()), Ok(longest(i32::MAX)));
    let own = longest(1);
    let mut longest_sent = 0;
    let mut gossip = gossip(own.process, 1..=200);
    step(&mut gossip, GossipEvent::Measured(own.digest, own.location));
    for broker in 2..=200 {
        for payload in payloads(step(&mut gossip, GossipEvent::Datagram(greeting(&longest(broker))))) {
            assert!(Packet::decode(&payload).is_ok());
            longest_sent = longest_sent.max(payload.len());
        }
    }
    assert!((MAX_PAYLOAD - 100..=MAX_PAYLOAD).contains(&longest_sent), "{longest_sent}");
}

/// Records real payloads, corrupts them, and delivers them to a broker, which must not panic. Real payloads are used
/// because purely random bytes would hardly ever get past the header.
#[test]
fn no_payload_causes_a_panic() {
    let mut network = Network::settled(4, 0);
    network.tapped = Some(Vec::new());
    network.split(1);
    network.run(seconds(8));
    network.heal();
    network.cut([(2, 3)]);
    network.run(seconds(8));
    let real: Vec<Bytes> = network.tapped.into_iter().flatten().filter(|(to, _)| *to == 2).map(|sent| sent.1).collect();
    let mut random = Random::new(0);
    let mut now = Instant::ZERO;
    let mut malformed = 0;
    for _ in 0..100 {
        let mut gossip = gossip(Process { broker: BrokerId(2), start: 1, incarnation: 1 }, 1..=4);
        for _ in 0..200 {
            let mut bytes = real[random.below(real.len())].to_vec();
            for _ in 0..random.below(4) {
                let at = random.below(bytes.len());
                let byte = random.number().to_le_bytes()[0];
                match random.below(4) {
                    0 => bytes.truncate(at + 1),
                    1 => drop(bytes.splice(at..at, vec![0xff; usize::from(byte % 12)])),
                    2 => bytes[at] = byte,
                    _ => bytes[at] = byte % 9,
                }
            }
            now = now.after(random.delay_below(seconds(1)));
            let mut effects = Vec::new();
            gossip.step(now, GossipEvent::Datagram(bytes.into()), &mut effects);
            gossip.step(now, GossipEvent::Timer, &mut effects);
            malformed += usize::from(effects.contains(&GossipEffect::Malformed));
            assert!(payloads(effects).all(|payload| Packet::decode(&payload).is_ok()));
            assert!(gossip.statuses().count() <= 4);
        }
    }
    assert!((2_000..18_000).contains(&malformed), "both kinds were tried: {malformed} malformed");
}

#[test]
fn the_format_is_that_of_earlier_releases() {
    let preface = b"\x01\x03\x01\x02\xac\x02\x04\x01\x05\x06\x07hash\x01h\x23\xe8a data directory";
    let header = [0xff, 0xff, 0xff, 0xff, 7, 2, 3, 4, 0xff, 0xff, 3, 1, 6, 7, 8];
    let messages: [&[u8]; 3] = [&[0, 200], &[2, 200, 1, 2, 3, 4], &[7]];
    let samples =
        messages.map(|message| Bytes::from([&preface[..], &header, message, &[0, 1, 1, 2, 3, 4, 5, 2]].concat()));
    let recode = |bytes: &[u8]| {
        let packet = Packet::decode(bytes).ok()?;
        Some(Packet::encode(&packet.verdict, packet.reports.last(), &packet.message()))
    };
    assert_eq!(millrace_types::field::fingerprint(samples, recode), 0xd090_5c01_3f8f_02b8);
}
