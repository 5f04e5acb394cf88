//! The types that the builders of records and the subscriptions take.
//!
//! Each trait has a parameter `Via`, which the compiler infers. Without it, the implementation for a borrowed type would
//! conflict with the one for all types that have `Into`, on which programs of earlier releases rely.

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;

/// Marks a value that is taken as it is.
#[derive(Debug)]
pub enum Moved {}

/// Marks a value that is copied.
#[derive(Debug)]
pub enum Copied {}

/// A key or a value: a `String`, `Vec<u8>` or `Bytes`, a reference to one of them, or a literal.
///
/// Pass a `text: &str` that is no literal as `&text`.
#[diagnostic::on_unimplemented(note = "pass text or bytes, such as `number.to_string()`")]
pub trait IntoBytes<Via> {
    /// Converts the value.
    fn into_field(self) -> Bytes;
}

impl<T: Into<Bytes>> IntoBytes<Moved> for T {
    fn into_field(self) -> Bytes {
        self.into()
    }
}

macro_rules! copied_bytes {
    ($($source:ty),*) => {$(
        impl IntoBytes<Copied> for $source {
            fn into_field(self) -> Bytes {
                Bytes::copy_from_slice(self.as_ref())
            }
        }
    )*};
}

copied_bytes!(&String, &Vec<u8>, &Bytes, &&str, &&[u8]);

impl<const N: usize> IntoBytes<Copied> for &[u8; N] {
    fn into_field(self) -> Bytes {
        Bytes::copy_from_slice(self)
    }
}

impl IntoBytes<Copied> for Cow<'_, str> {
    fn into_field(self) -> Bytes {
        self.into_owned().into()
    }
}

/// The name of a topic or a header: a `&str`, a `String` or an `Arc<str>`, or a reference to one of them.
pub trait IntoName<Via> {
    /// Converts the value.
    fn into_name(self) -> Arc<str>;
}

impl<T: Into<Arc<str>>> IntoName<Moved> for T {
    fn into_name(self) -> Arc<str> {
        self.into()
    }
}

impl IntoName<Copied> for &String {
    fn into_name(self) -> Arc<str> {
        Arc::from(self.as_str())
    }
}

impl IntoName<Copied> for &&str {
    fn into_name(self) -> Arc<str> {
        Arc::from(*self)
    }
}

impl IntoName<Copied> for &Arc<str> {
    fn into_name(self) -> Arc<str> {
        Arc::clone(self)
    }
}

/// The topics of a subscription: a slice, a `Vec` or an array of `&str` or `String`.
#[diagnostic::on_unimplemented(note = "pass a list, as in `&[\"orders\"]`, or a slice of a longer array")]
pub trait Topics<Via> {
    /// Returns the names.
    fn topic_names(&self) -> Vec<&str>;
}

// With one implementation for all `AsRef<str>`, the items of `names.iter().map(AsRef::as_ref).collect::<Vec<_>>()` would
// have no type. Programs of earlier releases pass such lists.
impl Topics<Moved> for [&str] {
    fn topic_names(&self) -> Vec<&str> {
        self.to_vec()
    }
}

impl Topics<Moved> for [String] {
    fn topic_names(&self) -> Vec<&str> {
        self.iter().map(String::as_str).collect()
    }
}

impl<Via, L: Deref<Target: Topics<Via>>> Topics<(Via,)> for L {
    fn topic_names(&self) -> Vec<&str> {
        (**self).topic_names()
    }
}

// One implementation for all lengths would leave the type of `&[]` open.
impl Topics<Moved> for [&str; 0] {
    fn topic_names(&self) -> Vec<&str> {
        Vec::new()
    }
}

macro_rules! arrays_of_topics {
    ($($length:literal)*) => {$(
        #[doc(hidden)]
        impl<S: AsRef<str>> Topics<Moved> for [S; $length] {
            fn topic_names(&self) -> Vec<&str> {
                self.iter().map(AsRef::as_ref).collect()
            }
        }
    )*};
}

arrays_of_topics!(1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31 32);
arrays_of_topics!(33 34 35 36 37 38 39 40 41 42 43 44 45 46 47 48 49 50 51 52 53 54 55 56 57 58 59 60 61 62 63 64);
