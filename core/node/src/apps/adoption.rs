//! The names that are not created automatically, because the link may be about to mirror them (adoption E7).

use std::sync::Arc;

use millrace_coordinator::Pattern;
use millrace_metadata::Image;
use parking_lot::Mutex;

/// The pattern of these names, and the epoch of the metadata from which it was compiled. No link exists in epoch 0.
#[derive(Debug, Default)]
pub(crate) struct ReservedNames(Mutex<(u64, Option<Arc<Pattern>>)>);

impl ReservedNames {
    /// Returns the names that are reserved in `image`. The first promotion frees them, since producers then move here.
    pub(crate) fn of(&self, image: &Image) -> Option<Arc<Pattern>> {
        let link = image.link()?;
        let (epoch, pattern) = &mut *self.0.lock();
        if *epoch != image.epoch() {
            let has_promoted =
                image.unsorted_topics().any(|topic| image.link_of(topic).is_some() && !topic.is_mirror());
            *pattern =
                if has_promoted { None } else { Pattern::of_link(&link.pattern, &link.left_out()).ok().map(Arc::new) };
            *epoch = image.epoch();
        }
        pattern.clone()
    }
}
