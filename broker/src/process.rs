//! Runs a broker as a process: with a log, a panic hook, signals and a banner.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use actix_rt::System;
use millrace_server::config::Config;
use millrace_server::descriptors;
use millrace_server::error::StartError;
use millrace_server::logging::{self, Filter};
use millrace_server::metrics::Recorder;
use millrace_server::signals::{Signals, StopSignal};
use millrace_server::state::RemovalReason;
use millrace_server::supervisor::Supervisor;

use crate::start::{Started, start};

/// More than the limits of all steps of a stop. Threads that wait for a hung disk cannot be joined.
const STOP_TIMEOUT: Duration = Duration::from_secs(80);

/// Runs a broker until a signal ends it, or its cluster removes it.
///
/// # Errors
/// When it cannot start, or a copy of its data directory has taken its place.
pub fn run(config: Config) -> Result<(), StartError> {
    // Huge pages make 60 MiB or more of untouched memory resident, for which a small budget has no room.
    #[cfg(target_os = "linux")]
    if config.broker.get(millrace_metadata::config::MEMORY_BUDGET_BYTES).is_some_and(|budget| budget < 512 << 20) {
        let _only_larger = rustix::thread::disable_transparent_huge_pages(true);
    }
    millrace_protocol::RecordIter::limit_process(config.broker.max_unpacked());
    let filter = logging::start(&config.broker, &config.notices)?;
    config.warn_of_clear_logins();
    logging::abort_on_panic();
    descriptors::raise_limit();
    millrace_server::life::modes::close_new_files(&config);
    let recorder = Recorder::new()?;
    let ended = recorder.around(|| System::new().block_on(serve(config, &recorder, filter)));
    logging::finish();
    if ended? { Err(start_again()) } else { Ok(()) }
}

/// Returns whether the broker must start again, because its data directory has turned out to be restored, or healing
/// has removed it.
async fn serve(config: Config, recorder: &Recorder, filter: Filter) -> Result<bool, StartError> {
    let mut signals = Signals::listen().map_err(StartError::Signals)?;
    let path = config.absolute_data_dir();
    let missing = crate::apps::missing();
    let Started { running, http, banner, .. } = tokio::select! {
        started = start(config, recorder, Some(filter), None, &missing) => started?,
        signal = signals.wait() => {
            // It is safe to exit now: nothing was acknowledged yet, and the next start runs recovery.
            tracing::info!(%signal, "received a signal during startup; exiting");
            return Ok(false);
        }
    };
    if running.shared.life.removal_reason().is_none() {
        print(banner);
    }
    let supervisor = Supervisor::of_process();
    let signal = loop {
        tokio::select! {
            signal = signals.wait() => match signal {
                // A service has no terminal that could hang up, and systemd would not start it again.
                StopSignal::HangUp if supervisor.is_some() => tracing::warn!("SIGHUP is ignored; a new configuration needs a restart"),
                signal => break Some(signal),
            },
            () = running.shared.life.until_expelled() => break None,
            never = Supervisor::report_readiness(supervisor.as_ref(), &running.shared) => match never {},
        }
    };
    if let Some(signal) = &signal {
        tracing::info!(%signal, "stopping; press Ctrl-C again after a second to end at once");
    }
    let removal_reason = running.set_removal_reason()?;
    let returns = removal_reason == Some(RemovalReason::Removed) && running.may_return().await;
    let clean = tokio::select! {
        clean = running.stop(http.stop()) => clean,
        () = signals.insisted() => end_at_once(),
        () = tokio::time::sleep(STOP_TIMEOUT) => end_at_once(),
    };
    tracing::info!(clean, "stopped");
    match removal_reason {
        Some(RemovalReason::Superseded) => Err(StartError::Superseded { path }),
        Some(RemovalReason::Replaced) => Err(StartError::Replaced { path }),
        Some(RemovalReason::Outdated { .. }) => Ok(signal.is_none()),
        Some(RemovalReason::Removed) | None => Ok(returns && signal.is_none()),
    }
}

fn end_at_once() -> ! {
    tracing::warn!("ended without a clean stop; the next start recovers the logs");
    logging::finish();
    std::process::exit(1)
}

/// Prints the banner on a thread of its own, since the reader of standard output may be slow.
fn print(text: String) {
    let print = move || drop(writeln!(std::io::stdout(), "{text}"));
    if let Err(error) = std::thread::Builder::new().name("banner".to_owned()).spawn(print) {
        tracing::warn!(%error, "the banner cannot be printed");
    }
}

/// Replaces this process by a new one with the same id and arguments. Returns only if that fails.
fn start_again() -> StartError {
    let run = |program| Command::new(program).args(std::env::args_os().skip(1)).exec();
    StartError::StartAgain(std::env::current_exe().map_or_else(|error| error, run))
}
