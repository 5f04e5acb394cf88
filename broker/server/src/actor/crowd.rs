//! Keeps thousands of partitions with events from delaying the other actors of their arbiter.
//!
//! The runtime runs its tasks in the order in which they were woken. The loss of a broker gives every partition an
//! event, and their turns take a second. The sessions and the connections would wait that long for each of their own
//! turns, and time out. So the partitions are woken in rounds, between which the other actors run.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use actix::Recipient;
use tokio::sync::Notify;
use tokio::task::yield_now;

use super::wake::Wake;

/// The number of wake-ups in a round.
const ROUND: usize = 256;

/// The partitions of one arbiter that wait to be woken.
#[derive(Default)]
pub(crate) struct Crowd {
    /// The actors of this round that have not had their turn.
    woken: Cell<usize>,
    /// Each actor waits at most once.
    waiting: RefCell<VecDeque<Recipient<Wake>>>,
    /// The number of actors that have left `waiting` so far.
    left: Cell<usize>,
    has_waiting: Notify,
}

impl Crowd {
    /// Whether `actor` may be woken now. If not, it is woken in a later round.
    pub(super) fn admits(&self, actor: &Recipient<Wake>) -> bool {
        let mut waiting = self.waiting.borrow_mut();
        if self.woken.get() < ROUND && waiting.is_empty() {
            self.woken.update(|woken| woken + 1);
            return true;
        }
        waiting.push_back(actor.clone());
        self.has_waiting.notify_one();
        false
    }

    /// Notes that an actor takes its turn. A stopped actor keeps its place until the next round.
    pub(super) fn turn_begins(&self) {
        self.woken.update(|woken| woken.saturating_sub(1));
    }

    /// Runs the rounds; never returns. Its task is queued behind the actors that it has woken.
    pub(super) async fn run(&self) {
        loop {
            self.has_waiting.notified().await;
            while !self.waiting.borrow().is_empty() {
                self.wake_round();
                yield_now().await;
            }
        }
    }

    fn wake_round(&self) {
        let mut waiting = self.waiting.borrow_mut();
        let count = waiting.len().min(ROUND);
        // A send fails only if the actor has stopped.
        waiting.drain(..count).for_each(|actor| drop(actor.try_send(Wake)));
        if waiting.is_empty() {
            waiting.shrink_to(ROUND);
        }
        self.woken.set(count);
        self.left.update(|left| left + count);
    }

    /// Waits until the actors that are waiting now have been woken, and returns their number.
    pub(super) async fn passed(&self) -> usize {
        let count = self.waiting.borrow().len();
        let last = self.left.get() + count;
        yield_now().await;
        while self.left.get() < last {
            yield_now().await;
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use actix::{Actor, Context, Handler};

    use super::*;

    /// Notes its number when it is woken.
    struct Probe(usize, Rc<RefCell<Vec<usize>>>);

    impl Actor for Probe {
        type Context = Context<Self>;
    }

    impl Handler<Wake> for Probe {
        type Result = ();

        fn handle(&mut self, _: Wake, _: &mut Self::Context) {
            self.1.borrow_mut().push(self.0);
        }
    }

    #[test]
    fn another_actor_overtakes_a_crowd_which_keeps_its_order() {
        const SIZE: usize = 20 * ROUND;
        let (crowd, turns) = (Rc::<Crowd>::default(), Rc::<RefCell<Vec<usize>>>::default());
        actix_rt::System::new().block_on(async {
            let running = Rc::clone(&crowd);
            actix_rt::spawn(async move { running.run().await });
            let actors: Vec<_> = (0..=SIZE).map(|n| Probe(n, Rc::clone(&turns)).start().recipient()).collect();
            // A new task runs after all that were started before it.
            actix_rt::spawn(async {}).await.unwrap();
            actors[..SIZE].iter().filter(|actor| crowd.admits(actor)).for_each(|actor| actor.try_send(Wake).unwrap());
            actors[SIZE].try_send(Wake).unwrap();
            assert_eq!(crowd.passed().await, SIZE - ROUND);
            actix_rt::spawn(async {}).await.unwrap();
        });
        let mut turns = turns.take();
        assert_eq!(turns.remove(ROUND), SIZE);
        assert!(turns.into_iter().eq(0..SIZE));
    }

    #[test]
    fn no_actor_waits_while_the_others_keep_up() {
        let crowd = Crowd::default();
        actix_rt::System::new().block_on(async {
            let actor = Probe(0, Rc::default()).start().recipient();
            for _ in 0..2 * ROUND {
                assert!(crowd.admits(&actor));
                crowd.turn_begins();
            }
        });
    }
}
