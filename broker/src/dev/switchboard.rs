//! Starts, stops, kills and pauses the brokers for the control port.
//!
//! A broker can finish its start only when a majority of the brokers runs. A `start` request normally returns when its
//! broker serves clients. If you have stopped all three brokers, the first `start` request returns at once instead, and
//! its broker finishes starting when you start a second one.

use std::sync::{Mutex, MutexGuard, PoisonError};

use millrace_http::Services;
use millrace_http::control::{BrokerState, Brokers, Verb};
use millrace_server::error::StartError;

use crate::embedded::Broker;

pub(super) struct Switchboard {
    ids: Vec<i32>,
    /// Each broker, and the state that the test has asked for.
    brokers: Mutex<Vec<(Broker, BrokerState)>>,
    /// The services of the brokers that answer. A request must not wait for the start of another broker to get them.
    services: Mutex<Vec<Services>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Switchboard {
    /// Takes running brokers.
    pub(super) fn new(ids: Vec<i32>, brokers: Vec<Broker>) -> Self {
        let services = Mutex::new(brokers.iter().filter_map(Broker::services).collect());
        let brokers = brokers.into_iter().map(|broker| (broker, BrokerState::Running)).collect();
        Self { ids, brokers: Mutex::new(brokers), services }
    }
}

impl Brokers for Switchboard {
    fn ids(&self) -> &[i32] {
        &self.ids
    }

    fn running(&self) -> Vec<Services> {
        lock(&self.services).clone()
    }

    fn switch(&self, at: usize, verb: Verb) -> Result<BrokerState, StartError> {
        let mut brokers = lock(&self.brokers);
        let (broker, state) = &mut brokers[at];
        *state = match (verb, *state) {
            (Verb::Pause | Verb::Resume, BrokerState::Stopped) => return Ok(BrokerState::Stopped),
            (Verb::Stop | Verb::Kill, _) => BrokerState::Stopped,
            (Verb::Pause, _) => BrokerState::Paused,
            (Verb::Start | Verb::Resume, _) => BrokerState::Running,
        };
        let state = *state;
        if state != BrokerState::Running {
            lock(&self.services).retain(|services| services.me().0 != self.ids[at]);
        }
        match verb {
            Verb::Stop => broker.stop(),
            Verb::Kill => broker.kill(),
            Verb::Pause => broker.pause(),
            Verb::Start | Verb::Resume => broker.resume(),
        }
        let started = start_wanted(&mut brokers);
        let running = brokers.iter().filter(|(_, state)| *state == BrokerState::Running);
        *lock(&self.services) = running.filter_map(|(broker, _)| broker.services()).collect();
        started.map(|()| state)
    }
}

fn start_wanted(brokers: &mut [(Broker, BrokerState)]) -> Result<(), StartError> {
    let count = brokers.len();
    let wanted: Vec<_> = brokers.iter_mut().filter(|(_, state)| *state == BrokerState::Running).collect();
    // A start waits for a majority, so its caller could never ask for the second broker.
    if wanted.len() <= count / 2 {
        return Ok(());
    }
    std::thread::scope(|scope| {
        let starts: Vec<_> = wanted.into_iter().map(|(broker, _)| scope.spawn(move || broker.start_again())).collect();
        starts.into_iter().try_for_each(|start| start.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
