//! Runs the check of a client's password or token on the login workers.

use std::os::fd::AsFd;
use std::rc::Rc;

use millrace_node::connection::ConnectionEvent;
use millrace_node::login::Verdict;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::mail::Mail;
use crate::login_workers::LoginWorkers;
use crate::net::socket::Socket;
use crate::workers::Job;

/// Queues `job`, and delivers its result to the connection. If the job cannot run, the connection is told to close.
pub(super) fn start(
    workers: &LoginWorkers,
    socket: Rc<Socket>,
    mail: Rc<Mail<ConnectionEvent>>,
    job: impl FnOnce() -> ConnectionEvent + Send + 'static,
) -> Job {
    const GONE: &str = "the client has hung up before its login was checked";
    const BUSY: &str = "too many logins wait for their check";
    let queued = socket.tcp().peer_addr().map(|client| workers.enqueue(client.ip()));
    let check = async move {
        let slot = queued.map_err(|_| GONE)?.await.map_err(|_| BUSY)?;
        // The socket is not read during a check, so nothing else notices a client that sends a password and leaves.
        if has_hung_up(socket.tcp()) {
            return Err(GONE);
        }
        drop(socket);
        slot.run(job).await.ok_or(BUSY)
    };
    Job::spawn(async move {
        mail.push(check.await.unwrap_or_else(|why| ConnectionEvent::Verified(Verdict::Undecided(why))));
    })
}

/// Whether the other end has closed the connection, even if bytes are left to read.
fn has_hung_up(stream: &impl AsFd) -> bool {
    let at_once = Timespec { tv_sec: 0, tv_nsec: 0 };
    poll(&mut [PollFd::new(stream, PollFlags::RDHUP)], Some(&at_once)).is_ok_and(|ready| ready > 0)
}
