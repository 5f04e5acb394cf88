//! A broker's process, as the tasks see it that run in it.

use std::cell::Cell;
use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::Directory;
use millrace_metadata::{Command, CommandResult, ItemError};
use millrace_mirror::host::FenceLock;
use millrace_node::{Answer, Call};
use millrace_tier::{Lane, Outcome, Request};
use millrace_types::{ErrorCode, Now};

use super::World;
use super::tasks::{Boxed, Handle, Owner};
use crate::broker::Clock;
use crate::queue::Micros;

#[derive(Clone)]
pub(super) struct Host {
    pub(super) handle: Handle,
    pub(super) process: u64,
    clock: Clock,
    pub(super) directory: Arc<Directory>,
    pub(super) fence_lock: Rc<FenceLock>,
    /// The time at which the job began that has this host.
    pub(super) since: Micros,
}

impl Host {
    pub(super) fn spawn(&self, future: impl Future<Output = ()> + 'static) {
        self.handle.spawn(Owner::Process(self.process), future);
    }

    pub(super) fn note(&self, text: String) {
        let process = self.process;
        self.handle.act(move |world| world.trace.line(world.micros(), format_args!("task of {process} {text}")));
    }

    /// Runs `job` in this process, and looks for its end every `poll` microseconds.
    pub(super) async fn run<T: 'static, E: Display>(
        self,
        poll: Micros,
        job: impl AsyncFnOnce(&Self) -> Result<T, E> + 'static,
    ) -> Option<T> {
        let host = self.clone();
        let result = Rc::new(Cell::new(None));
        let slot = Rc::clone(&result);
        self.spawn(async move {
            slot.set(job(&host).await.inspect_err(|error| host.note(format!("fails: {error}"))).ok());
        });
        while Rc::strong_count(&result) > 1 {
            self.handle.sleep(poll).await;
        }
        result.take()
    }

    pub(super) async fn send(&self, call: Call) -> Answer {
        self.handle.call(self.process, call).await
    }

    pub(super) async fn send_command(&self, command: Command) -> CommandResult {
        self.handle.submit(self.process, command).await
    }
}

impl Handle {
    /// Calls a core of `process` in the broker's own name.
    pub(super) async fn call(&self, process: u64, call: Call) -> Answer {
        let answer = self.wait(move |world, promise| {
            let (Some(at), token) = (world.machine_of(process), world.history.tick()) else { return };
            if matches!(call, Call::Partition(..)) && world.has_problem() {
                // The next copy may be under way before the follower learns of this one.
                return world.later(150_000, |_| promise.keep(Answer::Gone(ErrorCode::RequestTimedOut)));
            }
            world.tasks.calls.insert(token, promise);
            world.with_process(at, |process, port| process.call(port, token, call));
        });
        answer.await
    }

    /// Lets `process` change the metadata.
    pub(super) async fn submit(&self, process: u64, command: Command) -> CommandResult {
        match self.call(process, Call::Metadata(command)).await {
            Answer::Metadata(result) => result,
            other => CommandResult::Failed(ItemError::new(ErrorCode::RequestTimedOut, format!("{other:?}"))),
        }
    }

    /// Starts a call of the remote store by `process`.
    pub(super) fn start_store_call(&self, process: u64, call: millrace_tier::Call) {
        self.act(move |world| {
            if let Some(at) = world.machine_of(process) {
                world.call_store(at, process, call);
            }
        });
    }

    /// Sends `request` to the remote store at once, and looks for the outcome at growing intervals.
    pub(super) fn store(&self, process: u64, request: Request) -> Boxed<'static, Outcome> {
        let (sender, receiver) = std::sync::mpsc::channel();
        let call = millrace_tier::Call::new(Lane::Control, request, move |outcome| drop(sender.send(outcome)));
        self.start_store_call(process, call);
        let handle = self.clone();
        Box::pin(async move {
            let mut wait = 0;
            loop {
                wait += 500;
                handle.sleep(wait).await;
                if let Ok(outcome) = receiver.try_recv() {
                    return outcome;
                }
            }
        })
    }

    /// Sleeps for at least a microsecond, so that a task which waits in a loop lets the time pass.
    pub(super) async fn sleep_for(&self, time: Duration) {
        self.sleep(Micros::try_from(time.as_micros()).unwrap_or(0).max(1)).await;
    }
}

impl millrace_host::Clock for Host {
    fn now(&self) -> Now {
        self.clock.now(self.handle.micros())
    }

    fn sleep(&self, time: Duration) -> Boxed<'_, ()> {
        Box::pin(self.handle.sleep_for(time))
    }
}

impl World {
    pub(super) fn host(&self, at: usize) -> Option<Host> {
        let process = self.brokers[at].process.as_deref()?;
        let clock = self.brokers[at].clock;
        let handle = self.tasks.handle.clone();
        let directory = Arc::clone(process.directory());
        let fence_lock = Rc::clone(&self.brokers[at].fence_lock);
        Some(Host { handle, process: process.number(), clock, directory, fence_lock, since: self.micros() })
    }
}

/// Runs `job` on any broker. Returns `None` if it fails, or if the broker dies.
pub(super) async fn run<T: 'static, E: Display>(
    handle: &Handle,
    job: impl AsyncFnOnce(&Host) -> Result<T, E> + 'static,
) -> Option<T> {
    let any = |world: &mut World| Some(world.any_machine()).and_then(|at| world.host(at));
    handle.with(any).await?.run(40_000, job).await
}
