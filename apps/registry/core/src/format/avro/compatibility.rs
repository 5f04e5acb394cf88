//! Avro's schema resolution: whether a reader can read all that a writer can write.
//!
//! A reader picks the branch of a union by kind and name, and never tries another. So the comparison is a walk over
//! pairs of types that visits each pair once, without recursion.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::model::{Field, Model, Name, Primitive, Type, TypeId, Typed, split};
use crate::format::error::{SchemaError, shorten};
use crate::format::limits::{Budget, STEPS};
use crate::format::violation::Violations;

/// A pair costs more than a step, since it keeps its path in memory.
const STEPS_PER_PAIR: usize = 10;

pub(in crate::format) fn compare(reader: &Model, writer: &Model, found: &mut Violations) -> Result<(), SchemaError> {
    let mut walk = Walk { found, seen: BTreeSet::new(), queue: VecDeque::new(), budget: Budget::new(STEPS) };
    walk.visit(reader.at(reader.root), writer.at(writer.root), "/")?;
    while let Some((reader, writer, path)) = walk.queue.pop_front() {
        walk.pair(reader, writer, &path)?;
    }
    Ok(())
}

struct Walk<'a> {
    found: &'a mut Violations,
    seen: BTreeSet<(*const Type, *const Type)>,
    queue: VecDeque<(Typed<'a>, Typed<'a>, String)>,
    budget: Budget,
}

impl<'a> Walk<'a> {
    fn visit(&mut self, reader: Typed<'a>, writer: Typed<'a>, path: &str) -> Result<(), SchemaError> {
        // Two versions share the types of their references.
        if !std::ptr::eq(reader.get(), writer.get()) && self.seen.insert((reader.get(), writer.get())) {
            self.queue.push_back((reader, writer, shorten(path)));
        }
        self.budget.spend(STEPS_PER_PAIR)
    }

    fn pair(&mut self, own: Typed<'a>, other: Typed<'a>, path: &str) -> Result<(), SchemaError> {
        let reader = own.get();
        let writer = other.get();
        match (reader, writer) {
            (_, Type::Union(branches)) => {
                branches.iter().try_for_each(|&branch| self.visit(own, other.part(branch), path))?;
            }
            (Type::Union(branches), _) => {
                self.budget.spend(branches.len())?;
                let all = || branches.iter().map(|&branch| own.part(branch));
                let exact = all().find(|branch| branch.get().label() == writer.label());
                match exact.or_else(|| all().find(|branch| resolves(branch.get(), writer))) {
                    Some(branch) => self.visit(branch, other, path)?,
                    None => {
                        let cause = format!("the reader's union has no branch for the writer's {}", writer.describe());
                        self.found.add(path, cause);
                    }
                }
            }
            _ if !resolves(reader, writer) => {
                let hint = if reader.label().0 == writer.label().0 { ", since it has no alias for it" } else { "" };
                let reader = reader.describe();
                let writer = writer.describe();
                self.found.add(path, format!("the reader's {reader} cannot read the writer's {writer}{hint}"));
            }
            (Type::Array(reader), Type::Array(writer)) | (Type::Map(reader), Type::Map(writer)) => {
                self.visit(own.part(*reader), other.part(*writer), &below(path, "*"))?;
            }
            (Type::Record(_, reader), Type::Record(_, writer)) => self.fields(own, reader, other, writer, path)?,
            (Type::Enum(name, reader), Type::Enum(_, writer)) if !reader.has_default => {
                self.budget.spend(reader.set.len() + writer.set.len())?;
                let lacking: Vec<&str> = writer.set.difference(&reader.set).take(10).map(String::as_str).collect();
                if !lacking.is_empty() {
                    let name = &name.full;
                    let lacking = lacking.join(", ");
                    self.found.add(path, format!("the reader's enum {name} lacks {lacking} and has no default"));
                }
            }
            (Type::Fixed(_, reader, _), Type::Fixed(_, writer, _)) if reader != writer => {
                self.found.add(path, format!("the reader's fixed has {reader} bytes and the writer's {writer}"));
            }
            _ => {}
        }
        Ok(())
    }

    fn fields(
        &mut self,
        own: Typed<'a>,
        reader: &[Field],
        other: Typed<'a>,
        writer: &[Field],
        path: &str,
    ) -> Result<(), SchemaError> {
        self.budget.spend(writer.len())?;
        let written: BTreeMap<&String, TypeId> = writer.iter().map(|field| (&field.name, field.type_id)).collect();
        for field in reader {
            self.budget.spend(1 + field.aliases.len())?;
            match [&field.name].into_iter().chain(&field.aliases).find_map(|name| written.get(name)) {
                Some(&writer) => self.visit(own.part(field.type_id), other.part(writer), &below(path, &field.name))?,
                None if field.default.is_some() => {}
                None => {
                    let cause = "the reader's field has no default, and the writer lacks the field";
                    self.found.add(&below(path, &field.name), cause);
                }
            }
        }
        Ok(())
    }
}

fn below(path: &str, name: &str) -> String {
    format!("{}/{name}", path.trim_end_matches('/'))
}

/// Whether the two types match, without regard to their contents.
fn resolves(reader: &Type, writer: &Type) -> bool {
    use Primitive::{Bytes, Double, Float, Int, Long, String};
    match (reader, writer) {
        (Type::Primitive(reader, _), Type::Primitive(writer, _)) => {
            reader == writer
                || matches!(
                    (reader, writer),
                    (Long, Int)
                        | (Float, Int | Long)
                        | (Double, Int | Long | Float)
                        | (Bytes, String)
                        | (String, Bytes)
                )
        }
        (Type::Array(_), Type::Array(_)) | (Type::Map(_), Type::Map(_)) => true,
        (Type::Record(reader, _), Type::Record(writer, _))
        | (Type::Enum(reader, _), Type::Enum(writer, _))
        | (Type::Fixed(reader, ..), Type::Fixed(writer, ..)) => answers_to(reader, &writer.full),
        _ => false,
    }
}

/// Namespaces do not count for a name, but they do for an alias.
fn answers_to(reader: &Name, full: &str) -> bool {
    let (own_namespace, own) = split(&reader.full);
    let (namespace, simple) = split(full);
    own == simple
        || if namespace == own_namespace {
            reader.aliases.contains(simple)
        } else {
            !reader.aliases.is_empty() && reader.aliases.contains(&format!("{namespace}.{simple}"))
        }
}
