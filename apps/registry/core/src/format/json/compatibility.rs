//! Whether the reader's JSON Schema accepts each value that the writer's allows.
//!
//! The writer's values are divided into cases, and the reader must accept each case. A pair of subschemas that is
//! reached again while it is being compared is assumed to be compatible, which ends the recursion of `$ref`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::containers::{self, SubschemaPair};
use super::model::{ANY, ARRAY, BOOLEAN, Case, KINDS, Kinds, Model, NULL, Node, NodeId, OBJECT, STRING, kind_of};
use super::sameness::SchemaEquality;
use super::scalars;
use crate::format::error::SchemaError;
use crate::format::limits::{Budget, Limit, STEPS};
use crate::format::violation::{Violation, Violations};

const DEPTH: Limit = Limit(200, "levels of changed subschemas");
/// The charge for reading a node's keywords, and for keeping a violation in memory.
const SHAPE_BYTES_PER_STEP: usize = 16;
const STEPS_PER_VIOLATION: usize = 8;
const CHOICES: [&str; 2] = ["anyOf", "oneOf"];
/// Groups of keywords that are compatible only if they are unchanged, with the kinds that they restrict.
const UNDECIDED: [(Kinds, &[&str]); 4] = [
    (ANY, &["if", "then", "else"]),
    (ARRAY, &["contains", "minContains", "maxContains"]),
    (ANY, &["$dynamicRef"]),
    (ANY, &["$recursiveRef"]),
];
static FEW_VALUES: [(&str, Value); 3] =
    [("null", Value::Null), ("true", Value::Bool(true)), ("false", Value::Bool(false))];

type Checked = Result<(), SchemaError>;
/// The kind of a case, and its only value.
type Part<'a> = (Kinds, Option<(&'a str, &'a Value)>);
type Found = Result<Violations, SchemaError>;
/// Whether the sides are swapped, the reader's node, and the writer's nodes.
type ComparisonKey = (bool, NodeId, Vec<NodeId>);

pub(in crate::format) fn compare(reader: &Model, writer: &Model, found: &mut Violations) -> Result<(), SchemaError> {
    let mut comparison = Comparison {
        readers: &reader.nodes,
        writers: &writer.nodes,
        swapped: false,
        sameness: SchemaEquality::new(&reader.nodes, &writer.nodes),
        answers: BTreeMap::new(),
        assumed: Vec::new(),
        last_branch: BTreeMap::new(),
        budget: Budget::new(STEPS),
    };
    found.extend(comparison.includes(reader.root, vec![writer.root], 0)?.0);
    Ok(())
}

struct Comparison<'a> {
    readers: &'a [Node],
    writers: &'a [Node],
    /// Within `not`, the writer must accept the reader's values.
    swapped: bool,
    sameness: SchemaEquality<'a>,
    answers: BTreeMap<ComparisonKey, Violations>,
    /// The questions without violations, in the order of their start. Each may rest on the earlier ones.
    assumed: Vec<ComparisonKey>,
    /// The branch that accepted the previous case, by the first branch of its choice.
    last_branch: BTreeMap<NodeId, usize>,
    budget: Budget,
}

impl<'a> Comparison<'a> {
    fn same(&mut self, reader: NodeId, writers: impl IntoIterator<Item = NodeId>) -> Result<bool, SchemaError> {
        for writer in writers {
            let pair = if self.swapped { (writer, reader) } else { (reader, writer) };
            if self.sameness.same(pair, &mut self.budget)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn includes(&mut self, reader: NodeId, writers: Vec<NodeId>, depth: usize) -> Found {
        if self.readers[reader].accepts_all() || self.same(reader, writers.iter().copied())? {
            return Ok(Violations::default());
        }
        let question = (self.swapped, reader, writers);
        if let Some(answer) = self.answers.get(&question) {
            self.budget.spend(1 + answer.0.len() * STEPS_PER_VIOLATION)?;
            return Ok(answer.clone());
        }
        let earlier = self.assumed.len();
        self.answers.insert(question.clone(), Violations::default());
        self.assumed.push(question.clone());
        let case = self.narrow(&Case::of(ANY), &question.2)?;
        let found = self.divide(reader, &case, 0, depth + 1)?;
        if !found.0.is_empty() {
            for withdrawn in self.assumed.drain(earlier..) {
                self.answers.remove(&withdrawn);
            }
            self.answers.insert(question, found.clone());
        }
        Ok(found)
    }

    /// Adds subschemas of the writer to a case, with those of their `$ref` and `allOf`.
    fn narrow(&mut self, case: &Case<'a>, more: &[NodeId]) -> Result<Case<'a>, SchemaError> {
        let mut case = case.clone();
        let mut waiting = more.to_vec();
        let writers = self.writers;
        while let Some(id) = waiting.pop() {
            self.budget.spend(1 + case.nodes.len() / 8)?;
            if case.nodes.iter().all(|(known, _)| *known != id) {
                case.nodes.push((id, &writers[id]));
                case.kind &= writers[id].kinds;
                waiting.extend(writers[id].conjuncts());
            }
        }
        Ok(case)
    }

    /// Divides a case by the writer's choices from the position `first` on, then by kinds and values.
    fn divide(&mut self, reader: NodeId, case: &Case<'a>, first: usize, depth: usize) -> Found {
        DEPTH.check(depth)?;
        self.budget.spend(1 + case.nodes.len())?;
        let mut found = Violations::default();
        if case.kind == 0 || self.same(reader, case.nodes.iter().map(|(id, _)| *id))? {
            return Ok(found);
        }
        let choices = case.all().flat_map(|node| CHOICES.map(|keyword| (keyword, node.list(keyword))));
        if let Some((position, (keyword, branches))) =
            choices.enumerate().skip(first).find(|(_, (_, list))| !list.is_empty())
        {
            for (_, branch) in branches {
                let mut part = self.narrow(case, &[*branch])?;
                part.may_overlap |= keyword == "anyOf" && branches.len() > 1;
                found.extend(self.divide(reader, &part, position + 1, depth + 1)?.0);
            }
            return Ok(found);
        }
        let mut part = case.clone();
        for (kind, value) in self.parts(case)? {
            part.kind = kind;
            part.value = value;
            found.extend(self.accepts(reader, &part, depth)?.0);
        }
        Ok(found)
    }

    fn parts(&mut self, case: &Case<'a>) -> Result<Vec<Part<'a>>, SchemaError> {
        let one = |text: &'a str, value: &'a Value| (kind_of(value), Some((text, value)));
        let mut parts: Vec<Part<'a>> = match case.all().find_map(|node| node.values.as_ref()) {
            Some(values) => {
                self.budget.spend(values.len() * case.nodes.len())?;
                let in_all =
                    |text| case.all().filter_map(|node| node.values.as_ref()).all(|all| all.contains_key(text));
                values.iter().filter(|(text, _)| in_all(text.as_str())).map(|(text, value)| one(text, value)).collect()
            }
            None => {
                let many = KINDS.iter().filter(|(kind, _)| kind & (NULL | BOOLEAN) == 0).map(|(kind, _)| (*kind, None));
                FEW_VALUES.iter().map(|(text, value)| one(text, value)).chain(many).collect()
            }
        };
        parts.retain(|(kind, _)| kind & case.kind != 0);
        Ok(parts)
    }

    fn accepts(&mut self, id: NodeId, case: &Case<'a>, depth: usize) -> Found {
        DEPTH.check(depth)?;
        let reader: &'a Node = &self.readers[id];
        self.budget
            .spend(1 + case.nodes.len() + case.value.map_or(0, |(text, _)| text.len() / SHAPE_BYTES_PER_STEP))?;
        if let Some(cause) = excludes(reader, case) {
            self.budget.spend(STEPS_PER_VIOLATION)?;
            return Ok(Violations(vec![Violation::new(&reader.path, cause)]));
        }
        if self.same(id, case.nodes.iter().map(|(id, _)| *id))? {
            return Ok(Violations::default());
        }
        let mut found = scalars::compare(reader, case, &mut self.budget)?;
        if matches!(case.kind, ARRAY | OBJECT) {
            found.extend(self.contents(reader, case, depth)?.0);
        }
        for conjunct in reader.conjuncts() {
            found.extend(self.accepts(conjunct, case, depth + 1)?.0);
        }
        for keyword in CHOICES {
            found.extend(self.choice(reader, keyword, case, depth)?.0);
        }
        self.negation(reader, case, depth, &mut found)?;
        self.undecided(reader, case, &mut found)?;
        // A message quotes keywords, so its cost grows with their size.
        let quoted = if found.0.is_empty() { 0 } else { reader.shape.len() / SHAPE_BYTES_PER_STEP };
        self.budget.spend(quoted + found.0.len() * STEPS_PER_VIOLATION)?;
        Ok(found)
    }

    fn contents(&mut self, reader: &'a Node, case: &Case<'a>, depth: usize) -> Found {
        let bytes: usize = case.all().chain([reader]).map(|node| node.shape.len()).sum();
        self.budget.spend(bytes / SHAPE_BYTES_PER_STEP)?;
        let mut found = Violations::default();
        let pairings = if case.kind == ARRAY {
            containers::items(reader, case, &mut self.budget)?
        } else {
            containers::required(reader, self.readers, case, &mut self.budget, &mut found)?;
            for (name, dependent) in reader.list("dependentSchemas") {
                let with_name = self.narrow(case, &case.named("dependentSchemas", name))?;
                if with_name.kind != 0 {
                    found.extend(self.accepts(*dependent, &with_name, depth + 1)?.0);
                }
            }
            if let Some(names) = reader.child("propertyNames") {
                let written = self.narrow(&Case::of(STRING), &case.children("propertyNames"))?;
                found.extend(self.divide(names, &written, 0, depth + 1)?.0);
            }
            containers::properties(reader, case, &mut self.budget, &mut found)?
        };
        for SubschemaPair { reader, writers, subject } in pairings {
            let is_open = writers.iter().all(|&writer| self.writers[writer].accepts_all());
            let inner = self.includes(reader, writers, depth + 1)?;
            let path = &self.readers[reader].path;
            let is_closed = self.readers[reader].kinds == 0;
            match (inner.0.is_empty(), is_closed, is_open) {
                (true, ..) => {}
                (_, true, _) => found.add(path, format!("the reader's closed content model excludes {subject}")),
                (.., true) => {
                    found.add(path, format!("the writer's open content model allows any value for {subject}"))
                }
                _ => found.extend(inner.0),
            }
        }
        Ok(found)
    }

    /// One branch must accept the whole case. As in Confluent's registry, a `oneOf` may gain branches.
    fn choice(&mut self, reader: &'a Node, keyword: &str, case: &Case<'a>, depth: usize) -> Found {
        let branches = reader.list(keyword);
        let readers = self.readers;
        self.budget.spend(branches.len())?;
        let mut found = Violations::default();
        let fitting: Vec<NodeId> =
            branches.iter().map(|(_, id)| *id).filter(|&id| kinds(readers, id) & case.kind != 0).collect();
        if keyword == "oneOf" && case.may_overlap && case.value.is_none() && fitting.len() > 1 {
            found.add(&reader.path, "a value of the writer's anyOf may match several branches of the reader's oneOf");
            return Ok(found);
        }
        for &branch in &fitting {
            if self.same(branch, case.nodes.iter().map(|(id, _)| *id))? {
                return Ok(found);
            }
        }
        let mut closest: Option<Violations> = None;
        // Versions mostly keep the order of their branches, so the search goes on where the previous one ended.
        let start = fitting.first().and_then(|first| self.last_branch.get(first)).copied().unwrap_or(0);
        for (index, &branch) in fitting.iter().enumerate().cycle().skip(start).take(fitting.len()) {
            let inner = self.accepts(branch, case, depth + 1)?;
            if inner.0.is_empty() {
                self.last_branch.insert(fitting[0], index);
                return Ok(found);
            }
            closest = closest.filter(|closest| closest.0.len() <= inner.0.len()).or(Some(inner));
        }
        if !branches.is_empty() && fitting.len() != 1 {
            found.add(&reader.path, format!("no branch of the reader's {keyword} accepts {}", describe(case)));
        }
        found.extend(closest.unwrap_or_default().0);
        Ok(found)
    }

    fn negation(&mut self, reader: &Node, case: &Case<'a>, depth: usize, found: &mut Violations) -> Checked {
        let Some(own) = reader.child("not") else { return Ok(()) };
        let values = self.readers[own].values.as_ref();
        let is_spared = values.zip(case.value).is_some_and(|(values, (text, _))| !values.contains_key(text));
        if is_spared || kinds(self.readers, own) & case.kind == 0 {
            return Ok(());
        }
        for other in case.children("not") {
            self.swap();
            let inner = self.includes(other, vec![own], depth + 1);
            self.swap();
            if inner?.0.is_empty() {
                return Ok(());
            }
        }
        found.add(&reader.path, "the reader's \"not\" may exclude values that the writer allows");
        Ok(())
    }

    fn swap(&mut self) {
        std::mem::swap(&mut self.readers, &mut self.writers);
        self.swapped = !self.swapped;
    }

    fn undecided(&mut self, reader: &Node, case: &Case<'a>, found: &mut Violations) -> Checked {
        for (_, group) in
            UNDECIDED.iter().filter(|(kinds, group)| kinds & case.kind != 0 && reader.child(group[0]).is_some())
        {
            let mut is_kept = false;
            for writer in case.all() {
                let mut same = true;
                for keyword in *group {
                    same &= match reader.child(keyword) {
                        Some(own) => self.same(own, writer.child(keyword))?,
                        None => reader.plain.get(keyword) == writer.plain.get(keyword),
                    };
                }
                is_kept |= same;
            }
            if !is_kept {
                found.add(&reader.path, format!("the reader's {:?} is new or changed, which is not decided", group[0]));
            }
        }
        for (kind, keyword) in [(OBJECT, "unevaluatedProperties"), (ARRAY, "unevaluatedItems")] {
            if kind == case.kind && reader.child(keyword).is_some_and(|id| !self.readers[id].accepts_all()) {
                found.add(&reader.path, format!("a change in a combined schema with {keyword} is not decided"));
            }
        }
        Ok(())
    }
}

/// The kinds that a node allows at most.
fn kinds(nodes: &[Node], id: NodeId) -> Kinds {
    nodes[id].kinds & nodes[id].child("$ref").map_or(ANY, |target| nodes[target].kinds)
}

fn excludes(reader: &Node, case: &Case<'_>) -> Option<String> {
    let is_listed = reader.values.as_ref().map(|values| case.value.is_some_and(|(text, _)| values.contains_key(text)));
    match is_listed {
        Some(false) if case.value.is_some() => Some(format!("the reader's enum or const lacks {}", describe(case))),
        _ if reader.kinds & case.kind == 0 => Some(format!("the reader's type excludes {}", describe(case))),
        Some(false) => Some("the reader has an enum or const, and the writer does not".to_owned()),
        _ => None,
    }
}

fn describe<'a>(case: &Case<'a>) -> &'a str {
    let kind = KINDS.iter().find(|(kind, _)| *kind == case.kind).map_or("a value", |(_, name)| name);
    case.value.map_or(kind, |(text, _)| text)
}
