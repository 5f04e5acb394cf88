//! Plans the commands that begin, advance, cancel and finish operations.

use millrace_types::ErrorCode;

use super::Planned;
use crate::image::Image;
use crate::membership::{Move, OperationKind};

pub(super) fn begin(_image: &Image, _kind: OperationKind, _bytes_per_second: Option<u64>) -> Planned {
    Planned::refused(ErrorCode::UnsupportedVersion, "This release has no operations.")
}

pub(super) fn cancel(_image: &Image, _number: u64) -> Planned {
    Planned::refused(ErrorCode::UnsupportedVersion, "This release has no operations.")
}

pub(super) fn start_moves(_image: &Image, _number: u64, _moves: &[Move]) -> Planned {
    Planned::refused(ErrorCode::UnsupportedVersion, "This release has no operations.")
}

pub(super) fn finish(_image: &Image, _number: u64) -> Planned {
    Planned::refused(ErrorCode::UnsupportedVersion, "This release has no operations.")
}
