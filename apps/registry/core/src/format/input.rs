//! The unread bytes of a record. Avro and Protobuf have the same integers of variable length.

use super::error::SchemaError;

#[derive(Clone, Copy)]
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    pub(super) fn take(&mut self, length: usize) -> Result<&'a [u8], SchemaError> {
        self.0.split_off(..length).ok_or_else(ended)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], SchemaError> {
        self.take(N)?.try_into().map_err(|_| ended())
    }

    pub(super) fn varint(&mut self) -> Result<u64, SchemaError> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.0.split_off_first().ok_or_else(ended)?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(SchemaError::record("an integer has more than 10 bytes"))
    }

    pub(super) fn zigzag(&mut self) -> Result<i64, SchemaError> {
        self.varint().map(unzigzag)
    }
}

pub(super) fn unzigzag(number: u64) -> i64 {
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}

fn ended() -> SchemaError {
    SchemaError::record("it ends within a value")
}
