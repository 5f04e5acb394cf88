//! The types of an Avro schema in a flat table, so that a recursive type is only an index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// An index into [`Model::types`].
pub(super) type TypeId = usize;

#[derive(Debug, Default)]
pub(in crate::format) struct Model {
    pub(super) types: Vec<Type>,
    /// For each type, a fingerprint of its docs, defaults and other properties, and one without those that Java drops.
    pub(super) marks: Vec<[u128; 2]>,
    /// The named types that this text defines.
    pub(super) names: BTreeMap<String, TypeId>,
    pub(super) root: TypeId,
    pub(in crate::format) canonical: String,
}

/// A type together with the model that defines it. It is never [`Type::Referenced`].
#[derive(Clone, Copy)]
pub(super) struct Typed<'a> {
    model: &'a Model,
    id: TypeId,
}

impl Model {
    pub(super) fn at(&self, id: TypeId) -> Typed<'_> {
        match &self.types[id] {
            Type::Referenced(model, id) => Typed { model, id: *id },
            _ => Typed { model: self, id },
        }
    }

    /// The name of the root's type and those of its fields, if this text defines them.
    pub(in crate::format) fn own_names(&self) -> impl Iterator<Item = &str> {
        let (root, fields) = match &self.types[self.root] {
            Type::Record(name, fields) => (Some(split(&name.full).1), &fields[..]),
            _ => (None, &[][..]),
        };
        root.into_iter().chain(fields.iter().map(|field| field.name.as_str()))
    }

    /// The name of the root, or those of its branches.
    pub(in crate::format) fn record_names(&self) -> Vec<&str> {
        match self.at(self.root).get() {
            Type::Union(branches) => branches.iter().map(|id| self.at(*id).get().branch_name()).collect(),
            other => vec![other.branch_name()],
        }
    }
}

impl<'a> Typed<'a> {
    pub(super) fn get(self) -> &'a Type {
        &self.model.types[self.id]
    }

    /// A type that this one contains.
    pub(super) fn part(self, id: TypeId) -> Self {
        self.model.at(id)
    }

    pub(super) fn marks(self) -> [u128; 2] {
        self.model.marks[self.id]
    }

    /// Whether two of these branches have the same kind of JSON value, which then does not tell the branch.
    pub(super) fn is_ambiguous(self, branches: &[TypeId]) -> bool {
        let mut seen = BTreeSet::new();
        !branches.iter().all(|id| seen.insert(self.part(*id).get().json_kind()))
    }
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
    /// A named type of another schema.
    Referenced(Arc<Model>, TypeId),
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
    Decimal { scale: i64, precision: i64 },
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
    /// As JSON text, which is far smaller than a tree.
    pub(super) default: Option<String>,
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
            Self::Referenced(model, id) => model.types[*id].label(),
        }
    }

    /// The name of this type in Avro's JSON encoding of a union.
    pub(super) fn branch_name(&self) -> &str {
        match self.label() {
            (kind, "") => kind,
            (_, name) => name,
        }
    }

    /// The kind of the JSON value to which this type is decoded.
    pub(super) const fn json_kind(&self) -> &'static str {
        match self {
            Self::Primitive(Primitive::Null, _) => "null",
            Self::Primitive(Primitive::Boolean, _) => "boolean",
            Self::Primitive(Primitive::Int | Primitive::Long | Primitive::Float | Primitive::Double, None) => "number",
            Self::Array(_) => "array",
            Self::Fixed(_, _, Some(Logical::Duration)) => "object",
            Self::Primitive(..) | Self::Enum(..) | Self::Fixed(..) => "string",
            Self::Map(_) | Self::Record(..) | Self::Union(_) | Self::Referenced(..) => "object",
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

/// Returns the full name of `name` within `namespace`.
pub(super) fn qualify(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.trim_start_matches('.').to_owned()
    } else {
        format!("{}.{name}", namespace.trim_start_matches('.')).trim_start_matches('.').to_owned()
    }
}
