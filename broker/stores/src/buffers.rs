//! Memory for large response bodies, which passes from one download to the next.
//!
//! New memory must be mapped and zeroed. That costs about as much as receiving the bytes. It comes from the
//! kernel, since the allocator would keep up to 4 MiB for each thread and each class of sizes.

use std::sync::Arc;

use memmap2::{MmapMut, MmapOptions};
use parking_lot::Mutex;

/// The most bytes that wait for a body: as many as the gets for one consumer return at once.
const MAX_SPARE: usize = 32 << 20;

/// The buffers whose bodies were dropped.
#[derive(Debug, Default)]
pub(crate) struct BufferPool(Mutex<Vec<MmapMut>>);

/// A buffer that returns to its [`BufferPool`].
pub(crate) struct Buffer {
    /// `None` only while the buffer is dropped.
    bytes: Option<MmapMut>,
    len: usize,
    home: Arc<BufferPool>,
}

impl BufferPool {
    /// Returns `len` bytes with any content, or `None` if the kernel refuses them. Spare buffers of other sizes are
    /// freed to make up for a new one, so keeping them does not raise the peak of memory.
    pub(crate) fn take(self: &Arc<Self>, len: usize) -> Option<Buffer> {
        // The cache of remote reads counts lengths, so a buffer must not be much larger than its body.
        let size = len.next_multiple_of(len.next_power_of_two().div_ceil(32));
        let mut spare = self.0.lock();
        let mut freed = 0;
        let used = spare.iter().rposition(|bytes| bytes.len() == size).map(|at| spare.remove(at));
        while used.is_none() && freed < size && !spare.is_empty() {
            freed += spare.remove(0).len();
        }
        drop(spare);
        let bytes = used.or_else(|| MmapOptions::new().len(size).populate().map_anon().ok())?;
        Some(Buffer { bytes: Some(bytes), len, home: Arc::clone(self) })
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self.bytes.as_ref().map_or(&[], |bytes| &bytes[..self.len])
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        self.bytes.as_mut().map_or(&mut [], |bytes| &mut bytes[..self.len])
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut spare = self.home.0.lock();
        if spare.iter().chain(&self.bytes).map(|bytes| bytes.len()).sum::<usize>() <= MAX_SPARE {
            spare.extend(self.bytes.take());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_serves_the_next_body_of_about_its_size() {
        let spare = Arc::<BufferPool>::default();
        spare.take(1_000).unwrap().as_mut().fill(7);
        assert_eq!(spare.take(995).unwrap().as_ref(), [7; 995]);
        assert_eq!(spare.take(900).unwrap().as_ref(), [0; 900]);
        assert_eq!(spare.0.lock().len(), 1, "the new buffer has replaced the old one");
    }

    #[test]
    fn spare_buffers_are_bounded() {
        let spare = Arc::<BufferPool>::default();
        drop([MAX_SPARE / 2; 3].map(|len| spare.take(len)));
        assert_eq!(spare.0.lock().len(), 2);
    }
}
