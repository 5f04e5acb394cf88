//! Scripted clients. Each repeats one short story of requests that the protocol allows, but that our own client does
//! not send, and checks the answers.
//!
//! A story is an `async` function, which its client polls whenever it has its turn. All faults go on meanwhile. A story
//! that meets one ends without a verdict, and the next begins with new names.

mod desk;
mod groups;
mod hidden;
mod offsets;
mod partitions;
mod streams;
mod tiering;

pub use streams::StreamsClient;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{self, Poll, Waker};

use millrace_support::SeededRng;
use millrace_types::{Instant, Offset};

use self::desk::{Desk, Stop};
use super::{Client, Context, Wire};
use crate::observed::Part;
use crate::options::{Options, TABLE};

type Running = Pin<Box<dyn Future<Output = Result<(), Stop>>>>;
type Story = fn(Desk) -> Running;

/// A client that repeats one story until the faults end.
pub struct Drill {
    desk: Desk,
    story: Story,
    running: Option<Running>,
}

impl Drill {
    /// Creates the drills of a run.
    pub fn all(options: &Options, rng: &mut SeededRng) -> Vec<Self> {
        let has_drills = options.exactly_once.as_ref().is_some_and(|own| own.has_drills);
        let faults = &options.faults;
        let is_secured = options.security.is_some();
        // A coordinator measures a timeout on wall clocks, and cannot abort while its disk fails.
        let keeps_time = faults.clock_ms + faults.full_ms + faults.flush_ms == 0 && options.cluster.drift.0 <= 200;
        let has_corruption = options.cluster.corrupt_machine.is_some();
        // Each row has the name, whether the run has the drill, the longest pause in milliseconds, and the story.
        let stories: [(&str, bool, u64, Story); 8] = [
            ("handover", has_drills, 1_000, |desk| Box::pin(groups::hand_over(desk))),
            ("staging", has_drills, 100, |desk| Box::pin(offsets::stage(desk))),
            ("timeout", keeps_time && has_drills, 100, |desk| Box::pin(offsets::time_out(desk))),
            ("brief", has_drills && !is_secured, 2_000, |desk| Box::pin(partitions::write_briefly(desk))),
            (TABLE, has_drills && !has_corruption, 500, |desk| Box::pin(partitions::fetch_anywhere(desk))),
            ("guess", is_secured, 1_000, |desk| Box::pin(hidden::guess_a_name(desk))),
            ("revoke", is_secured, 500, |desk| Box::pin(hidden::revoke(desk))),
            ("toggle", options.tiered.is_some_and(|own| own.toggles), 1_500, |desk| Box::pin(tiering::toggle(desk))),
        ];
        let drill = |(name, _, pause_ms, story)| Self {
            desk: Desk::new(name, pause_ms, options, rng.split()),
            story,
            running: None,
        };
        stories.into_iter().filter(|(_, is_on, ..)| *is_on).map(drill).collect()
    }
}

impl Client for Drill {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.desk
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        if cx.calm {
            self.running = None;
            self.desk.close();
            return false;
        }
        let running = self.running.get_or_insert_with(|| {
            let desk = self.desk.clone();
            let story = (self.story)(self.desk.clone());
            Box::pin(async move {
                desk.begin().await;
                story.await
            })
        });
        let Poll::Ready(result) = running.as_mut().poll(&mut task::Context::from_waker(Waker::noop())) else {
            return self.desk.take_has_asked();
        };
        match result {
            Ok(()) => cx.history.reached.drills += 1,
            Err(Stop::Disturbed) => {}
            Err(Stop::Violated(invariant, text)) => {
                cx.history.violated(invariant, format!("{}: {text}", self.desk.name().as_str()))
            }
        }
        self.running = None;
        true
    }

    fn wake(&self) -> Instant {
        self.desk.wake()
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        None
    }
}
