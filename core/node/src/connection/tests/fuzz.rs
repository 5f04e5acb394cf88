//! Sends arbitrary frames, and well-formed requests with arbitrary content. No frame may cause a panic, and every
//! request must be answered or close the connection.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;
use millrace_protocol::lengths::sample;
use millrace_replica::{ConnectionId, Core};
use millrace_types::ErrorCode;

use crate::api::APIS;
use crate::call::Answer;
use crate::connection::{Connection, ConnectionEffect, ConnectionEvent};
use crate::connection_state::Origin;
use crate::front_state::FrontState;
use crate::testing::{LISTENER, World, at_ms};

/// The outcome of a frame.
#[derive(Debug, PartialEq, Eq)]
enum Fate {
    Answered,
    Closed,
    /// The frame got no response and the connection stayed open. This is correct only for Produce with acks 0.
    Silent,
}

/// Delivers a frame to a new connection. Every call to another core fails with `NOT_COORDINATOR`.
fn deliver(shared: &Arc<FrontState>, frame: Bytes) -> Fate {
    let origin = Origin::plaintext(LISTENER.into(), "127.0.0.1".into());
    let mut connection = Connection::new(ConnectionId(9_999), origin, Arc::clone(shared));
    let mut effects = Vec::new();
    let mut events = vec![ConnectionEvent::Frame(frame)];
    let mut fate = Fate::Silent;
    // Timer events are delivered at this time, which is beyond any timeout that a request can carry.
    let late = at_ms(u64::from(u32::MAX));
    while let Some(event) = events.pop() {
        let now = if matches!(event, ConnectionEvent::Timer) { late } else { at_ms(0) };
        connection.step(now, event, &mut effects);
        for effect in effects.drain(..) {
            match effect {
                ConnectionEffect::Send(_) => fate = Fate::Answered,
                ConnectionEffect::Close(_) => fate = Fate::Closed,
                ConnectionEffect::Call { token, .. } => {
                    events.push(ConnectionEvent::Answer { token, answer: Answer::Gone(ErrorCode::NotCoordinator) });
                }
                ConnectionEffect::Check { token, job } => {
                    events.push(ConnectionEvent::Checked { token, checked: job.run() });
                }
                ConnectionEffect::Build { token, job } => {
                    events.push(ConnectionEvent::Built { token, body: job.run() });
                }
                ConnectionEffect::Continue(number) => events.push(ConnectionEvent::Continue(number)),
                ConnectionEffect::Warm { token, .. } => events.push(ConnectionEvent::Warmed { token }),
                ConnectionEffect::Verify(_) | ConnectionEffect::LoginEnded(..) => panic!("the listener has no SASL"),
                ConnectionEffect::Timer(_) => events.insert(0, ConnectionEvent::Timer),
                ConnectionEffect::CancelWatch { .. }
                | ConnectionEffect::Download(_)
                | ConnectionEffect::Audit(_)
                | ConnectionEffect::Command { .. } => {}
            }
        }
    }
    fate
}

/// Returns the shared state of a broker with one topic. The fuzzer requires an unwind-safe value. `AssertUnwindSafe` is
/// harmless here, because a panic ends the test.
fn shared() -> AssertUnwindSafe<Arc<FrontState>> {
    let mut world = World::new(1);
    world.topic("topic", 2, &[]);
    AssertUnwindSafe(Arc::clone(&world.shared))
}

#[test]
fn arbitrary_frames_are_answered_or_close_the_connection() {
    let shared = shared();
    bolero::check!().with_iterations(4_000).for_each(|frame: &[u8]| {
        let fate = deliver(&shared, Bytes::copy_from_slice(frame));
        let produce = frame.starts_with(&[0, 0]);
        assert!(fate != Fate::Silent || produce, "neither answered nor closed");
    });
}

#[test]
fn requests_of_the_right_shape_are_answered_or_close_the_connection() {
    let shared = shared();
    bolero::check!().with_iterations(2_000).with_type::<(u8, u8, Vec<u8>)>().for_each(|(api, version, bits)| {
        let api = &APIS[usize::from(*api) % APIS.len()];
        let version = api.min + i16::from(*version) % (api.max - api.min + 1);
        let mut frame = BytesMut::new();
        frame.put_i16(api.key as i16);
        frame.put_i16(version);
        frame.put_i32(7);
        frame.put_i16(-1);
        if api.key.request_header_version(version) >= 2 {
            frame.put_u8(0);
        }
        frame.put_slice(&sample::request(api.key as i16, version, bits).expect("a layout"));
        let fate = deliver(&shared, frame.freeze());
        assert!(fate != Fate::Silent || api.key == ApiKey::Produce, "{:?} {version}: {fate:?}", api.key);
    });
}
