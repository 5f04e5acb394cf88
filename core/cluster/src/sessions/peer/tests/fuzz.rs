//! Feeds arbitrary frames and hellos to the core: it must not panic or fail its debug assertions.

use bytes::Bytes;
use millrace_replica::Core;
use millrace_types::{Instant, Now};

use super::process::{accepted, io_event};
use super::stories::{accepted_hello, local_core};
use crate::sessions::codec::{StartId, sealed};
use crate::sessions::settings::PeerSettings;
use crate::sessions::{PeerEvent, SessionsEffect, SessionsEvent, SocketEffect};

/// Builds an event from the fuzzer's input.
fn event(side: usize, choice: u8, number: u8, bytes: &[u8]) -> SessionsEvent {
    let connection = 10 + u64::from(number % 8);
    let mut hello = accepted_hello(number % 4);
    let event = match choice % 9 {
        0 => return SessionsEvent::Timer(Instant::from_micros(1_000_000 + 50_000 * bytes.len() as u64)),
        1 => PeerEvent::Closed { connection },
        2 => PeerEvent::Remembered { token: number.into() },
        3 => {
            hello.attempt = bytes.len() as u64;
            hello.starts.extend(bytes.iter().map(|byte| StartId { incarnation: u64::from(*byte), nonce: 1 }));
            return accepted(connection, &hello);
        }
        4 => PeerEvent::Frame { connection, frame: Bytes::copy_from_slice(bytes).into() },
        5 => PeerEvent::Frame { connection, frame: sealed(1, 3, &[0; 8]).into() },
        6 => PeerEvent::Written { connection, bytes: bytes.len() },
        7 => PeerEvent::Progress { connection, at: Instant::from_micros(1_000_000 + 50_000 * bytes.len() as u64) },
        _ => PeerEvent::Frame { connection, frame: sealed(1, 1 + number % 4, bytes).into() },
    };
    io_event(side, event)
}

#[test]
fn arbitrary_events_break_nothing() {
    bolero::check!().with_iterations(2_000).with_type::<Vec<(u8, u8, Vec<u8>)>>().for_each(|events| {
        for side in 0..2 {
            let mut core = local_core(side, PeerSettings::default());
            let mut out = Vec::new();
            for (at, (choice, number, bytes)) in (0_u64..).zip(events) {
                let instant = Instant::from_micros(1_000_000 + at * 50_000);
                core.step(Now { instant, wall: 0 }, event(side, *choice, *number, bytes), &mut out);
                let connected = out.drain(..).find_map(|effect| match effect {
                    SessionsEffect::Socket(SocketEffect::Dial { channel, attempt, .. }) => Some((channel, attempt)),
                    _ => None,
                });
                if let Some((channel, attempt)) = connected {
                    let connection = 10 + u64::from(*number % 8);
                    let event = io_event(side, PeerEvent::Connected { channel, attempt, connection });
                    core.step(Now { instant, wall: 0 }, event, &mut out);
                }
            }
        }
    });
}
