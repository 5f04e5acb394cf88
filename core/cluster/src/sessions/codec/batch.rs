//! Builds a frame of messages. Message headers share one buffer, and records are referenced without a copy.

use bytes::{BufMut, BytesMut};

use super::frame::{CRC_END, Kind, begin, checksum, seal};
use super::{Encoded, LENGTH_LEN};
use crate::frame::Frame;

/// The position of the message count in the frame.
const COUNT_AT: usize = CRC_END + 2;

/// Messages that go into one frame.
#[derive(Debug, Clone)]
pub(crate) struct Batch {
    heads: BytesMut,
    /// The records of each message that has any, with the position in `heads` at which they are inserted.
    records: Vec<(usize, Frame)>,
    records_len: usize,
    count: u32,
}

impl Batch {
    pub(crate) fn new() -> Self {
        let mut heads = begin(Kind::MESSAGES);
        heads.put_u32(0);
        Self { heads, records: Vec::new(), records_len: 0, count: 0 }
    }

    pub(crate) fn push(&mut self, message: Encoded) {
        self.count += 1;
        self.heads.put_slice(&message.head);
        if !message.records.is_empty() {
            self.records_len += message.records.len();
            self.records.push((self.heads.len(), message.records));
        }
    }

    /// The number of messages.
    pub(crate) const fn count(&self) -> usize {
        self.count as usize
    }

    pub(super) const fn records_len(&self) -> usize {
        self.records_len
    }

    /// The bytes of the finished frame.
    pub(crate) fn size(&self) -> usize {
        self.heads.len() + self.records_len
    }

    /// Completes the frame and returns it with its length prefix.
    pub(crate) fn finish(mut self) -> Frame {
        for (place, byte) in self.heads.iter_mut().skip(COUNT_AT).zip(self.count.to_be_bytes()) {
            *place = byte;
        }
        let length = self.size() - LENGTH_LEN;
        let sum = checksum(self.checksummed_bytes());
        seal(&mut self.heads, length, sum);
        let mut heads = self.heads.freeze();
        let mut frame = Frame::new();
        let mut begin = 0;
        for (end, records) in self.records {
            frame.push(heads.split_to(end - begin));
            records.into_chunks().for_each(|chunk| frame.push(chunk));
            begin = end;
        }
        frame.push(heads);
        frame
    }

    /// The bytes that the checksum covers, in wire order.
    fn checksummed_bytes(&self) -> impl Iterator<Item = &[u8]> {
        let begins = std::iter::once(CRC_END).chain(self.records.iter().map(|(end, _)| *end));
        let ends = self.records.iter().map(|(end, _)| *end).chain(std::iter::once(self.heads.len()));
        let heads = begins.zip(ends).map(|(begin, end)| self.heads.get(begin..end).unwrap_or_default());
        let records = self.records.iter().map(|(_, records)| Some(records)).chain(std::iter::once(None));
        heads.zip(records).flat_map(|(head, records)| {
            let chunks = records.map(Frame::chunks).unwrap_or_default();
            std::iter::once(head).chain(chunks.iter().map(AsRef::as_ref))
        })
    }
}
