//! Reminds the operator of the records that a broker has moved aside when it returned after healing.

use std::path::Path;

use millrace_cluster::concern::Concern;
use millrace_metadata::Image;
use millrace_storage::joining::aside_folder;

/// Returns a note while such a folder is in `data_dir`. Only a broker that has returned looks at its disk.
pub(crate) fn concern(image: &Image, data_dir: &Path) -> Option<Concern> {
    let healed =
        image.membership().removed.iter().filter(|one| one.was_lost && Some(one.broker) == image.local().broker);
    let folder = healed.map(|one| data_dir.join(aside_folder(one.directory))).find(|folder| folder.exists())?;
    let folder = std::path::absolute(&folder).unwrap_or(folder).display().to_string();
    let summary = "the records from before its removal by healing still take disk space".to_owned();
    let advice = format!(
        "Other brokers hold these partitions now. On its machine, run `rm -r '{}'`.",
        folder.replace('\'', r"'\''")
    );
    Some(Concern { is_note: true, ..Concern::new("outdated-records", summary, &advice) })
}
