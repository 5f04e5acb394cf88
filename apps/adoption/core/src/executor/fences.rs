//! Finds the returns that have ended without putting their fence back (rule E15).

use millrace_host::Brokers;

use crate::error::Error;
use crate::fence::{is_unfenced, refence};
use crate::host::LocalCluster;
use crate::timing::Timing;

/// A broker may miss a question, so its return counts as ended only after this many rounds. It is also the interval of
/// attempts.
const ROUNDS: u32 = 3;

#[derive(Default)]
pub(super) struct FenceGuard {
    rounds_without_return: u32,
    /// The error of the last attempt.
    error: Option<Error>,
}

impl FenceGuard {
    /// Returns the reason why a fence is still missing.
    pub(super) async fn round(
        &mut self,
        source: &dyn Brokers,
        here: &dyn LocalCluster,
        timing: Timing,
    ) -> Option<Error> {
        let image = here.image();
        let topics = image.topics().filter(|topic| is_unfenced(topic) && image.link_of(topic).is_some());
        let topics: Vec<_> = topics.map(|topic| topic.id).collect();
        if topics.is_empty() || here.is_returning().await {
            *self = Self::default();
            return None;
        }
        self.rounds_without_return += 1;
        if self.rounds_without_return == ROUNDS {
            *self = Self { rounds_without_return: 0, error: refence(source, here, timing, &topics).await.err() };
        }
        let error = self.error.as_ref()?;
        Some(Error::refused(format!("an unfinished return has left the source without its fence: {error}")))
    }
}
