//! The loop that accepts HTTP connections and bounds their number.
//!
//! The HTTP library's own server could not do that. It also has no hook before a handshake, so the audit log would miss
//! refused certificates.
//!
//! The HTTP interface is *exposed* if it requires a login, or if `admin.open` lets other machines use it without one.
//! The port of `monitoring.listener` is always exposed. When an exposed interface is at its connection limit, a new
//! connection displaces the oldest connection of the user or address that has the most. Logged-in connections are
//! spared while unauthenticated clients hold more than a quarter of all connections.

use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use millrace_pools::Kind;
use millrace_server::metrics::audit::HTTP_CONNECTIONS_EVICTED;
use millrace_server::net::bind::Acceptor;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::connection::{Connection, ConnectionStream, to_evict};
use super::{Options, handshake};

/// The time limit for pending requests when the server stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause after a failed accept. The usual cause is a lack of file descriptors, which does not end at once.
const RETRY: Duration = Duration::from_millis(100);

/// Answers the requests of one connection until it ends.
pub(super) type ConnectionTask = LocalBoxFuture<'static, ()>;

/// Accepts connections and passes each to `answer`, until `stopped` completes.
pub(super) async fn run(
    mut listener: Acceptor,
    options: Rc<Options>,
    answer: Rc<dyn Fn(ConnectionStream) -> ConnectionTask>,
    stopped: impl Future<Output = ()>,
) {
    let mut stopped = pin!(stopped);
    let mut tasks = JoinSet::new();
    let mut open: BTreeMap<u64, (Rc<Connection>, AbortHandle)> = BTreeMap::new();
    for number in 0_u64.. {
        // An evicted connection counts until its task has ended, since it holds its file descriptor until then.
        let has_capacity = tasks.len() < options.connections_max + usize::from(options.is_exposed);
        let accepted = tokio::select! {
            biased;
            () = &mut stopped => break,
            Some(ended) = tasks.join_next() => {
                ended.ok().and_then(|number| open.remove(&number));
                continue;
            }
            accepted = listener.accept(), if has_capacity => accepted,
        };
        let Ok((socket, client)) = accepted else {
            sleep(RETRY).await;
            continue;
        };
        let connection = Rc::new(Connection::new(client.ip()));
        if let Some(shared) = &options.shared {
            connection.charge(shared.node.pools.get(Kind::HttpConnections));
        }
        let options_of_task = Rc::clone(&options);
        let answer = Rc::clone(&answer);
        let own = Rc::clone(&connection);
        let task = tasks.spawn_local(async move {
            if let Some(stream) = handshake::open(socket, &own, &options_of_task).await {
                answer(ConnectionStream::new(stream, own, options_of_task.is_exposed)).await;
            }
            number
        });
        open.insert(number, (connection, task));
        if open.len() > options.connections_max {
            let all: Vec<_> = open.iter().map(|(number, (connection, _))| (*number, &**connection)).collect();
            if let Some((evicted, task)) = to_evict(&all).and_then(|number| open.remove(&number)) {
                evicted.evict();
                task.abort();
                metrics::counter!(HTTP_CONNECTIONS_EVICTED).increment(1);
            }
        }
    }
    drop(listener);
    open.values().for_each(|(connection, _)| connection.is_closing.set(true));
    let _late = timeout(DRAIN_TIMEOUT, async { while tasks.join_next().await.is_some() {} }).await;
}
