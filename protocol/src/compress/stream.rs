//! Decompresses piece by piece, so that the memory does not grow with the records.

use std::borrow::Cow;
use std::io::{BufRead, BufReader};

use super::{Codec, CodecError};

/// The bytes of a piece of gzip or Zstandard.
const PIECE: usize = 32 << 10;

impl Codec {
    /// Lets `read` consume the decompressed `bytes`. The stream fails at a block of more than `block_max` bytes, and
    /// unless they are [portable](Self::decompress_produced).
    pub(crate) fn stream<T>(
        self,
        bytes: &[u8],
        block_max: usize,
        read: impl FnOnce(&mut dyn BufRead) -> Option<T>,
    ) -> Option<T> {
        match self {
            #[cfg(feature = "gzip")]
            Self::Gzip => {
                let mut rest = bytes;
                let result = read(&mut BufReader::with_capacity(PIECE, flate2::bufread::GzDecoder::new(&mut rest)));
                result.filter(|_| rest.is_empty())
            }
            #[cfg(feature = "snappy")]
            Self::Snappy => read(&mut super::snappy::Stream::new(bytes, block_max).ok()?),
            #[cfg(feature = "lz4")]
            Self::Lz4 if !super::lz4::is_linked(bytes) => {
                let (result, is_complete) = super::lz4::read(bytes, block_max, read);
                result.filter(|_| is_complete)
            }
            #[cfg(feature = "zstd")]
            Self::Zstd => stream_zstd(bytes, block_max, read),
            _ => None,
        }
    }

    /// Like [`Self::decompress`], but refuses an end of `bytes` at which consumers would fail. Plain bytes have no limit.
    ///
    /// Also returns whether `bytes` are portable, which means that all clients read them. Java's cannot read linked
    /// blocks of LZ4, and librdkafka skips the records after the first member of gzip.
    pub(crate) fn decompress_produced(self, bytes: &[u8], limit: usize) -> Result<(Cow<'_, [u8]>, bool), CodecError> {
        match self {
            Self::None => Ok((Cow::Borrowed(bytes), true)),
            #[cfg(feature = "gzip")]
            Self::Gzip => {
                let mut rest = bytes;
                let first = super::read_bounded(self, flate2::bufread::GzDecoder::new(&mut rest), limit)?;
                if rest.is_empty() {
                    return Ok((Cow::Owned(first), true));
                }
                drop(first);
                Ok((self.decompress(bytes, limit)?, false))
            }
            #[cfg(feature = "lz4")]
            Self::Lz4 => match super::lz4::read(bytes, limit, |stream| super::read_bounded(self, stream, limit)) {
                (Ok(_), false) => Err(super::malformed(self, &"the records are not exactly one frame")),
                (plain, _) => Ok((Cow::Owned(plain?), !super::lz4::is_linked(bytes))),
            },
            _ => Ok((self.decompress(bytes, limit)?, true)),
        }
    }
}

#[cfg(feature = "zstd")]
fn stream_zstd<T>(bytes: &[u8], window: usize, read: impl FnOnce(&mut dyn BufRead) -> Option<T>) -> Option<T> {
    use zstd::zstd_safe::{DCtx, ResetDirective};
    /// The levels up to 19 may declare this window for any batch. Only the part that the output fills takes memory.
    const USUAL_WINDOW: usize = 8 << 20;
    /// Enough for the window of the default level.
    const KEPT_MAX: usize = 3 << 20;
    thread_local! {
        /// A new context costs more than the decompression of a small batch.
        static CONTEXT: std::cell::Cell<Option<DCtx<'static>>> = const { std::cell::Cell::new(None) };
    }
    let mut context = CONTEXT.take().or_else(DCtx::try_create)?;
    context.reset(ResetDirective::SessionOnly).ok()?;
    let result = {
        let mut decoder = zstd::stream::read::Decoder::with_context(bytes, &mut context);
        decoder.window_log_max(window.max(USUAL_WINDOW).ilog2()).ok()?;
        let mut stream = BufReader::with_capacity(PIECE, decoder);
        read(&mut stream)
    };
    CONTEXT.set((context.sizeof() <= KEPT_MAX).then_some(context));
    result
}
