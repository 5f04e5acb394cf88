//! A wrapper for passwords, tokens and keys (security S25).

use std::fmt;

use zeroize::Zeroize;

/// A value that must not reach a log or a response. `Debug` prints nothing of it, it has no `Display`, and its memory
/// is overwritten when it is dropped.
///
/// `==` does not take constant time, so it must not check a password.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret<T: Zeroize = String>(T);

impl<T: Zeroize> Secret<T> {
    /// Wraps `value`.
    #[must_use]
    pub const fn new(value: T) -> Self {
        Self(value)
    }

    /// Returns the value. The name makes each use easy to find.
    #[must_use]
    pub const fn expose(&self) -> &T {
        &self.0
    }
}

impl<T: Zeroize> From<T> for Secret<T> {
    fn from(value: T) -> Self {
        Self(value)
    }
}

impl From<&str> for Secret {
    fn from(value: &str) -> Self {
        Self(value.to_owned())
    }
}

impl From<&String> for Secret {
    fn from(value: &String) -> Self {
        Self(value.clone())
    }
}

impl<T: Zeroize> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

impl<T: Zeroize> Drop for Secret<T> {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_shows_nothing_of_the_value() {
        let secret = Secret::<String>::from("hunter2");
        assert_eq!(format!("{:#?}", Some(&secret)).split_whitespace().collect::<String>(), "Some([hidden],)");
        assert_eq!(secret.expose(), "hunter2");
    }
}
