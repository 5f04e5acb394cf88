//! Gives restore points up whose deleted records fill the broker's own disk (rule B23). The remedies for a full disk
//! would otherwise free nothing for a day.

use millrace_host::Host;
use millrace_metadata::Image;
use millrace_metadata::config::{LOG_DIR, REMOTE_STORE_URL};
use millrace_tier::Name;
use millrace_tier::point::{Extent, ManifestRequest, PointCall};
use millrace_types::{LeaderEpoch, Offset};

use super::catalog::Catalog;
use super::leaders::{self, Part};
use crate::error::Result;

/// Whether the store is in the broker's data directory.
#[must_use]
pub fn is_store_local(image: &Image) -> bool {
    let [store, data] =
        [REMOTE_STORE_URL.key, LOG_DIR.key].map(|key| image.local().config.value(key).unwrap_or_default());
    let here = std::path::Path::new(".");
    !store.contains("://") && here.join(store).starts_with(here.join(data))
}

pub(super) fn is_store_full(host: &dyn Host) -> bool {
    let image = host.directory().image();
    image.tiering().is_used()
        && is_store_local(&image)
        && (host.directory().space().is_used_up()
            || !host.directory().partitions_where(|view| view.is_full()).is_empty())
}

/// Deletes the points without a name that have deleted records, and releases their objects at once.
pub(super) async fn make_room(host: &dyn Host, catalog: &mut Catalog) -> Result<()> {
    let image = host.directory().image();
    let parts = image.topics().filter(|topic| topic.tiering.folder.is_some()).flat_map(Part::all_of).collect();
    let logs = leaders::survey(host, parts).await.into_iter().filter_map(|(part, extent)| Some((part, extent.ok()?)));
    let shortened: Vec<_> = logs.filter(|(_, extent)| extent.start > 0).collect();
    let starts = shortened.iter().map(|(part, extent)| ((part.folder(), part.number), extent.start));
    catalog.give_up(host, &starts.collect()).await?;
    let release = |(part, extent): &(Part, Extent)| {
        let published = catalog.manifests(part.folder(), part.number).0;
        let floor = Some(Name { epoch: LeaderEpoch::MAX, counter: 0 });
        let extent = Extent { end: extent.start, stable: Offset::MAX, last_epoch: None, ..*extent };
        let want = ManifestRequest { extent, needed: Offset::MAX, published, taker: extent.broker, floor, check: 0 };
        (part.id(), PointCall::Anchor(Box::new(want)))
    };
    leaders::call_all(host, shortened.iter().map(release)).await;
    Ok(())
}
