//! The constants by which code names a configuration key. A constant's type says where the key is set and what its
//! value is, so a mistake in either is found by the compiler.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;

use super::key::{Key, Kind, Synonym, list};

/// Declares a table of keys. Each row, `CONSTANT: Value = key("name", ...);`, also declares the key's constant.
macro_rules! keys {
    (
        $(#[$doc:meta])* $table:ident: $typed:ident;
        $($id:ident: $value:ty = $row:ident($name:literal, $($arg:expr),+ $(,)?) $(.$more:ident($($of:expr),*))*;)+
    ) => {
        $(
            #[doc = concat!("The key `", $name, "`.")]
            pub const $id: super::$typed<$value> = super::TypedKey::new(&$row($name, $($arg),+)$(.$more($($of),*))*);
        )+
        $(#[$doc])*
        pub const $table: &[super::Key] = &[$(*$id.key),+];
    };
}
pub(super) use keys;

/// A key that is set on an `Owner`, and whose value is a `T`. It is displayed as its name.
///
/// ```
/// use millrace_metadata::config::{BrokerConfig, LOG_RETENTION_HOURS};
/// let hours: i64 = BrokerConfig::default().get(LOG_RETENTION_HOURS);
/// assert_eq!(hours, 168);
/// ```
///
/// A name is not a key, however it is spelled:
///
/// ```compile_fail,E0308
/// use millrace_metadata::config::BrokerConfig;
/// let hours: i64 = BrokerConfig::default().get("log.retention.huors");
/// ```
///
/// A key cannot be read as another type:
///
/// ```compile_fail,E0308
/// use millrace_metadata::config::{BrokerConfig, LOG_RETENTION_HOURS};
/// let hours: bool = BrokerConfig::default().get(LOG_RETENTION_HOURS);
/// ```
///
/// A broker has no value for a topic's key:
///
/// ```compile_fail,E0308
/// use millrace_metadata::config::{BrokerConfig, RETENTION_MS};
/// let millis: i64 = BrokerConfig::default().get(RETENTION_MS);
/// ```
#[derive(Debug)]
pub struct TypedKey<Owner, T> {
    /// The name under which users set the key.
    pub name: &'static str,
    /// The key's row in its table.
    pub key: &'static Key,
    types: PhantomData<fn() -> (Owner, T)>,
}

/// A key of a broker.
pub type BrokerKey<T> = TypedKey<owner::Broker, T>;
/// A key of a topic.
pub type TopicKey<T> = TypedKey<owner::Topic, T>;
/// A key of a group.
pub type GroupKey<T> = TypedKey<owner::Group, T>;
/// A key of a client metrics subscription.
pub type ClientMetricsKey<T> = TypedKey<owner::ClientMetrics, T>;

/// The resources on which a [`TypedKey`] can be set.
pub mod owner {
    /// A broker.
    #[derive(Debug)]
    pub enum Broker {}
    /// A topic.
    #[derive(Debug)]
    pub enum Topic {}
    /// A group.
    #[derive(Debug)]
    pub enum Group {}
    /// A client metrics subscription.
    #[derive(Debug)]
    pub enum ClientMetrics {}
}

impl<Owner, T: KeyValue> TypedKey<Owner, T> {
    /// Fails the build if `T` does not fit the row.
    pub(super) const fn new(key: &'static Key) -> Self {
        let fits = match key.kind {
            Kind::Boolean(_) => matches!(T::TYPE, ValueType::Boolean),
            Kind::Short(_) | Kind::Int(_) | Kind::IntOrDefault(_) | Kind::Long(_) => {
                matches!(T::TYPE, ValueType::Integer)
            }
            Kind::Ratio(_) | Kind::Rate(_) => matches!(T::TYPE, ValueType::Float),
            Kind::Text(..) => matches!(T::TYPE, ValueType::Text),
            Kind::List(..) => matches!(T::TYPE, ValueType::List),
        };
        assert!(fits, "the type of the constant differs from the kind of the key");
        assert!(T::IS_OPTIONAL != key.has_default(), "the type is an Option if and only if the key has no default");
        Self { name: key.name, key, types: PhantomData }
    }

    /// The value in `overrides`, without a default.
    #[must_use]
    pub fn set_in(self, overrides: &BTreeMap<String, String>) -> Option<T> {
        T::parse(overrides.get(self.name)?)
    }

    /// Converts the effective value. Only an `Option` can be absent, and values are validated when they are set.
    pub(super) fn parse(self, text: Option<String>) -> T {
        text.and_then(|text| T::parse(&text)).unwrap_or_default()
    }
}

impl<Owner> TypedKey<Owner, bool> {
    /// Whether `overrides` set the key to `true`.
    #[must_use]
    pub fn is_true_in(self, overrides: &BTreeMap<String, String>) -> bool {
        self.set_in(overrides) == Some(true)
    }
}

/// The synonym by which a key takes the value of the broker key `source`.
pub(super) const fn of<T>(source: BrokerKey<T>) -> Synonym {
    Synonym { name: source.name, key: Some(source.key), factor: 1 }
}

// A derived `Copy` would require `T: Copy`.
impl<Owner, T> Copy for TypedKey<Owner, T> {}

impl<Owner, T> Clone for TypedKey<Owner, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Owner, T> fmt::Display for TypedKey<Owner, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// The Rust type of a key's value. It is an `Option` if the key has no default.
pub trait KeyValue: Default {
    /// The keys that have this type.
    const TYPE: ValueType;
    /// Whether the value can be absent.
    const IS_OPTIONAL: bool = false;
    /// Parses a value in its normal form.
    fn parse(text: &str) -> Option<Self>;
}

/// A [`Kind`] without its default and its valid values.
#[derive(Debug, Clone, Copy)]
pub enum ValueType {
    /// `bool`.
    Boolean,
    /// `i64`, for numbers of any width.
    Integer,
    /// `f64`.
    Float,
    /// `String`.
    Text,
    /// `Vec<String>`.
    List,
}

macro_rules! parsed {
    ($($value:ty: $type:ident),+) => {$(
        impl KeyValue for $value {
            const TYPE: ValueType = ValueType::$type;
            fn parse(text: &str) -> Option<Self> {
                text.parse().ok()
            }
        }
    )+};
}
parsed!(bool: Boolean, i64: Integer, f64: Float, String: Text);

impl KeyValue for Vec<String> {
    const TYPE: ValueType = ValueType::List;
    fn parse(text: &str) -> Option<Self> {
        Some(list(text).into_iter().map(str::to_owned).collect())
    }
}

impl<T: KeyValue> KeyValue for Option<T> {
    const TYPE: ValueType = T::TYPE;
    const IS_OPTIONAL: bool = true;
    fn parse(text: &str) -> Option<Self> {
        T::parse(text).map(Some)
    }
}
