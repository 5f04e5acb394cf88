//! Applies the changes of the applications.

pub(crate) mod adoption;
