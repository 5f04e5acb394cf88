//! Plans the start, the changes and the end of the link (rule E1).

use millrace_types::ErrorCode;

use super::{NOT_FINALIZED, conflict, invalid, progress};
use crate::adoption::{AdoptionChange, Link};
use crate::entry::Change;
use crate::image::Image;
use crate::membership::Feature;
use crate::outcome::{ItemError, Outcome};

/// The longest name, address or cluster id of a link, in bytes.
const MAX_TEXT_LEN: usize = 300;
const MAX_PATTERN_LEN: usize = 16 << 10;

/// Checks that the cluster can have this link (rule E1). The caller checks the syntax of the pattern.
///
/// # Errors
/// Names the first obstacle.
pub fn check_link(image: &Image, link: &Link) -> Outcome<()> {
    let Link { name, addresses, pattern, exclude, cluster_id } = link;
    let is_text = |text: &String| (1..=MAX_TEXT_LEN).contains(&text.len()) && !text.contains(char::is_control);
    let feature = if exclude.is_empty() { Feature::Adoption } else { Feature::LinkExclusions };
    if !image.membership().supports(feature) {
        Err(ItemError::new(ErrorCode::UnsupportedVersion, NOT_FINALIZED))
    } else if !addresses.iter().chain([name, cluster_id]).all(is_text) {
        invalid(format!("A link's name, addresses and cluster id must each have 1 to {MAX_TEXT_LEN} printable bytes."))
    } else if !(1..=Link::MAX_ADDRESSES).contains(&addresses.len()) {
        invalid(format!("A link needs 1 to {} addresses.", Link::MAX_ADDRESSES))
    } else if pattern.len().max(exclude.len()) > MAX_PATTERN_LEN {
        invalid(format!("The pattern of topics must not be longer than {MAX_PATTERN_LEN} bytes."))
    } else if cluster_id == image.cluster_id() {
        invalid(format!("The source has this cluster's own id, {cluster_id}. A cluster cannot adopt itself."))
    } else if let Some(other) = image.link().filter(|other| other.cluster_id != *cluster_id) {
        conflict(format!(
            "The link '{}' follows another cluster, {}. Run `millrace adopt end` first.",
            other.name, other.cluster_id
        ))
    } else {
        Ok(())
    }
}

pub(super) fn set(image: &Image, link: Link) -> Outcome<Vec<Change>> {
    check_link(image, &link)?;
    let mut changes = progress::relink(image, &link.cluster_id);
    changes.extend((image.link() != Some(&link)).then_some(Change::Adoption(AdoptionChange::SetLink(link))));
    Ok(changes)
}

pub(super) fn end(image: &Image, keep_mirrors: bool) -> Outcome<Vec<Change>> {
    check_end(image, keep_mirrors)?;
    Ok(Vec::from_iter(image.link().map(|_| Change::Adoption(AdoptionChange::EndLink))))
}

/// Checks that the link may end.
///
/// # Errors
/// It has mirrors that are not to be kept.
pub fn check_end(image: &Image, keep_mirrors: bool) -> Outcome<()> {
    let mut mirrors = image.topics().filter(|topic| image.feeds(topic));
    match mirrors.next() {
        Some(first) if !keep_mirrors => conflict(format!(
            "The link still has {} mirror(s), such as '{}'. Promote them, or add --keep-mirrors.",
            1 + mirrors.count(),
            first.name
        )),
        _ => Ok(()),
    }
}
