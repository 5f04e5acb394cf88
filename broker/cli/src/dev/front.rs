//! The process that the user starts. It passes each reason to stop on to the worker, and exits as the worker does.

use std::io;
use std::os::unix::process::parent_id;
use std::process::Stdio;

use millrace_server::random;
use millrace_server::signals::{Signals, StopSignal};
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};

use super::DevArgs;
use super::cleanup::{PREFIX, end_all, forward, orphaned, own_program, remove_and_exit};
use crate::error::CliError;
use crate::processes::{Descendants, is_in_foreground, reap};

pub(super) async fn run(args: &DevArgs) -> Result<(), CliError> {
    let abandoned = abandoned(parent_id(), args.exit_with_stdin);
    tokio::pin!(abandoned);
    let mut signals = Signals::listen()?;
    let mut children = signal(SignalKind::child())?;
    let descendants = Descendants::adopt().ok();
    // The worker creates the directory, so it never exists while only one process knows it.
    let directory = std::path::absolute(std::env::temp_dir().join(format!("{PREFIX}{:016x}", random::seed())))?;
    let worker = own_program(&directory)
        .arg(format!("--worker-of={}", std::process::id()))
        .args(std::env::args_os().skip(2))
        .stdin(if args.exit_with_stdin { Stdio::null() } else { Stdio::inherit() })
        .spawn()
        .map(|child| Pid::from_child(&child))
        .map_err(|error| CliError::new(format!("cannot start the process of the brokers: {error}")))?;
    let mut status = None;
    let mut is_abandoned = false;
    while reap(worker, &mut status) && status.is_none() {
        tokio::select! {
            _ = children.recv() => {}
            () = &mut abandoned, if !is_abandoned => {
                is_abandoned = true;
                forward(worker, StopSignal::Terminate);
            }
            ending = signals.wait() => {
                if matches!(ending, StopSignal::Interrupt | StopSignal::Quit) && is_in_foreground() {
                    // The terminal has signalled the command too, and many programs abort at a second Ctrl-C.
                    let _ended = kill_process(worker, Signal::USR1);
                } else {
                    forward(worker, ending);
                }
            }
        }
    }
    end_all(descendants.as_ref()).await;
    remove_and_exit(&directory, status.ok_or_else(|| CliError::new("the exit code of the brokers is unknown"))?)
}

/// Waits for the end of the parent, or `with_stdin` of standard input.
async fn abandoned(parent: u32, with_stdin: bool) {
    let input = async { tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await };
    tokio::select! {
        () = orphaned(parent) => {}
        _ = input, if with_stdin => {}
    }
}
