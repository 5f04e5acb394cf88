//! Tests of Fetch while an undo replaces a topic.

use kafka_protocol::messages::FetchRequest;
use millrace_coordinator::Catalog;
use millrace_metadata::tiering::{CopySource, TieringChange, TopicCopy, Undo};
use millrace_metadata::{Change, Entry, Image, NewTopic, apply};
use millrace_types::{ErrorCode, TopicId};

use super::remote::{STORE, TIERED};
use crate::group::catalog::ImageCatalog;
use crate::testing::{World, batch, fetch, produce};

#[test]
fn fetches_wait_only_between_the_replacement_and_the_end_of_the_undo() {
    let mut world = World::with_config(1, &[STORE]);
    world.finalize();
    world.topic("t", 1, TIERED);
    let connection = world.connect();
    let old = Some(TopicId::from_u128(9));
    world.request(connection, 9, &produce(-1, "t", &[(0, batch(&["a"]))]));
    let own = world.shared.directory.image().topic("t").unwrap().tiering.folder.as_ref().unwrap().path.clone();
    for (folder, replaces, failure, waits) in [
        ("copying/", old, None, false),
        (own.as_str(), None, None, false),
        (own.as_str(), old, None, true),
        (own.as_str(), old, Some(String::new()), false),
    ] {
        let undo = Some(Undo { topic: NewTopic::with_defaults("t"), replaces, is_numbered: false, failure });
        let source = CopySource::default();
        let copy = Box::new(TopicCopy { source, folder: folder.to_owned(), generation: 1, undo });
        let entry = Entry::new(vec![Change::Tiering(TieringChange::SetCopy("t".to_owned(), Some(copy)))]);
        let mut image = Image::clone(&world.shared.directory.image());
        apply(&mut image, &entry).unwrap();
        world.shared.directory.publish_image(image.into());
        assert_eq!(ImageCatalog::new(world.shared.directory.image()).replaced_topics().len(), usize::from(waits));
        world.send(connection, 12, 0, &fetch("t", &[(0, 0)]).with_min_bytes(1).with_max_wait_ms(500));
        if waits {
            assert!(world.receive::<FetchRequest>(connection, 12).is_none());
            world.advance(600);
        }
        let (_, response) = world.receive::<FetchRequest>(connection, 12).unwrap();
        let expected = if waits { ErrorCode::OffsetNotAvailable } else { ErrorCode::None };
        assert_eq!(response.responses[0].partitions[0].error_code, expected.code());
    }
}
