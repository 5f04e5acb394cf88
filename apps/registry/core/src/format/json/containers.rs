//! Pairs the subschemas that apply to the same property of an object, or to the same item of an array.

use std::collections::BTreeSet;

use super::keywords::names;
use super::model::{Case, Node, NodeId};
use super::scalars;
use crate::format::error::SchemaError;
use crate::format::limits::Budget;
use crate::format::violation::Violations;

/// A subschema of the reader that must accept each value that all the given subschemas of the writer allow.
pub(super) struct SubschemaPair {
    pub(super) reader: NodeId,
    pub(super) writers: Vec<NodeId>,
    /// The property or item, for a message.
    pub(super) subject: String,
}

pub(super) fn items(reader: &Node, case: &Case<'_>, budget: &mut Budget) -> Result<Vec<SubschemaPair>, SchemaError> {
    let tuple = case.all().chain([reader]).map(|node| node.list("prefixItems").len()).max().unwrap_or(0);
    let most = case.all().filter_map(|node| node.number("maxItems")).fold(f64::INFINITY, f64::min);
    budget.spend((tuple + 1) * (case.nodes.len() + 1))?;
    let pairing = |index: usize| {
        let at = |node: &Node| node.list("prefixItems").get(index).map(|(_, id)| *id).or_else(|| node.child("items"));
        let subject = if index < tuple { format!("item {index}") } else { "further items".to_owned() };
        Some(SubschemaPair { reader: at(reader)?, writers: case.all().filter_map(at).collect(), subject })
    };
    Ok((0..=tuple).filter(|&index| (index as f64) < most).filter_map(pairing).collect())
}

pub(super) fn properties(
    reader: &Node,
    case: &Case<'_>,
    budget: &mut Budget,
    found: &mut Violations,
) -> Result<Vec<SubschemaPair>, SchemaError> {
    let mut pairings = Vec::new();
    let declared = case.all().chain([reader]).flat_map(|node| node.list("properties"));
    for name in declared.map(|(name, _)| name.as_str()).collect::<BTreeSet<_>>() {
        let Some(own) = applicable(reader, name, budget)? else {
            found.add(&reader.path, format!("it is not decided whether patternProperties matches {name:?}"));
            continue;
        };
        let mut writers = Vec::new();
        for node in case.all() {
            writers.extend(applicable(node, name, budget)?.into_iter().flatten());
        }
        let subject = format!("the property {name:?}");
        budget.spend(own.len() * writers.len())?;
        pairings.extend(own.into_iter().map(|reader| SubschemaPair {
            reader,
            writers: writers.clone(),
            subject: subject.clone(),
        }));
    }
    undeclared(reader, case, budget, &mut pairings)?;
    Ok(pairings)
}

/// Pairs the subschemas for the properties that neither side names. As in Confluent's registry, two different
/// patterns that the reader both has are taken not to overlap.
fn undeclared(
    reader: &Node,
    case: &Case<'_>,
    budget: &mut Budget,
    to: &mut Vec<SubschemaPair>,
) -> Result<(), SchemaError> {
    const PATTERNS: &str = "patternProperties";
    let written = case.all().flat_map(|node| node.list(PATTERNS));
    let dropped: Vec<_> = written.filter(|(pattern, _)| reader.named(PATTERNS, pattern).is_none()).collect();
    let patterns = reader.list(PATTERNS).iter().map(|(pattern, id)| (Some(pattern), *id));
    for (pattern, own) in patterns.chain(reader.child("additionalProperties").map(|id| (None, id))) {
        budget.spend(1 + case.nodes.len() + dropped.iter().map(|(other, _)| 4 + other.len() / 16).sum::<usize>())?;
        let mut pair = |writers, pattern: Option<&String>| {
            let subject =
                pattern.map_or_else(|| "further properties".to_owned(), |text| format!("the pattern {text:?}"));
            to.push(SubschemaPair { reader: own, writers, subject });
        };
        match pattern.map(|pattern| case.named(PATTERNS, pattern)).filter(|kept| !kept.is_empty()) {
            Some(kept) => pair(kept, pattern),
            None => {
                pair(case.children("additionalProperties"), pattern);
                dropped.iter().for_each(|(other, id)| pair(vec![*id], Some(other)));
            }
        }
    }
    Ok(())
}

/// The subschemas of `node` for a property, or `None` if a pattern cannot be evaluated.
fn applicable(node: &Node, name: &str, budget: &mut Budget) -> Result<Option<Vec<NodeId>>, SchemaError> {
    budget.spend(1)?;
    let mut schemas = Vec::from_iter(node.named("properties", name));
    for (pattern, id) in node.list("patternProperties") {
        let Some(matches) = scalars::matches(pattern, name, budget)? else { return Ok(None) };
        schemas.extend(matches.then_some(*id));
    }
    if schemas.is_empty() {
        schemas.extend(node.child("additionalProperties"));
    }
    Ok(Some(schemas))
}

/// Checks `required` and `dependentRequired`. As in Confluent's registry, a default makes up for a missing property.
pub(super) fn required(
    reader: &Node,
    readers: &[Node],
    case: &Case<'_>,
    budget: &mut Budget,
    found: &mut Violations,
) -> Result<(), SchemaError> {
    let always: BTreeSet<&str> = case.all().flat_map(|node| names(node.plain.get("required"))).collect();
    let has_default = |name| reader.named("properties", name).is_some_and(|id| readers[id].has_default);
    for name in names(reader.plain.get("required")).difference(&always).filter(|name| !has_default(**name)) {
        found.add(&reader.path, format!("the reader requires {name:?} without a default, and the writer does not"));
    }
    let dependent = reader.plain.get("dependentRequired").and_then(|json| json.as_object());
    for (trigger, needed) in dependent.into_iter().flatten() {
        budget.spend(case.nodes.len())?;
        let stated = case.all().filter_map(|node| node.plain.get("dependentRequired"));
        let written: BTreeSet<&str> = stated.flat_map(|json| names(json.get(trigger))).collect();
        if let Some(name) = names(Some(needed)).difference(&written).find(|name| !always.contains(**name)) {
            found.add(&reader.path, format!("the reader requires {name:?} with {trigger:?}, and the writer does not"));
        }
    }
    Ok(())
}
