//! The trait of fields, with their reader and their writer. Each `name` is that of a field, and appears in errors.

use std::marker::PhantomData;

use bytes::{BufMut, Bytes};

use super::format::{FieldError, Format};

/// A value with a layout in the format `F`. It takes at least one byte, so the input bounds the length of a list.
pub trait Field<F: Format>: Sized {
    /// Writes the value.
    fn put(&self, out: &mut Writer<'_, F>);

    /// Reads a value.
    fn get(from: &mut Reader<'_, F>, name: &'static str) -> Result<Self, FieldError>;
}

/// The parts of an enum's layout, for a format that has other bytes between them. `kinds!` implements it.
pub trait Kinds<F: Format>: Sized {
    /// The code of the variant.
    fn code(&self) -> u8;

    /// Writes the fields of the variant.
    fn put_body(&self, out: &mut Writer<'_, F>);

    /// Reads the fields of the variant with `code`.
    fn get_body(code: u8, from: &mut Reader<'_, F>, name: &'static str) -> Result<Self, FieldError>;
}

/// A cursor over unread bytes.
#[derive(Debug)]
pub struct Reader<'a, F> {
    rest: &'a [u8],
    /// The buffer that contains `rest`, if values may refer to it.
    shared: Option<&'a Bytes>,
    format: PhantomData<F>,
}

impl<'a, F: Format> Reader<'a, F> {
    /// Reads `bytes`. Values of the type [`Bytes`] are copies.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, shared: None, format: PhantomData }
    }

    /// Reads `bytes`. Values of the type [`Bytes`] are slices of them.
    pub fn sharing(bytes: &'a Bytes) -> Self {
        Self { shared: Some(bytes), ..Self::new(bytes) }
    }

    /// The unread bytes.
    pub const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Checks that no bytes are left.
    pub const fn finish(&self) -> Result<(), FieldError> {
        if self.rest.is_empty() { Ok(()) } else { Err(FieldError::Trailing(self.rest.len())) }
    }

    /// Reads a value.
    #[inline]
    pub fn get<T: Field<F>>(&mut self, name: &'static str) -> Result<T, FieldError> {
        T::get(self, name)
    }

    /// Reads a value only if it `is_present`.
    #[inline]
    pub fn when<T: Field<F>>(&mut self, is_present: bool, name: &'static str) -> Result<Option<T>, FieldError> {
        if is_present { self.get(name).map(Some) } else { Ok(None) }
    }

    /// Reads `count` values. A value can be much larger than its bytes, so a long list grows as it is read.
    pub fn repeat<T: Field<F>>(&mut self, count: usize, name: &'static str) -> Result<Vec<T>, FieldError> {
        let mut items = Vec::with_capacity(count.min(self.rest.len()).min(16));
        for _ in 0..count {
            items.push(self.get(name)?);
        }
        Ok(items)
    }

    /// Reads the next `length` bytes.
    #[inline]
    pub fn take(&mut self, length: usize, name: &'static str) -> Result<&'a [u8], FieldError> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or(FieldError::Truncated(name))?;
        self.rest = rest;
        Ok(taken)
    }

    /// Like [`Self::take`], but the result can outlive the input.
    pub fn share(&mut self, length: usize, name: &'static str) -> Result<Bytes, FieldError> {
        let taken = self.take(length, name)?;
        Ok(self.shared.map_or_else(|| Bytes::copy_from_slice(taken), |shared| shared.slice_ref(taken)))
    }

    /// Like [`Self::share`], for all unread bytes.
    pub fn share_rest(&mut self) -> Bytes {
        self.share(self.rest.len(), "the rest").unwrap_or_default()
    }

    /// Reads `length` bytes of UTF-8.
    pub fn text(&mut self, length: usize, name: &'static str) -> Result<&'a str, FieldError> {
        str::from_utf8(self.take(length, name)?).map_err(|_| FieldError::Invalid(name))
    }

    /// Reads a count, and so many bytes.
    pub fn bytes(&mut self, name: &'static str) -> Result<&'a [u8], FieldError> {
        self.count(1, name).and_then(|length| self.take(length, name))
    }

    /// Reads a count. Fails unless that many items of `size` bytes fit into the unread bytes.
    pub fn count(&mut self, size: usize, name: &'static str) -> Result<usize, FieldError> {
        let count = match F::COUNT_LEN {
            1 => self.get::<u8>(name)?.into(),
            4 => self.get::<u32>(name)?.into(),
            _ => self.get::<u64>(name)?,
        };
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        (count.saturating_mul(size) <= self.rest.len()).then_some(count).ok_or(FieldError::Truncated(name))
    }

    /// Reads a byte as `N` flags, the lowest bit first. Fails if a higher bit is set.
    #[inline]
    pub fn flags<const N: usize>(&mut self, name: &'static str) -> Result<[bool; N], FieldError> {
        let byte = u16::from(self.get::<u8>(name)?);
        (byte >> N == 0).then(|| std::array::from_fn(|bit| (byte >> bit) & 1 == 1)).ok_or(FieldError::Invalid(name))
    }

    /// Reads unsigned LEB128, with no more bytes than the greatest `T` needs.
    pub fn varint<T: TryFrom<u128>>(&mut self, name: &'static str) -> Result<T, FieldError> {
        let mut number = 0;
        for shift in (0..8 * size_of::<T>()).step_by(7) {
            let byte: u8 = self.get(name)?;
            number |= u128::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return T::try_from(number).map_err(|_| FieldError::Invalid(name));
            }
        }
        Err(FieldError::Invalid(name))
    }
}

/// Appends fields to a buffer.
pub struct Writer<'a, F: Format>(pub &'a mut F::Out);

impl<F: Format> Writer<'_, F> {
    /// Writes a value.
    #[inline]
    pub fn put(&mut self, value: &impl Field<F>) -> &mut Self {
        value.put(self);
        self
    }

    /// Writes the items of a list without their count, or the content of an option without a flag.
    #[inline]
    pub fn all<'v, T: Field<F> + 'v>(&mut self, values: impl IntoIterator<Item = &'v T>) -> &mut Self {
        values.into_iter().fold(self, |out, value| out.put(value))
    }

    /// Writes a count, and the items.
    pub fn list(&mut self, items: &[impl Field<F>]) -> &mut Self {
        let items = items.get(..F::MAX_ITEMS).unwrap_or(items);
        self.count(items.len()).all(items)
    }

    /// Writes bytes without their count.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.put_slice(bytes);
        self
    }

    /// Writes a count, and the bytes.
    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.count(bytes.len()).raw(bytes)
    }

    /// Writes a count. The caller must refuse one that the format cannot hold, since it becomes the greatest.
    pub fn count(&mut self, count: usize) -> &mut Self {
        match F::COUNT_LEN {
            1 => self.put(&u8::try_from(count).unwrap_or(u8::MAX)),
            4 => self.put(&u32::try_from(count).unwrap_or(u32::MAX)),
            _ => self.put(&(count as u64)),
        }
    }

    /// Writes up to eight flags as one byte, the lowest bit first.
    #[inline]
    pub fn flags<const N: usize>(&mut self, flags: [bool; N]) -> &mut Self {
        self.raw(&[flags.iter().rev().fold(0, |byte, flag| (byte << 1) | u8::from(*flag))])
    }

    /// Writes unsigned LEB128.
    pub fn varint(&mut self, mut number: u64) -> &mut Self {
        while number >= 0x80 {
            self.raw(&[number as u8 | 0x80]);
            number >>= 7;
        }
        self.raw(&[number as u8])
    }
}
