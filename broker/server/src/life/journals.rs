//! Salvages a damaged write-ahead log or metadata journal before the start opens it (rule W10).

use millrace_node::journals::judge;
use millrace_storage::small_files::note_registration;
use millrace_storage::{DataDir, JournalOptions};

use super::set_aside::on_disk;
use crate::clock::Clock;
use crate::config::Config;
use crate::error::StartError;
use crate::state::ServerState;

/// Salvages the journals if that loses nothing, or if other brokers have what is lost.
///
/// # Errors
/// This broker is the only one, and the salvage would lose something. Or the disk fails.
pub(super) fn heal(config: &Config, data_dir: &DataDir) -> Result<(), StartError> {
    let lists_others = config.members.as_ref().is_some_and(|members| members.brokers.len() > 1);
    let judgement = judge(data_dir, &config.broker, lists_others)?;
    let damages = judgement.damages();
    if damages.is_empty() {
        return Ok(());
    }
    if judgement.needs_operator() {
        let what = damages.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
        return Err(StartError::DamagedJournal { path: config.absolute_data_dir(), what });
    }
    let originals = judgement.salvage(data_dir, &JournalOptions::default(), Clock::start().now().wall)?;
    for damage in damages {
        if damage.is_lossless {
            tracing::warn!(%damage, ?originals, "a journal was corrupt, and is corrected without a loss; check the disk");
        } else {
            tracing::error!(%damage, ?originals, "a journal has lost records; the other brokers supply them; check the disk");
        }
    }
    Ok(())
}

/// Lets the next start notice metadata from before this one. In a cluster, the other brokers have the later entries.
pub(super) async fn note_own_registration(shared: &ServerState) {
    let image = shared.node.directory.image();
    let incarnation = shared.node.settings.incarnation;
    if image.brokers().values().map(|broker| broker.incarnation).eq([incarnation])
        && let Some(number) = image.brokers().keys().find_map(|id| image.start_of(*id))
        && let Some(Err(error)) =
            on_disk(&shared.storage, move |disk| note_registration(disk, incarnation, number)).await
    {
        tracing::warn!(%error, "cannot note the registration of this start");
    }
}
