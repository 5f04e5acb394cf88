//! A Kafka Streams application in a streams group (KIP-1071), and its operator.
//!
//! Unlike the other stories, these last for the whole run, and go on after each fault.

mod operator;
mod thread;
mod topology;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::{self, Poll, Waker};

use millrace_support::SeededRng;
use millrace_types::{Instant, Offset};

use self::operator::Operator;
use self::thread::Thread;
use super::Running;
use super::desk::{Desk, Stop};
use crate::invariant::tasks::TaskOwners;
use crate::observed::Part;
use crate::options::{Options, STREAMS_GROUP, StreamsOptions};
use crate::workload::{Client, Context, Wire};

/// The state that the threads and the operator share.
#[derive(Debug)]
struct Application {
    options: StreamsOptions,
    owners: Rc<RefCell<TaskOwners>>,
    /// Whether the faults have ended.
    is_calm: Cell<bool>,
    /// The operator's last view of the group, or `None` once the group has settled after the faults.
    unsettled: RefCell<Option<String>>,
}

impl Application {
    /// Keeps `event` for the message of a violation.
    fn note(&self, desk: &Desk, event: &str) {
        self.owners.borrow_mut().note(format!("{} {event}", desk.now().instant.as_micros()));
    }

    fn violated(&self, text: &str) -> Stop {
        Stop::Violated("tasks", format!("{text}: {}", self.owners.borrow()))
    }
}

/// One thread of the application, or its operator.
pub struct StreamsClient {
    desk: Desk,
    application: Rc<Application>,
    /// `None` after the story has ended.
    running: Option<Running>,
}

impl StreamsClient {
    /// Creates the clients of a run. It has none without a streams group.
    pub fn all(options: &Options, owners: &Rc<RefCell<TaskOwners>>, rng: &mut SeededRng) -> Vec<Self> {
        let Some(own) = options.streams else { return Vec::new() };
        let application = Rc::new(Application {
            options: own,
            owners: Rc::clone(owners),
            is_calm: Cell::new(false),
            unsettled: RefCell::new(Some("it was never described".to_owned())),
        });
        let mut clients = Vec::new();
        for number in 0..=own.threads {
            let desk = Desk::new(STREAMS_GROUP, 0, options, rng.split());
            let running: Running = if number < own.threads {
                Box::pin(Thread::new(desk.clone(), Rc::clone(&application), number).run())
            } else {
                Box::pin(Operator::new(desk.clone(), Rc::clone(&application)).run())
            };
            clients.push(Self { desk, application: Rc::clone(&application), running: Some(running) });
        }
        clients
    }
}

impl Client for StreamsClient {
    fn wire(&mut self) -> &mut dyn Wire {
        &mut self.desk
    }

    fn work(&mut self, cx: &mut Context<'_>) -> bool {
        self.application.is_calm.set(cx.calm);
        let Some(running) = &mut self.running else { return false };
        let Poll::Ready(result) = running.as_mut().poll(&mut task::Context::from_waker(Waker::noop())) else {
            return self.desk.take_has_asked();
        };
        if let Err(Stop::Violated(invariant, text)) = result {
            cx.history.violated(invariant, text);
        }
        self.running = None;
        true
    }

    fn wake(&self) -> Instant {
        self.desk.wake()
    }

    fn missing(&mut self, _ends: &BTreeMap<Part, Offset>) -> Option<String> {
        let unsettled = self.application.unsettled.borrow().clone()?;
        Some(format!("the streams group has not settled: {unsettled}: {}", self.application.owners.borrow()))
    }
}
