//! Polls futures in virtual time. A task reaches the world through closures, which run after its turn.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use millrace_node::Answer;

use crate::queue::Micros;
use crate::world::{World, services};

pub(super) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;
type Act = Box<dyn FnOnce(&mut World)>;

/// The owner of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    /// The task is paused and killed with this process.
    Process(u64),
    /// The run waits for the end of the task, which has this name.
    Run(&'static str),
}

struct Task {
    owner: Owner,
    woken: Arc<Woken>,
    future: Boxed<'static, ()>,
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The result for which a task waits.
pub(super) struct Promise<T>(Rc<Cell<Option<T>>>, Waker);

impl<T> Promise<T> {
    pub(super) fn keep(self, value: T) {
        self.0.set(Some(value));
        self.1.wake();
    }
}

/// A task's access to the world.
#[derive(Clone, Default)]
pub(super) struct Handle {
    moment: Rc<Cell<Micros>>,
    acts: Rc<RefCell<VecDeque<Act>>>,
}

impl Handle {
    pub(super) fn micros(&self) -> Micros {
        self.moment.get()
    }

    pub(super) fn act(&self, act: impl FnOnce(&mut World) + 'static) {
        self.acts.borrow_mut().push_back(Box::new(act));
    }

    /// Runs `act`, and waits until its promise is kept.
    pub(super) async fn wait<T: 'static>(&self, act: impl FnOnce(&mut World, Promise<T>) + 'static) -> T {
        let slot = Rc::new(Cell::new(None));
        let promise = poll_fn(|cx| Poll::Ready(Promise(Rc::clone(&slot), cx.waker().clone()))).await;
        self.act(|world| act(world, promise));
        poll_fn(|_| slot.take().map_or(Poll::Pending, Poll::Ready)).await
    }

    /// Returns the result of `act`. No time passes.
    pub(super) async fn with<T: 'static>(&self, act: impl FnOnce(&mut World) -> T + 'static) -> T {
        self.wait(|world, promise| promise.keep(act(world))).await
    }

    pub(super) async fn sleep(&self, time: Micros) {
        self.wait(move |world, promise| world.later(time, |_| promise.keep(()))).await;
    }

    /// Sleeps for a random time.
    pub(super) async fn pause(&self, longest: Micros) {
        self.sleep(self.with(move |world| world.rng.between(1, longest)).await).await;
    }

    pub(super) async fn until(&self, holds: fn(&World) -> bool) {
        while !self.with(move |world| holds(world)).await {
            self.sleep(40_000).await;
        }
    }

    pub(super) fn spawn(&self, owner: Owner, future: impl Future<Output = ()> + 'static) {
        let task = Task { owner, woken: Arc::new(Woken(AtomicBool::new(true))), future: Box::pin(future) };
        self.act(|world| world.tasks.running.push(task));
    }
}

#[derive(Default)]
pub(super) struct Tasks {
    pub(super) handle: Handle,
    /// The calls that tasks have made to the cores, by token.
    pub(super) calls: BTreeMap<u64, Promise<Answer>>,
    /// The Kafka requests of services to their own brokers, by link. A refusal has no response.
    pub(super) requests: BTreeMap<u64, Promise<Option<Bytes>>>,
    running: Vec<Task>,
    timers: BTreeMap<Micros, Vec<Act>>,
}

impl Tasks {
    pub(super) fn next_at(&self) -> Micros {
        self.timers.keys().next().copied().unwrap_or(Micros::MAX)
    }

    /// The number of tasks for which the run waits.
    pub(super) fn count_unfinished(&self) -> usize {
        self.running.iter().filter(|task| matches!(task.owner, Owner::Run(_))).count()
    }

    /// The name of a task for which the run waits.
    pub(super) fn unfinished(&self) -> Option<&'static str> {
        self.running.iter().rev().find_map(|task| if let Owner::Run(name) = task.owner { Some(name) } else { None })
    }
}

impl Drop for Tasks {
    /// Closures that wait in the handle can hold the handle, and dropping one can add another.
    fn drop(&mut self) {
        self.running.clear();
        while !self.handle.acts.take().is_empty() {}
    }
}

impl World {
    pub(super) fn later(&mut self, delay: Micros, act: impl FnOnce(&mut Self) + 'static) {
        let at = self.micros() + delay;
        self.tasks.timers.entry(at).or_default().push(Box::new(act));
    }

    pub(super) fn answer_task(&mut self, token: u64, answer: Answer) {
        if let Some(promise) = self.tasks.calls.remove(&token) {
            promise.keep(answer);
        }
    }

    /// Runs the timers that are due, and all tasks until they wait.
    pub(super) fn run_tasks(&mut self) {
        let now = self.micros();
        self.tasks.handle.moment.set(now);
        let mut acts: VecDeque<Act> = self.tasks.timers.remove(&now).unwrap_or_default().into();
        loop {
            for act in acts {
                act(self);
            }
            let has_polled = self.poll_tasks();
            acts = self.tasks.handle.acts.take();
            // A task can wake an earlier one without an act, as when it releases a lock.
            if acts.is_empty() && !has_polled {
                return;
            }
        }
    }

    /// Polls each woken task once, and drops those of dead processes. Returns whether it has done either.
    fn poll_tasks(&mut self) -> bool {
        let mut has_polled = false;
        self.tasks.running.retain_mut(|task| {
            let mut home = None;
            if let Owner::Process(number) = task.owner {
                home = self.brokers.iter().find(|machine| machine.number() == number);
                match home {
                    Some(machine) if machine.paused.is_some() => return true,
                    Some(_) => {}
                    None => {
                        has_polled = true;
                        return false;
                    }
                }
            }
            if !task.woken.0.swap(false, Ordering::Relaxed) {
                return true;
            }
            if let Some(machine) = home {
                services::enter(&self.tasks.handle, machine);
            }
            has_polled = true;
            task.future.as_mut().poll(&mut Context::from_waker(&Arc::clone(&task.woken).into())).is_pending()
        });
        has_polled
    }
}
