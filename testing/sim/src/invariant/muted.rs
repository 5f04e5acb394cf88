//! Invariant: a connection neither takes nor begins a request during the wait that its response has announced in
//! `throttle_time_ms` (security S16). Only a change of the user's quotas may end that wait early.

use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::Image;
use millrace_metadata::security::Quota;
use millrace_types::Instant;
use millrace_types::quota::EntityName;

use super::violation;
use crate::observed::Violation;

/// The wait that a connection has announced last.
#[derive(Debug, Default)]
pub struct Mute {
    /// The end of the wait, and the position of the oldest image from which the broker can have taken the quotas.
    announced: Option<(Instant, usize)>,
}

impl Mute {
    /// Records a response with `throttle_time_ms` above 0. Its request began at the image with position `since`.
    pub fn announce(&mut self, now: Instant, millis: u64, since: usize) {
        // The broker rounds the wait up to whole milliseconds.
        self.announced = Some((now.after(Duration::from_millis(millis.saturating_sub(1))), since));
    }

    /// Checks that the connection of `user` may take or begin a request. `images` are all images of its broker.
    ///
    /// # Errors
    /// The announced wait is not over, and the quotas have not changed.
    pub fn check(&mut self, now: Instant, user: &str, images: &[Arc<Image>]) -> Result<(), Violation> {
        let Some((until, since)) = self.announced.take().filter(|(until, _)| now < *until) else { return Ok(()) };
        if images[since..].windows(2).any(|pair| !quotas_of(user, &pair[0]).eq(quotas_of(user, &pair[1]))) {
            return Ok(());
        }
        violation("muted", format!("a request of {user} is handled {:?} before the end of its wait", until.since(now)))
    }
}

/// Returns the quotas that can apply to `user`.
fn quotas_of<'a>(user: &'a str, image: &'a Image) -> impl Iterator<Item = &'a Quota> {
    let is_of_other = move |quota: &Quota| matches!(&quota.entity.user, Some(EntityName::Named(name)) if name != user);
    image.security().quotas().filter(move |quota| !is_of_other(quota))
}
