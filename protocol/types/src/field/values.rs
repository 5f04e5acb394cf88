//! The layouts that all formats share. An option follows a flag, and a list, a text or bytes follow their count.

use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::coding::{Field, Reader, Writer};
use super::format::{FieldError, Format, Numbers};
use crate::id::{BrokerId, DirectoryId, TopicId, TopicPartition};
use crate::transaction::{InheritedTransaction, LogPlace, MarkerSpan};

macro_rules! numbers {
    ($($type:ty: $unsigned:ty),+) => {$(
        impl<F: Format> Field<F> for $type {
            #[inline]
            fn put(&self, out: &mut Writer<'_, F>) {
                match F::NUMBERS {
                    Numbers::BigEndian => out.raw(&self.to_be_bytes()),
                    Numbers::LittleEndian => out.raw(&self.to_le_bytes()),
                    Numbers::Varint => out.varint(u64::from(*self as $unsigned)),
                };
            }

            #[inline]
            fn get(from: &mut Reader<'_, F>, name: &'static str) -> Result<Self, FieldError> {
                let number = match F::NUMBERS {
                    Numbers::BigEndian => Self::from_be_bytes(from.get(name)?),
                    Numbers::LittleEndian => Self::from_le_bytes(from.get(name)?),
                    Numbers::Varint => from.varint::<u64>(name)?.try_into().map_err(|_| FieldError::Invalid(name))?,
                };
                if F::NEGATIVES || number >= Self::default() { Ok(number) } else { Err(FieldError::Invalid(name)) }
            }
        }
    )+};
}

numbers!(u16: u16, u32: u32, u64: u64, i16: u16, i32: u32, i64: u64);

/// Like `layout!`, for every format `F`. Further generic parameters stand in the brackets.
macro_rules! shared {
    ([$($generics:tt)*] $($rest:tt)*) => { crate::layout!(@[F: Format, $($generics)*] F, $($rest)*); };
}

shared!([const N: usize] [u8; N], |bytes, out| out.raw(bytes), |from, name| {
    from.take(N, name)?.try_into().map_err(|_| FieldError::Truncated(name))
});
shared!([] u8, |byte, out| out.raw(&[*byte]), |from, name| from.get(name).map(Self::from_be_bytes));
shared!([] bool, |flag, out| out.flags([*flag]), |from, name| from.flags(name).map(|[flag]| flag));

shared!([] Uuid, |id, out| out.raw(id.as_bytes()), |from, name| from.get(name).map(Self::from_bytes));
shared!([] BrokerId, |id, out| out.put(&id.0), |from, name| from.get(name).map(Self));
shared!([] DirectoryId, |id, out| out.put(&id.0), |from, name| from.get(name).map(Self));
shared!([] TopicId, |id, out| out.put(&id.0), |from, name| from.get(name).map(Self));
shared!([] TopicPartition, |id, out| out.put(&id.topic).put(&id.partition), |from, _| {
    Ok(Self { topic: from.get("topic id")?, partition: from.get("partition")? })
});
shared!([] LogPlace, |it, out| out.put(&it.topic).put(&it.epoch).put(&it.nonce).put(&it.offset), |from, name| {
    Ok(Self { topic: from.get(name)?, epoch: from.get(name)?, nonce: from.get(name)?, offset: from.get(name)? })
});
shared!([] MarkerSpan, |span, out| out.put(&span.first).put(&span.marker), |from, name| {
    Ok(Self { first: from.get(name)?, marker: from.get(name)? })
});
shared!([] InheritedTransaction, |open, out| out.put(&open.first).put(&open.leader_epoch), |from, name| {
    Ok(Self { first: from.get(name)?, leader_epoch: from.get(name)? })
});

shared!([] Bytes, |bytes, out| out.bytes(bytes), |from, name| {
    from.count(1, name).and_then(|length| from.share(length, name))
});
shared!([] Arc<[u8]>, |bytes, out| out.bytes(bytes), |from, name| from.bytes(name).map(Self::from));
shared!([] Arc<str>, |text, out| out.bytes(text.as_bytes()), |from, name| {
    from.count(1, name).and_then(|length| from.text(length, name)).map(Self::from)
});
shared!([] String, |text, out| out.bytes(text.as_bytes()), |from, name| {
    from.count(1, name).and_then(|length| from.text(length, name)).map(Self::from)
});

shared!([A: Field<F>, B: Field<F>] (A, B), |(a, b), out| out.put(a).put(b), |from, name| {
    Ok((from.get(name)?, from.get(name)?))
});
shared!([T: Field<F>] Option<T>, |value, out| out.put(&value.is_some()).all(value), |from, name| {
    from.get(name).and_then(|is_present| from.when(is_present, name))
});
shared!([T: Field<F>] Vec<T>, |items, out| out.list(items), |from, name| match from.count(1, name)? {
    count if count > F::MAX_ITEMS => Err(FieldError::Invalid(name)),
    count => from.repeat(count, name),
});
