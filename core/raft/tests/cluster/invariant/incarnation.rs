//! I9: each process that starts on a data directory has a higher incarnation number than the process before it.

use super::{Checked, Ghost};
use crate::host::Host;

pub(super) fn check(ghost: &mut Ghost, host: &Host) -> Checked {
    match ghost.incarnations.insert(host.key, host.incarnation) {
        Some(before) if before >= host.incarnation => {
            Err(format!("{} starts as {} after {before}", host.key, host.incarnation))
        }
        _ => Ok(()),
    }
}
