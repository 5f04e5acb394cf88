//! Writes the records above the flushed offset again in place, so that the next flush covers them.
//!
//! The previous process may have died after a failed flush, before it recorded the failure in the WAL. The pages are
//! then clean in the cache but missing on disk, and no later flush would write them.

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_types::Offset;

use super::epochs::Epochs;
use super::open::{OpeningLog, Rewrite};
use super::scan::{ScanParameters, scan};
use crate::disk::DiskError;
use crate::segment::Segment;

/// Maximum bytes that are rewritten in a log that acknowledges from the page cache. Such a log promises nothing for
/// them, and a whole segment for each partition would delay the start.
const VOLATILE_MAX: u64 = 64 << 20;

impl OpeningLog<'_> {
    pub(super) fn rewrite(&self) -> Result<Rewrite, DiskError> {
        let flushed = self.flushed();
        let unflushed = self.segments.iter().filter(|segment| segment.next() > flushed && segment.used() > 0);
        let starts: Vec<_> = unflushed.map(|segment| (segment, segment.position_of(flushed))).collect();
        let bytes: u64 = starts.iter().map(|(segment, start)| segment.used() - start).sum();
        if bytes > VOLATILE_MAX && self.may_skip_rewrite() {
            return Ok(Rewrite::Skipped);
        }
        for (segment, start) in starts {
            let file = segment.file()?;
            let len = usize::try_from(segment.used() - start).unwrap_or(usize::MAX);
            file.write_at(start, &[&file.read(start, len)?])?;
            // The pages are dirty now, so the kernel cannot drop them any more before they are on the disk.
            if !self.is_as_scanned(segment, &file.read(start, len)?) {
                return Ok(Rewrite::Stale);
            }
        }
        Ok(Rewrite::Done)
    }

    #[mutation(SkipLargeRewrite => true)]
    fn may_skip_rewrite(&self) -> bool {
        self.known.volatile
    }

    /// Whether `bytes`, which begin at a batch, are valid batches up to the end of `segment`.
    #[mutation(TrustRewrittenBytes => true)]
    fn is_as_scanned(&self, segment: &Segment, bytes: &[u8]) -> bool {
        let Ok(first) = BatchHeader::parse(bytes) else { return false };
        let expected = ScanParameters {
            offset: first.base_offset,
            epoch: first.leader_epoch,
            epochs: Epochs::new(self.known),
            trusted_below: self.flushed(),
            whole_tail: false,
            upto: Offset::MAX,
            why: "",
            file: None,
        };
        let scan = scan(bytes, expected, |_| ());
        scan.position == bytes.len() && scan.next == segment.next()
    }
}
