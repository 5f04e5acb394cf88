//! Adapts the library's reader of LZ4 frames to produced batches.

use std::io::{BufRead, Read};

use lz4_flex::frame::FrameDecoder;
use twox_hash::XxHash32;

/// The positions of the flags and of the block size in a frame.
const FLAGS_AT: usize = 4;
const BLOCK_SIZE_AT: usize = 5;
const INDEPENDENT_BLOCKS: u8 = 0x20;
const CONTENT_SIZE: u8 = 0x08;
const HEADER_MAX: usize = 15;
const END_MARK: [u8; 4] = [0; 4];
/// The library also reads an older format, which has another magic.
const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
/// No block grows by more than this factor.
const MAX_RATIO: usize = 255;

/// Whether the blocks of a frame may refer to earlier ones.
pub(super) fn is_linked(frame: &[u8]) -> bool {
    frame.get(FLAGS_AT).is_some_and(|flags| flags & INDEPENDENT_BLOCKS == 0)
}

/// Lets `read` consume the content of `frame`, whose blocks may have `block_max` bytes, rounded up to a size of the
/// format. Also returns whether that was exactly one complete frame.
pub(super) fn read<T>(frame: &[u8], block_max: usize, read: impl FnOnce(&mut dyn BufRead) -> T) -> (T, bool) {
    let (header, rest) = frame.split_at(frame.len().min(HEADER_MAX));
    let mut header = header.to_vec();
    lower_block_size(&mut header, block_max.min(frame.len().saturating_mul(MAX_RATIO)));
    // The library accepts a frame without an end mark. Its search for one consumes the added byte.
    let input = header.as_slice().chain(rest).chain(&[0xff_u8][..]);
    let mut decoder = FrameDecoder::new(input.take(frame.len() as u64 + 1));
    let result = read(&mut decoder);
    // The library pauses at an empty block, which some encoders write last.
    let unread = usize::try_from(decoder.get_ref().limit()).unwrap_or(0);
    let is_paused = frame.get(frame.len() + 1 - unread..).is_some_and(|rest| rest.starts_with(&END_MARK));
    let is_intact = !is_paused || decoder.fill_buf().is_ok();
    (result, is_intact && frame.starts_with(&MAGIC) && decoder.get_ref().limit() == 1)
}

/// The library clears a buffer of the declared block size, which is 4 MiB for even the smallest batch of Go's clients.
/// So this declares the least size that holds `needed` bytes. A wrong checksum stays wrong.
fn lower_block_size(header: &mut [u8], needed: usize) -> Option<()> {
    let declared = header.get(BLOCK_SIZE_AT).copied().filter(|code| matches!(code, 0x50 | 0x60 | 0x70))?;
    let sizes = [(0x40_u8, 64_usize << 10), (0x50, 256 << 10), (0x60, 1 << 20)];
    let (code, _) = sizes.into_iter().find(|(code, size)| *code < declared && *size >= needed)?;
    let checksum_at = if header.get(FLAGS_AT)? & CONTENT_SIZE == 0 { BLOCK_SIZE_AT + 1 } else { HEADER_MAX - 1 };
    let (checksum, fields) = header.get_mut(FLAGS_AT..=checksum_at)?.split_last_mut()?;
    let before = XxHash32::oneshot(0, fields);
    *fields.get_mut(BLOCK_SIZE_AT - FLAGS_AT)? = code;
    *checksum ^= (before ^ XxHash32::oneshot(0, fields)).to_le_bytes()[1];
    Some(())
}
