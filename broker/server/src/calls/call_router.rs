//! Tracks the calls to and from other brokers. Each ends with its answer, its timeout, or the loss of its connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use millrace_cluster::calls::{BrokerCall, BrokerMessage, CallRefusal};
use millrace_node::wire::Frame;
use millrace_pools::{Charge, Kind, Owner, Pool};
use millrace_types::BrokerId;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;

use super::outbox::Outbox;
use crate::net::pool::fits;
use crate::peer::handoff::SocketEventQueue;

/// The most calls to other brokers at a time. Further ones wait, which counts toward their timeout.
const MAX_ASKED: usize = 2_048;

/// The most calls from other brokers at a time. Further ones are refused.
const MAX_SERVED: usize = 768;

/// The most bytes of the calls that are being served, and also of unsent messages, however large the budget is.
const MAX_BYTES: usize = 192 << 20;

/// The other broker, and the token that the caller has chosen.
type Key = (BrokerId, u64);

/// The reason why a call has no answer. It may still have taken effect, unless it was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallFailure {
    Refused(CallRefusal),
    /// There is no session, or the connection has ended.
    Lost,
    Timeout,
}

/// A call of another broker. It must be passed to [`CallRouter::serve`].
#[derive(Debug)]
pub struct IncomingCall {
    key: Key,
    call: BrokerCall,
    cancelled: oneshot::Receiver<()>,
    _room: [Charge; 2],
}

/// The calls between this broker and the others. Any thread may use it.
#[derive(Debug)]
pub struct CallRouter {
    outbox: Outbox,
    /// Begins at a random number, so that a restarted broker takes no late answer for that of a new call.
    next_token: AtomicU64,
    turns: Semaphore,
    asked: Mutex<BTreeMap<Key, oneshot::Sender<Result<Bytes, CallRefusal>>>>,
    /// Dropping a sender cancels its call.
    served: Mutex<BTreeMap<Key, oneshot::Sender<()>>>,
    served_places: Pool,
    served_bytes: Pool,
    incoming: (mpsc::Sender<IncomingCall>, Mutex<Option<mpsc::Receiver<IncomingCall>>>),
}

/// Cancels a call when its caller stops waiting.
struct CancelGuard<'a>(&'a CallRouter, Key);

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        let Self(board, key) = self;
        if board.asked.lock().remove(key).is_some() {
            board.outbox.tell(key.0, key.1, BrokerMessage::Cancel);
        }
    }
}

impl CallRouter {
    /// Each direction gets half of `memory`.
    pub(crate) fn new(sessions: Option<Arc<SocketEventQueue>>, memory: usize) -> Self {
        let bytes = MAX_BYTES.min(memory / 2);
        let (sender, receiver) = mpsc::channel(MAX_SERVED);
        Self {
            outbox: Outbox::new(sessions, bytes),
            next_token: AtomicU64::new(crate::random::seed()),
            turns: Semaphore::new(MAX_ASKED),
            asked: Mutex::default(),
            served: Mutex::default(),
            served_places: Pool::new(Kind::Requests, MAX_SERVED),
            served_bytes: Pool::new(Kind::Requests, bytes),
            incoming: (sender, Mutex::new(Some(receiver))),
        }
    }

    /// The number of calls in progress, in both directions.
    pub(crate) fn pending(&self) -> usize {
        let asked = self.asked.lock().len();
        asked + self.served.lock().len()
    }

    /// Makes a call and waits for its answer. Dropping the future cancels the call.
    pub(crate) async fn ask(&self, to: BrokerId, call: BrokerCall) -> Result<Bytes, CallFailure> {
        let limit = call.timeout;
        let answered = async {
            // The semaphore is never closed, so the result always holds a permit.
            let _turn = self.turns.acquire().await;
            let token = self.next_token.fetch_add(1, Ordering::Relaxed);
            let (reply, answer) = oneshot::channel();
            self.asked.lock().insert((to, token), reply);
            let _asking = CancelGuard(self, (to, token));
            self.outbox.send(to, token, BrokerMessage::Call(call)).await.map_err(CallFailure::Refused)?;
            answer.await.map_err(|_| CallFailure::Lost)?.map_err(CallFailure::Refused)
        };
        timeout(limit, answered).await.unwrap_or(Err(CallFailure::Timeout))
    }

    /// Returns the queue of the other brokers' calls; `None` the second time. Once it is dropped, calls are refused.
    pub fn take_incoming(&self) -> Option<mpsc::Receiver<IncomingCall>> {
        self.incoming.1.lock().take()
    }

    /// Answers a call with the result of `handler`, which is dropped if the caller gives up.
    pub async fn serve(
        &self,
        incoming: IncomingCall,
        handler: impl AsyncFnOnce(BrokerCall) -> Result<Frame, CallRefusal>,
    ) {
        let IncomingCall { key: (from, token), call, cancelled, _room } = incoming;
        let limit = call.timeout;
        let answered = async { self.outbox.send(from, token, BrokerMessage::Answer(handler(call).await?)).await };
        tokio::select! {
            biased;
            _ = cancelled => return,
            answered = timeout(limit, answered) => if let Ok(Err(reason)) = answered {
                self.outbox.tell(from, token, BrokerMessage::Refused(reason));
            },
        }
        self.served.lock().remove(&(from, token));
    }

    /// Handles a message that the sessions have received.
    pub(crate) fn receive(&self, from: BrokerId, message: Bytes) {
        let (token, answer) = match BrokerMessage::decode(message) {
            Ok((token, BrokerMessage::Answer(answer))) => (token, Ok(answer.to_bytes())),
            Ok((token, BrokerMessage::Refused(reason))) => (token, Err(reason)),
            Ok((token, BrokerMessage::Cancel)) => return drop(self.served.lock().remove(&(from, token))),
            Ok((token, BrokerMessage::Call(call))) => {
                if self.admit((from, token), call).is_none() {
                    self.outbox.tell(from, token, BrokerMessage::Refused(CallRefusal::Busy));
                }
                return;
            }
            Err(error) => return tracing::warn!(broker = %from, %error, "dropped a call that cannot be decoded"),
        };
        if let Some(reply) = self.asked.lock().remove(&(from, token)) {
            let _has_given_up = reply.send(answer);
        }
    }

    fn admit(&self, key: Key, call: BrokerCall) -> Option<()> {
        let owner = Owner::of_client(&call.principal, &call.host, false);
        let account = self.served_bytes.account(&owner);
        let bytes = call.body.len();
        let memory = (owner == Owner::Broker || fits(&account, bytes)).then(|| account.charge(bytes))?;
        let room = [self.served_places.account(&owner).take(1).ok()?, memory];
        let mut served = self.served.lock();
        let place = self.incoming.0.try_reserve().ok()?;
        let (cancel, cancelled) = oneshot::channel();
        served.insert(key, cancel);
        place.send(IncomingCall { key, call, cancelled, _room: room });
        Some(())
    }

    /// Ends the calls to and from `broker`, whose messages may have been lost.
    pub(crate) fn lose(&self, broker: BrokerId) {
        self.asked.lock().retain(|(other, _), _| *other != broker);
        self.served.lock().retain(|(other, _), _| *other != broker);
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::time::Duration;

    use futures_util::FutureExt;
    use millrace_cluster::sessions::SessionsEvent;
    use millrace_types::Principal;

    use super::*;
    use crate::inbox::Inbox;

    const PEER: BrokerId = BrokerId(2);

    /// A call router, and a function that returns its messages to itself as those of `PEER`.
    fn looped() -> (CallRouter, impl Fn(&CallRouter)) {
        let sessions = SocketEventQueue::new(Inbox::new());
        let board = CallRouter::new(Some(Arc::clone(&sessions)), 400_000);
        let deliver = move |board: &CallRouter| {
            for arrival in sessions.take() {
                let SessionsEvent::SendToSubsystem { message, .. } = arrival.event else { panic!("not a message") };
                board.receive(PEER, message.body);
            }
        };
        (board, deliver)
    }

    fn call() -> BrokerCall {
        let principal = Principal::user("alice");
        let timeout = Duration::from_secs(3_600);
        BrokerCall { principal, host: "::1".into(), timeout, question: None, body: Bytes::from_static(b"echo") }
    }

    #[test]
    fn a_call_ends_with_its_answer_its_caller_or_its_connection() {
        actix_rt::System::new().block_on(async {
            let (board, deliver) = looped();
            let mut incoming = board.take_incoming().unwrap();
            let [mut answered, mut dropped, mut lost] = [(); 3].map(|()| Box::pin(board.ask(PEER, call())));
            assert!([&mut answered, &mut dropped, &mut lost].into_iter().all(|one| one.now_or_never().is_none()));
            drop(dropped);
            deliver(&board);
            board.serve(incoming.try_recv().unwrap(), async |call: BrokerCall| Ok(call.body.into())).await;
            assert!(board.serve(incoming.try_recv().unwrap(), async |_| pending().await).now_or_never().is_some());
            deliver(&board);
            assert_eq!(answered.await, Ok(call().body));
            board.lose(BrokerId(3));
            assert_eq!(board.pending(), 2);
            board.lose(PEER);
            assert_eq!((lost.await, board.pending()), (Err(CallFailure::Lost), 0));
        });
    }

    #[test]
    fn one_call_may_exceed_the_memory() {
        actix_rt::System::new().block_on(async {
            let (board, deliver) = looped();
            let large = || BrokerCall { body: vec![0; 300_000].into(), ..call() };
            let mut first = Box::pin(board.ask(PEER, large()));
            assert!((&mut first).now_or_never().is_none());
            deliver(&board);
            assert_eq!(board.served_bytes.used(), 300_000);
            assert!(board.admit((PEER, 1), large()).is_none());
            assert!(board.admit((PEER, 2), BrokerCall { principal: Principal::user("bob"), ..call() }).is_some());
        });
    }

    #[test]
    fn calls_beyond_their_owners_room_are_refused_at_once() {
        actix_rt::System::new().block_on(tokio::task::unconstrained(async {
            let (board, deliver) = looped();
            let room = board.served_places.account(&Owner::User("any".into())).room();
            let other = BrokerCall { principal: Principal::user("bob"), ..call() };
            let calls = (0..=room).map(|_| call()).chain([other]);
            let mut calls: Vec<_> = calls.map(|call| Box::pin(board.ask(PEER, call))).collect();
            assert!(calls.iter_mut().all(|one| one.now_or_never().is_none()));
            (0..2).for_each(|_| deliver(&board));
            let ended: Vec<_> = calls.iter_mut().filter_map(|one| one.now_or_never()).collect();
            assert_eq!(ended, [Err(CallFailure::Refused(CallRefusal::Busy))]);
        }));
    }
}
