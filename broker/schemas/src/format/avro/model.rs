//! The types of an Avro schema in a flat table, so that a recursive type is only an index.

use std::collections::BTreeSet;

use serde_json::Value;

/// An index into [`Model::types`].
pub(super) type TypeId = usize;

#[derive(Debug)]
pub(in crate::format) struct Model {
    pub(super) types: Vec<Type>,
    pub(super) root: TypeId,
}

#[derive(Debug)]
pub(super) enum Type {
    Primitive(Primitive, Option<Logical>),
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Record(Name, Vec<Field>),
    Enum(Name, Symbols),
    Fixed(Name, usize, Option<Logical>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Primitive {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
}

/// The logical types that change how a value is shown. Times have their units per second.
#[derive(Clone, Copy, Debug)]
pub(super) enum Logical {
    Decimal { scale: i64 },
    BigDecimal,
    Uuid,
    Date,
    Time(i64),
    Timestamp(i64),
    LocalTimestamp(i64),
    Duration,
}

#[derive(Clone, Debug)]
pub(super) struct Name {
    pub(super) full: String,
    /// An alias without a dot is in the namespace of the type.
    pub(super) aliases: BTreeSet<String>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) aliases: BTreeSet<String>,
    pub(super) type_id: TypeId,
    pub(super) default: Option<Value>,
}

#[derive(Debug)]
pub(super) struct Symbols {
    pub(super) in_order: Vec<String>,
    pub(super) set: BTreeSet<String>,
    pub(super) has_default: bool,
}

impl Primitive {
    pub(super) fn from_name(name: &str) -> Option<Self> {
        [Self::Null, Self::Boolean, Self::Int, Self::Long, Self::Float, Self::Double, Self::Bytes, Self::String]
            .into_iter()
            .find(|primitive| primitive.name() == name)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
        }
    }
}

impl Type {
    /// The kind and the full name, which is empty for a type without a name. A union has each pair at most once.
    pub(super) fn label(&self) -> (&'static str, &str) {
        match self {
            Self::Primitive(primitive, _) => (primitive.name(), ""),
            Self::Array(_) => ("array", ""),
            Self::Map(_) => ("map", ""),
            Self::Union(_) => ("union", ""),
            Self::Record(name, _) => ("record", &name.full),
            Self::Enum(name, _) => ("enum", &name.full),
            Self::Fixed(name, ..) => ("fixed", &name.full),
        }
    }

    pub(super) fn describe(&self) -> String {
        match self.label() {
            (kind, "") => kind.to_owned(),
            (kind, name) => format!("{kind} {name}"),
        }
    }
}

/// Divides a full name into the namespace and the simple name.
pub(super) fn split(full: &str) -> (&str, &str) {
    full.rsplit_once('.').unwrap_or(("", full))
}
