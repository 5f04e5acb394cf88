//! Runs the check of a client's password or token on the login workers.

use std::os::fd::AsFd;
use std::rc::Rc;

use millrace_node::connection::ConnectionEvent;
use millrace_node::login::LoginDecision;
use millrace_storage::platform;

use super::mailbox::Mailbox;
use crate::login_workers::LoginWorkers;
use crate::net::socket::Socket;
use crate::workers::Job;

/// Queues `job`, and delivers its result to the connection. If the job cannot run, the connection is told to close.
pub(super) fn start(
    workers: &LoginWorkers,
    socket: Rc<Socket>,
    mailbox: Rc<Mailbox<ConnectionEvent>>,
    job: impl FnOnce() -> ConnectionEvent + Send + 'static,
) -> Job {
    const GONE: &str = "the client has hung up before its login was checked";
    const BUSY: &str = "too many logins wait for their check";
    let queued = socket.tcp().peer_addr().map(|client| workers.enqueue(client.ip()));
    let check = async move {
        let slot = queued.map_err(|_| GONE)?.await.map_err(|_| BUSY)?;
        // The socket is not read during a check, so nothing else notices a client that sends a password and leaves.
        if platform::closed(&[socket.tcp().as_fd()]) == [true] {
            return Err(GONE);
        }
        drop(socket);
        slot.run(job).await.ok_or(BUSY)
    };
    Job::spawn(async move {
        mailbox.push(check.await.unwrap_or_else(|why| ConnectionEvent::Verified(LoginDecision::Undecided(why))));
    })
}
