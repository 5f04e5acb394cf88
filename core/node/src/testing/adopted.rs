//! Turns a topic of a [`World`] into an adopted one, so that a test can first fill it like any other.

use millrace_metadata::adoption::{Adopted, AdoptionChange, Link};
use millrace_metadata::tiering::TieringChange;
use millrace_metadata::{Change, Entry, Image, apply};
use millrace_types::TopicId;
use uuid::Uuid;

use super::World;

impl World {
    /// Makes the topic a mirror of the link `old`, in the metadata only. Returns its public id.
    pub(crate) fn adopt(&mut self, id: TopicId) -> TopicId {
        let public = TopicId(Uuid::from_u128(0x50));
        let cluster_id = "source".to_owned();
        let adopted = Adopted { source_cluster: cluster_id.clone(), source_id: Some(public), ..Adopted::default() };
        let link = Link {
            name: "old".to_owned(),
            addresses: Vec::new(),
            pattern: "t.*".to_owned(),
            exclude: String::new(),
            cluster_id,
        };
        let changes = vec![
            Change::Adoption(AdoptionChange::SetLink(link)),
            Change::Adoption(AdoptionChange::Adopt(id, adopted)),
            Change::Tiering(TieringChange::SetGeneration(id, 1)),
        ];
        let mut image = Image::clone(&self.shared.directory.image());
        apply(&mut image, &Entry::new(changes)).expect("the entry applies");
        self.shared.directory.publish_image(image.into());
        public
    }
}
