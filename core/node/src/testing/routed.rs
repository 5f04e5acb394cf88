//! Lets a test play the receiver of a [`World`]'s routed calls, such as a transaction coordinator.

use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_metadata::membership::{FEATURE_LEVEL, MembershipChange};
use millrace_metadata::{Change, Entry, Image, apply};

use super::World;
use crate::call::Answer;

impl World {
    /// Finalizes the upgrade to this release, which transactions need.
    pub(crate) fn finalize(&mut self) {
        let mut image = Image::clone(&self.shared.directory.image());
        let entry = Entry::new(vec![Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL))]);
        apply(&mut image, &entry).expect("the entry applies");
        self.shared.directory.publish_image(image.into());
    }

    /// Answers the oldest routed call and returns it.
    pub(crate) fn answer_routed(&mut self, answer: RoutedAnswer) -> RoutedCall {
        let (from, call) = self.routed.pop_front().expect("a routed call");
        self.answer(from, Answer::Routed(answer));
        self.run();
        call
    }
}
