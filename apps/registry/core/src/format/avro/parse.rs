//! Reads the JSON of an Avro schema into the table of types, and rewrites that JSON to its canonical form.
//!
//! The canonical form keeps docs, defaults and unknown properties. It spells each name and each primitive in one
//! way, since a client's library sends its own spelling of the file that a user has registered.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::model::{Field, Logical, Model, Name, Primitive, Symbols, Type, TypeId, qualify, split};
use super::{defaults, resolved};
use crate::format::error::SchemaError;
use crate::format::json_text;
use crate::format::limits::{DEFINITIONS, NAME_BYTES};

type Object = Map<String, Value>;
type Parsed<T> = Result<T, SchemaError>;

pub(in crate::format) fn parse(text: &str, references: &[&Arc<Model>], strict: bool) -> Parsed<Model> {
    let mut parser = Parser { model: Model::default(), references, strict };
    let mut json = json_text::parse(text)?;
    let root = parser.any(&mut json, "")?;
    if strict {
        defaults::check(&parser.model)?;
    }
    Ok(Model { root, canonical: json.to_string(), ..parser.model })
}

struct Parser<'a> {
    model: Model,
    /// The text may define one of their names again, and so may they, since two often contain the same type.
    references: &'a [&'a Arc<Model>],
    strict: bool,
}

impl<'a> Parser<'a> {
    fn add(&mut self, new: Type) -> Parsed<TypeId> {
        self.model.types.push(new);
        self.model.marks.push([0; 2]);
        DEFINITIONS.check(self.model.types.len())?;
        Ok(self.model.types.len() - 1)
    }

    /// Returns the latest type of this name, with its model unless that is the present one.
    fn find(&self, full: &str) -> Option<(Option<&'a Arc<Model>>, TypeId)> {
        let referenced =
            || self.references.iter().rev().find_map(|model| Some((Some(*model), *model.names.get(full)?)));
        self.model.names.get(full).map(|id| (None, *id)).or_else(referenced)
    }

    fn any(&mut self, json: &mut Value, namespace: &str) -> Parsed<TypeId> {
        match json {
            Value::String(name) => self.by_name(name, namespace, None),
            Value::Array(branches) => self.union(branches, namespace),
            Value::Object(object) => {
                let first = self.model.types.len();
                let id = self.object(object, namespace)?;
                if id >= first {
                    self.model.marks[id] =
                        [false, true].map(|is_normal| resolved::mark(&self.model.types[id], object, is_normal));
                }
                if object.len() == 1 {
                    *json = object.remove("type").unwrap_or_default();
                }
                Ok(id)
            }
            other => Err(SchemaError::invalid(format!("a type is a name, an object or an array, not {other}"))),
        }
    }

    fn by_name(&mut self, name: &mut String, namespace: &str, logical: Option<Logical>) -> Parsed<TypeId> {
        if let Some(primitive) = Primitive::from_name(name) {
            return self.add(Type::Primitive(primitive, logical.filter(|logical| annotates(*logical, primitive))));
        }
        let found =
            [qualify(name, namespace), name.clone()].into_iter().find_map(|full| Some((self.find(&full)?, full)));
        let ((model, id), full) =
            found.ok_or_else(|| SchemaError::invalid(format!("the type {name} is neither defined nor referenced")))?;
        *name = match split(&full) {
            (own, simple) if own == namespace && Primitive::from_name(simple).is_none() => simple.to_owned(),
            ("", _) if self.find(&qualify(&full, namespace)).is_some() => format!(".{full}"),
            _ => full.clone(),
        };
        model.map_or(Ok(id), |model| self.add(Type::Referenced(Arc::clone(model), id)))
    }

    fn union(&mut self, branches: &mut [Value], namespace: &str) -> Parsed<TypeId> {
        let ids = branches.iter_mut().map(|branch| self.any(branch, namespace)).collect::<Parsed<Vec<_>>>()?;
        let mut seen = BTreeSet::new();
        for branch in ids.iter().map(|&id| self.model.at(id).get()) {
            if matches!(branch, Type::Union(_)) {
                return Err(SchemaError::invalid("a union cannot be a branch of a union"));
            }
            if !seen.insert(branch.label()) {
                return Err(SchemaError::invalid(format!("a union has the branch {} twice", branch.describe())));
            }
        }
        self.add(Type::Union(ids))
    }

    fn object(&mut self, object: &mut Object, namespace: &str) -> Parsed<TypeId> {
        let logical = logical(object);
        match member(object, "type", "a type")? {
            Value::String(kind) => match kind.as_str() {
                "record" | "error" => self.record(object, namespace),
                "enum" => self.enumeration(object, namespace),
                "fixed" => {
                    let name = self.name(object, namespace)?;
                    let size = object.get("size").and_then(Value::as_u64).and_then(|size| usize::try_from(size).ok());
                    let lacks = || SchemaError::invalid(format!("the fixed {} needs a size of 0 or more", name.full));
                    let size = size.ok_or_else(lacks)?;
                    let fits = |logical: &Logical| {
                        matches!(
                            (logical, size),
                            (Logical::Decimal { .. }, _) | (Logical::Uuid, 16) | (Logical::Duration, 12)
                        )
                    };
                    self.define(Type::Fixed(name, size, logical.filter(fits)))
                }
                "array" => {
                    let items = self.any(member(object, "items", "an array")?, namespace)?;
                    self.add(Type::Array(items))
                }
                "map" => {
                    let values = self.any(member(object, "values", "a map")?, namespace)?;
                    self.add(Type::Map(values))
                }
                _ => self.by_name(kind, namespace, logical),
            },
            other => Err(SchemaError::invalid(format!("\"type\" in a type's object is a name, not {other}"))),
        }
    }

    fn name(&self, object: &mut Object, enclosing: &str) -> Parsed<Name> {
        let namespace = match object.remove("namespace") {
            Some(Value::String(namespace)) => namespace,
            None | Some(Value::Null) => enclosing.to_owned(),
            Some(other) => return Err(SchemaError::invalid(format!("a namespace is a string, not {other}"))),
        };
        let full = qualify(name_of(object, "a record, enum or fixed")?, &namespace);
        NAME_BYTES.check(full.len())?;
        let (namespace, simple) = split(&full);
        self.check_name(simple)?;
        if Primitive::from_name(&full).is_some() {
            return Err(SchemaError::invalid(format!("the primitive type {full} cannot be defined again")));
        }
        object.insert("name".to_owned(), simple.into());
        if namespace != enclosing {
            object.insert("namespace".to_owned(), namespace.into());
        }
        let aliases = aliases(object, namespace)?;
        Ok(Name { full, aliases })
    }

    /// Accepts letters of all scripts, as Avro for Java does.
    fn check_name(&self, name: &str) -> Parsed<()> {
        NAME_BYTES.check(name.len())?;
        let valid = name.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && name.chars().all(|letter| letter.is_alphanumeric() || letter == '_');
        if valid || (!self.strict && !name.is_empty()) {
            return Ok(());
        }
        Err(SchemaError::invalid(format!("the name {name:?} must have only letters, digits and _, and no digit first")))
    }

    fn define(&mut self, new: Type) -> Parsed<TypeId> {
        let full = new.label().1;
        if self.model.names.insert(full.to_owned(), self.model.types.len()).is_some() {
            return Err(SchemaError::invalid(format!("the type {full} is defined twice")));
        }
        self.add(new)
    }

    fn record(&mut self, object: &mut Object, namespace: &str) -> Parsed<TypeId> {
        let name = self.name(object, namespace)?;
        // The fields may refer to the record.
        let id = self.define(Type::Record(name.clone(), Vec::new()))?;
        let Some(Value::Array(list)) = object.get_mut("fields") else {
            return Err(SchemaError::invalid(format!("the record {} needs an array \"fields\"", name.full)));
        };
        let fields = list.iter_mut().map(|field| self.field(field, &name.full)).collect::<Parsed<Vec<_>>>()?;
        let mut seen = BTreeSet::new();
        if let Some(twice) = fields.iter().find(|field| !seen.insert(&field.name)) {
            return Err(SchemaError::invalid(format!("the record {} has the field {} twice", name.full, twice.name)));
        }
        self.model.types[id] = Type::Record(name, fields);
        Ok(id)
    }

    fn field(&mut self, json: &mut Value, record: &str) -> Parsed<Field> {
        let Value::Object(object) = json else {
            return Err(SchemaError::invalid(format!("a field of {record} is an object, not {json}")));
        };
        let name = name_of(object, &format!("a field of {record}"))?.to_owned();
        self.check_name(&name)?;
        match object.get("order").map(|order| order.as_str().unwrap_or_default().to_ascii_lowercase()).as_deref() {
            Some("ascending") => drop(object.remove("order")),
            None | Some("descending" | "ignore") => {}
            Some(_) => {
                let cause = format!("the order of {record}.{name} is ascending, descending or ignore");
                return Err(SchemaError::invalid(cause));
            }
        }
        let type_id = self.any(member(object, "type", &format!("the field {record}.{name}"))?, split(record).0)?;
        Ok(Field { name, aliases: aliases(object, "")?, type_id, default: object.get("default").map(Value::to_string) })
    }

    fn enumeration(&mut self, object: &mut Object, namespace: &str) -> Parsed<TypeId> {
        let name = self.name(object, namespace)?;
        let refuse = |cause: &str| SchemaError::invalid(format!("the enum {} {cause}", name.full));
        let in_order =
            object.get("symbols").and_then(strings).ok_or_else(|| refuse("needs an array of \"symbols\""))?;
        let mut set = BTreeSet::new();
        for symbol in &in_order {
            self.check_name(symbol)?;
            if !set.insert(symbol.clone()) {
                return Err(refuse(&format!("has the symbol {symbol} twice")));
            }
        }
        let default = object.get("default").filter(|default| !default.is_null());
        let has_default = default.and_then(Value::as_str).is_some_and(|symbol| set.contains(symbol));
        if self.strict && default.is_some() && !has_default {
            return Err(refuse("has a default that is none of its symbols"));
        }
        self.define(Type::Enum(name, Symbols { in_order, set, has_default }))
    }
}

fn member<'a>(object: &'a mut Object, key: &str, owner: &str) -> Parsed<&'a mut Value> {
    object.get_mut(key).ok_or_else(|| SchemaError::invalid(format!("{owner} needs \"{key}\"")))
}

fn name_of<'a>(object: &'a Object, owner: &str) -> Parsed<&'a str> {
    object.get("name").and_then(Value::as_str).ok_or_else(|| SchemaError::invalid(format!("{owner} needs a \"name\"")))
}

fn strings(json: &Value) -> Option<Vec<String>> {
    json.as_array()?.iter().map(|item| item.as_str().map(str::to_owned)).collect()
}

fn aliases(object: &mut Object, namespace: &str) -> Parsed<BTreeSet<String>> {
    let Some(json) = object.remove("aliases").filter(|json| !json.is_null()) else { return Ok(BTreeSet::new()) };
    let written =
        strings(&json).ok_or_else(|| SchemaError::invalid(format!("aliases are an array of names, not {json}")))?;
    let mut aliases = BTreeSet::new();
    for alias in &written {
        NAME_BYTES.check(alias.len())?;
        let (own, simple) = split(alias);
        aliases.insert(if own == namespace { simple.to_owned() } else { alias.clone() });
    }
    if !aliases.is_empty() {
        object.insert("aliases".to_owned(), aliases.iter().map(String::as_str).collect());
    }
    Ok(aliases)
}

const fn annotates(logical: Logical, primitive: Primitive) -> bool {
    matches!(
        (logical, primitive),
        (Logical::Decimal { .. } | Logical::BigDecimal, Primitive::Bytes)
            | (Logical::Uuid, Primitive::String)
            | (Logical::Date | Logical::Time(_), Primitive::Int | Primitive::Long)
            | (Logical::Timestamp(_) | Logical::LocalTimestamp(_), Primitive::Long)
    )
}

/// The specification has readers ignore a logical type that is unknown or invalid.
fn logical(object: &Object) -> Option<Logical> {
    const MILLIS: i64 = 1_000;
    const MICROS: i64 = 1_000_000;
    const NANOS: i64 = 1_000_000_000;
    Some(match object.get("logicalType")?.as_str()? {
        "decimal" => {
            let precision = object.get("precision")?.as_i64()?;
            let scale = object.get("scale").map_or(Some(0), Value::as_i64)?;
            (precision > 0 && (0..=precision).contains(&scale)).then_some(Logical::Decimal { scale, precision })?
        }
        "big-decimal" => Logical::BigDecimal,
        "uuid" => Logical::Uuid,
        "date" => Logical::Date,
        "time-millis" => Logical::Time(MILLIS),
        "time-micros" => Logical::Time(MICROS),
        "timestamp-millis" => Logical::Timestamp(MILLIS),
        "timestamp-micros" => Logical::Timestamp(MICROS),
        "timestamp-nanos" => Logical::Timestamp(NANOS),
        "local-timestamp-millis" => Logical::LocalTimestamp(MILLIS),
        "local-timestamp-micros" => Logical::LocalTimestamp(MICROS),
        "local-timestamp-nanos" => Logical::LocalTimestamp(NANOS),
        "duration" => Logical::Duration,
        _ => return None,
    })
}
