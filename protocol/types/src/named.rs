//! Enums whose variants have a name that people type, and a code on the wire.

use std::fmt;

/// A text that names no variant of an enum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownName {
    what: &'static str,
    text: String,
    known: Vec<&'static str>,
}

impl fmt::Display for UnknownName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is not a known {}: use one of {}", self.text, self.what, self.known.join(", "))
    }
}

impl std::error::Error for UnknownName {}

/// Finds the variant that `text` names. Letter case, `-`, `_` and spaces do not matter, so `describe-configs`,
/// `DESCRIBE_CONFIGS` and `DescribeConfigs` are the same name.
pub(crate) fn find<T: Copy>(
    what: &'static str,
    all: &[T],
    name: fn(T) -> &'static str,
    text: &str,
) -> Result<T, UnknownName> {
    let plain = |text: &str| text.replace(['-', '_', ' '], "").to_ascii_lowercase();
    let wanted = plain(text.trim());
    let unknown = || UnknownName { what, text: text.to_owned(), known: all.iter().copied().map(name).collect() };
    all.iter().copied().find(|variant| plain(name(*variant)) == wanted).ok_or_else(unknown)
}

/// Defines an enum from rows of `Variant = code, "NAME";`. Serde uses the name.
macro_rules! named {
    ($(#[$meta:meta])* $type:ident, $what:literal, { $($(#[$doc:meta])* $variant:ident = $code:literal, $name:literal;)+ }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
        #[repr(i8)]
        pub enum $type {
            $($(#[$doc])* #[serde(rename = $name)] $variant = $code,)+
        }

        impl $type {
            /// Every variant, in the order of the codes.
            pub const EVERY: &[Self] = &[$(Self::$variant),+];

            /// Returns the number of the variant, as Kafka's protocol has it.
            #[must_use]
            pub const fn code(self) -> i8 {
                self as i8
            }

            /// Returns the variant with the number `code`, if there is one.
            #[must_use]
            pub fn from_code(code: i8) -> Option<Self> {
                Self::EVERY.iter().copied().find(|variant| variant.code() == code)
            }

            /// Returns Kafka's name of the variant.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.name())
            }
        }

        impl std::str::FromStr for $type {
            type Err = $crate::UnknownName;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                $crate::named::find($what, Self::EVERY, Self::name, text)
            }
        }
    };
}

pub(crate) use named;

#[cfg(test)]
mod tests {
    use crate::acl::Operation;
    use crate::{SaslMechanism, SecurityProtocol};

    #[test]
    fn names_are_read_in_any_spelling() {
        for text in ["DESCRIBE_CONFIGS", "DescribeConfigs", " describe-configs\n"] {
            assert_eq!(text.parse(), Ok(Operation::DescribeConfigs));
        }
        assert_eq!("scram_sha_512".parse(), Ok(SaslMechanism::ScramSha512));
        let error = "tls".parse::<SecurityProtocol>().expect_err("unknown").to_string();
        assert_eq!(
            error,
            r#""tls" is not a known security protocol: use one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL"#
        );
        assert_eq!((Operation::from_code(3), Operation::from_code(1)), (Some(Operation::Read), None));
    }
}
