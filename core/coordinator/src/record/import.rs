//! The bytes of an import, of its result and of a list of imports, as specified in `docs/peer_protocol.md`.

use bytes::Bytes;

use super::FormatError;
use super::flexible::{decode, encode, read_all, read_partition, write_partition};
use crate::import::{HeldImports, Import, ImportResult};

/// The bits of an import's kind.
const SHARE: i8 = 1;
const RESTORE: i8 = 2;

impl Import {
    /// Encodes the import for another broker.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(|writer| {
            writer.int64(self.epoch.cast_signed());
            writer.int8((if self.is_share { SHARE } else { 0 }) | (if self.is_restore { RESTORE } else { 0 }));
            writer.count(self.offsets.len());
            for (partition, (offset, metadata)) in &self.offsets {
                write_partition(writer, *partition);
                writer.int64(*offset);
                // The coordinator checks the length, which may be too great for `Writer::string`.
                writer.bytes(metadata.as_bytes());
            }
        })
    }

    /// Decodes an import.
    ///
    /// # Errors
    /// When the bytes are not an import.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(bytes, "Import", |reader| {
            let epoch = reader.int64("epoch")?.cast_unsigned();
            let kind = reader.int8("kind")?;
            Ok(Self {
                epoch,
                is_share: kind & SHARE != 0,
                is_restore: kind & RESTORE != 0,
                offsets: read_all(reader, 29, "offsets", |reader| {
                    Ok((read_partition(reader)?, (reader.int64("offset")?, reader.string("metadata")?.into())))
                })?,
            })
        })
    }
}

impl ImportResult {
    /// Encodes the result for another broker.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(|writer| {
            writer.count(self.kept.len());
            self.kept.iter().for_each(|partition| write_partition(writer, *partition));
        })
    }

    /// Decodes a result.
    ///
    /// # Errors
    /// When the bytes are not the result of an import.
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(bytes, "Imported", |reader| Ok(Self { kept: read_all(reader, 20, "kept", read_partition)? }))
    }
}

impl HeldImports {
    /// Encodes a list for another broker.
    #[must_use]
    pub fn encode(all: &[Self]) -> Bytes {
        encode(|writer| {
            writer.count(all.len());
            for held in all {
                writer.string(&held.group);
                writer.int8(held.is_share.into());
                writer.count(held.epochs.len());
                for (partition, epoch) in &held.epochs {
                    write_partition(writer, *partition);
                    writer.int64(epoch.cast_signed());
                }
            }
        })
    }

    /// Decodes a list.
    ///
    /// # Errors
    /// When the bytes are not a list of imports.
    pub fn decode(bytes: &[u8]) -> Result<Vec<Self>, FormatError> {
        decode(bytes, "HeldImports", |reader| {
            read_all(reader, 3, "groups", |reader| {
                Ok(Self {
                    group: reader.string("group")?.into(),
                    is_share: reader.int8("kind")? != 0,
                    epochs: read_all(reader, 28, "imports", |reader| {
                        Ok((read_partition(reader)?, reader.int64("epoch")?.cast_unsigned()))
                    })?,
                })
            })
        })
    }
}
