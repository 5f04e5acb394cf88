//! An outgoing frame, stored as a list of byte chunks that are sent in order.

use bytes::Bytes;
use smallvec::SmallVec;

/// The bytes to send, kept as separate chunks so that record batches need not be copied out of their memory-mapped
/// segment.
#[derive(Debug, Clone, Default)]
pub struct Frame {
    chunks: SmallVec<[Bytes; 4]>,
    len: usize,
    error_code: i16,
}

impl Frame {
    /// An empty frame.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a chunk, unless it is empty.
    pub fn push(&mut self, chunk: Bytes) {
        if !chunk.is_empty() {
            self.len += chunk.len();
            self.chunks.push(chunk);
        }
    }

    /// Puts a chunk before the others.
    pub fn push_front(&mut self, chunk: Bytes) {
        self.len += chunk.len();
        self.chunks.insert(0, chunk);
    }

    /// Notes the first error code of the Kafka response in this frame, for the metrics.
    #[must_use]
    pub fn with_error_code(self, error_code: i16) -> Self {
        Self { error_code, ..self }
    }

    /// The code given to [`Self::with_error_code`], or else 0.
    #[must_use]
    pub fn error_code(&self) -> i16 {
        self.error_code
    }

    /// The total length of all chunks in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is nothing to send.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The chunks, in the order of sending.
    #[must_use]
    pub fn chunks(&self) -> &[Bytes] {
        &self.chunks
    }

    /// Consumes the frame and returns its chunks in send order.
    pub fn into_chunks(self) -> impl Iterator<Item = Bytes> {
        self.chunks.into_iter()
    }

    /// Returns the frame as one contiguous buffer. This may copy, so it is for local callers and tests, not for the
    /// serving path.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        match self.chunks.as_slice() {
            [one] => one.clone(),
            chunks => chunks.concat().into(),
        }
    }
}

impl From<Bytes> for Frame {
    fn from(chunk: Bytes) -> Self {
        let mut frame = Self::new();
        frame.push(chunk);
        frame
    }
}
