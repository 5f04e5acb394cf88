//! Checks the JSON of a new record against a JSON Schema. `format` is an annotation.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use regex_lite::{Regex, RegexBuilder};
use serde_json::{Map, Value};

use super::keywords::{names, text};
use super::model::{ANY, FRACTION, INTEGER, KINDS, Model, Node, NodeId, STRING, kind_of};
use super::scalars::{divides, integer};
use crate::format::datum::{CheckedDatum, not_json};
use crate::format::error::SchemaError;
use crate::format::json_text::is_json;
use crate::format::limits::{Budget, Limit, STEPS};

const DEPTH: Limit = Limit(250, "levels of subschemas");
const PATTERNS_KEPT: usize = 32;
const AUTOMATON_BYTES: usize = 1 << 20;
const BYTES_PER_STEP: usize = 16;
const STEPS_PER_PATTERN: usize = 500;

/// The positions of the members or items that a subschema has looked at.
type Evaluated = BTreeSet<usize>;

pub(in crate::format) struct Validator {
    model: Model,
    patterns: Mutex<BTreeMap<String, Regex>>,
    /// Whether the schema allows strings by name at a record's top level, or restricts them there. A schema without a
    /// `type` accepts any string, but that does not count.
    describes_strings: bool,
    /// Whether it restricts objects, arrays or numbers at the top level.
    describes_others: bool,
}

impl Validator {
    pub(in crate::format) fn new(model: Model) -> Self {
        let mut open = vec![model.root];
        let mut seen = BTreeSet::new();
        let mut describes_strings = false;
        let mut describes_others = false;
        while let Some(id) = open.pop() {
            let node = &model.nodes[id];
            describes_strings |= (node.kinds != ANY && node.kinds & STRING != 0)
                || node.values.iter().flat_map(BTreeMap::values).any(Value::is_string);
            for keyword in node.plain.keys().chain(node.children.keys()) {
                match *keyword {
                    "$ref" | "$dynamicRef" | "allOf" | "anyOf" | "oneOf" | "not" | "if" | "then" | "else" => {
                        open.extend(node.list(keyword).iter().map(|(_, id)| *id).filter(|id| seen.insert(*id)));
                    }
                    "minLength" | "maxLength" | "pattern" => describes_strings = true,
                    _ => describes_others = true,
                }
            }
        }
        Self { model, patterns: Mutex::default(), describes_strings, describes_others }
    }

    /// Whether `text` must be read as the JSON of a record, and not as a record that is one string.
    ///
    /// A user's text can mean either. A schema with only `properties` accepts every string, so a wrong object would
    /// pass unchecked if it were read as one.
    pub(in crate::format) fn expects_json(&self, text: &str) -> bool {
        let is_container = || text.trim_start().starts_with(['{', '[']) && is_json(text);
        !self.describes_strings && (self.describes_others || is_container())
    }

    /// The caller has checked the limits of `json`.
    pub(in crate::format) fn check(&self, json: &[u8]) -> CheckedDatum {
        let value = serde_json::from_slice(json).map_err(not_json)?;
        let patterns = &mut self.patterns.lock().unwrap_or_else(PoisonError::into_inner);
        Walk { nodes: &self.model.nodes, patterns, budget: Budget::new(STEPS) }
            .value(self.model.root, &value, 0)
            .map(drop)
    }
}

struct Walk<'a> {
    nodes: &'a [Node],
    patterns: &'a mut BTreeMap<String, Regex>,
    budget: Budget,
}

fn refuse<T>(cause: impl AsRef<str>) -> CheckedDatum<T> {
    Err(SchemaError::field(cause))
}

fn require(holds: bool, cause: impl FnOnce() -> String) -> CheckedDatum {
    if holds { Ok(()) } else { refuse(cause()) }
}

fn counts(node: &Node, [min, max]: [&str; 2], count: usize) -> CheckedDatum {
    for (keyword, excess) in [(min, Ordering::Less), (max, Ordering::Greater)] {
        if let Some(bound) = node.number(keyword).filter(|bound| (count as f64).partial_cmp(bound) == Some(excess)) {
            return refuse(format!("{keyword} is {bound}, found {count}"));
        }
    }
    Ok(())
}

fn number(node: &Node, value: &Value) -> CheckedDatum {
    use Ordering::{Equal, Greater, Less};
    let rules: [(_, &[_]); 4] = [
        ("minimum", &[Greater, Equal]),
        ("exclusiveMinimum", &[Greater]),
        ("maximum", &[Less, Equal]),
        ("exclusiveMaximum", &[Less]),
    ];
    for (keyword, allowed) in rules {
        let Some(bound) = node.plain.get(keyword) else { continue };
        let exact = integer(value).zip(integer(bound)).map(|(value, bound)| value.cmp(&bound));
        let order = exact.or_else(|| value.as_f64().partial_cmp(&bound.as_f64()));
        require(order.is_some_and(|order| allowed.contains(&order)), || {
            format!("{keyword} is {bound}, found {value}")
        })?;
    }
    let divisor = node.plain.get("multipleOf");
    divisor
        .map_or(Ok(()), |divisor| require(divides(divisor, value), || format!("{value} is no multiple of {divisor}")))
}

fn kind(node: &Node, value: &Value) -> CheckedDatum {
    if let Some(listed) = node.values.as_ref().filter(|listed| !listed.contains_key(&text(value))) {
        let some: Vec<&str> = listed.keys().take(12).map(String::as_str).collect();
        return refuse(format!("expected one of {}, found {:.60}", some.join(", "), value.to_string()));
    }
    require(node.kinds & kind_of(value) != 0, || {
        let is_number = node.kinds & FRACTION != 0;
        let allowed = KINDS.iter().filter(|(kind, _)| node.kinds & kind != 0 && !(is_number && *kind == INTEGER));
        let allowed: Vec<&str> =
            allowed.map(|(kind, name)| if *kind == FRACTION { "a number" } else { *name }).collect();
        match KINDS.iter().find(|(kind, _)| *kind == kind_of(value)) {
            Some((_, found)) if !allowed.is_empty() => format!("expected {}, found {found}", allowed.join(" or ")),
            _ => "the schema allows no value here".to_owned(),
        }
    })
}

/// Escapes the letters in a class that are plain in JavaScript, and operators for the library.
fn from_ecma(pattern: &str) -> String {
    let mut escaped = String::new();
    let mut letters = pattern.chars().peekable();
    let mut in_class = false;
    while let Some(letter) = letters.next() {
        escaped.extend((in_class && "[&~".contains(letter)).then_some('\\'));
        escaped.push(letter);
        in_class = (in_class || letter == '[') && letter != ']';
        if let Some(next) = letters.next_if(|_| letter == '\\') {
            escaped.push(next);
            escaped.extend(letters.next_if(|dash| in_class && *dash == '-' && "wWdDsS".contains(next)).map(|_| "\\-"));
        }
    }
    escaped
}

impl Walk<'_> {
    fn value(&mut self, id: NodeId, value: &Value, depth: usize) -> CheckedDatum<Evaluated> {
        DEPTH.check(depth)?;
        let node = &self.nodes[id];
        self.budget.spend(1 + node.values.as_ref().map_or(0, |_| text(value).len() / BYTES_PER_STEP))?;
        kind(node, value)?;
        let mut evaluated = self.combined(node, value, depth + 1)?;
        match value {
            Value::Number(_) => number(node, value)?,
            Value::String(text) => self.string(node, text)?,
            Value::Array(items) => self.array(node, items, &mut evaluated, depth + 1)?,
            Value::Object(members) => self.object(node, members, &mut evaluated, depth + 1)?,
            Value::Null | Value::Bool(_) => {}
        }
        Ok(evaluated)
    }

    /// Tries a subschema that the value need not fit. A mismatch is the inner error.
    ///
    /// The outer error ends the whole check: a limit is exceeded, or a pattern cannot be checked. Such an error has no
    /// `reach`, which is the depth of a mismatch within the value.
    fn attempt(&mut self, id: NodeId, value: &Value, depth: usize) -> CheckedDatum<CheckedDatum<Evaluated>> {
        match self.value(id, value, depth) {
            Err(error) if error.reach().is_none() => Err(error),
            outcome => Ok(outcome),
        }
    }

    /// Applies the subschemas that concern the same value.
    fn combined(&mut self, node: &Node, value: &Value, depth: usize) -> CheckedDatum<Evaluated> {
        let mut evaluated = Evaluated::new();
        let dependent = node.list("dependentSchemas").iter().filter(|(name, _)| value.get(name).is_some());
        let others = node.list("$dynamicRef").iter().chain(node.list("$recursiveRef")).chain(dependent);
        for id in node.conjuncts().chain(others.map(|(_, id)| *id)) {
            evaluated.extend(self.value(id, value, depth)?);
        }
        for keyword in ["anyOf", "oneOf"].into_iter().filter(|keyword| !node.list(keyword).is_empty()) {
            let mut fitting = 0;
            let mut deepest = None::<SchemaError>;
            for (_, id) in node.list(keyword) {
                match self.attempt(*id, value, depth)? {
                    Ok(more) => {
                        fitting += 1;
                        evaluated.extend(more);
                    }
                    Err(fault) => deepest = deepest.into_iter().chain([fault]).max_by_key(SchemaError::reach),
                }
            }
            // The branch that failed deepest within the value is probably the intended one, so its error helps most.
            // If all failed at the value itself, none stands out.
            if let Some(fault) = deepest.filter(|fault| fitting == 0 && fault.reach() > Some(0)) {
                return Err(fault);
            }
            require(fitting == 1 || (fitting > 1 && keyword == "anyOf"), || {
                format!("it fits {fitting} branches of {keyword}")
            })?;
        }
        if let Some(id) = node.child("not") {
            require(self.attempt(id, value, depth)?.is_err(), || "it fits the schema under not".to_owned())?;
        }
        if let Some(id) = node.child("if") {
            let holds = self.attempt(id, value, depth)?.map(|more| evaluated.extend(more)).is_ok();
            if let Some(id) = node.child(if holds { "then" } else { "else" }) {
                evaluated.extend(self.value(id, value, depth)?);
            }
        }
        Ok(evaluated)
    }

    fn string(&mut self, node: &Node, text: &str) -> CheckedDatum {
        self.budget.spend(text.len() / BYTES_PER_STEP / BYTES_PER_STEP)?;
        counts(node, ["minLength", "maxLength"], text.chars().count())?;
        let Some(pattern) = node.plain.get("pattern").and_then(Value::as_str) else { return Ok(()) };
        require(self.matches(pattern, text)?, || format!("it does not match the pattern {pattern}"))
    }

    fn matches(&mut self, pattern: &str, text: &str) -> CheckedDatum<bool> {
        let weight = if pattern.contains('{') { 64 } else { 0 } + pattern.len();
        self.budget.spend(1 + text.len() * weight / (BYTES_PER_STEP * BYTES_PER_STEP))?;
        if let Some(regex) = self.patterns.get(pattern) {
            return Ok(regex.is_match(text));
        }
        self.budget.spend(STEPS_PER_PATTERN + pattern.len())?;
        let regex = RegexBuilder::new(&from_ecma(pattern)).size_limit(AUTOMATON_BYTES).build();
        let regex =
            regex.map_err(|error| SchemaError::invalid(format!("the pattern {pattern} cannot be checked: {error}")))?;
        if self.patterns.len() == PATTERNS_KEPT {
            self.patterns.pop_first();
        }
        Ok(self.patterns.entry(pattern.to_owned()).or_insert(regex).is_match(text))
    }

    fn array(&mut self, node: &Node, items: &[Value], evaluated: &mut Evaluated, depth: usize) -> CheckedDatum {
        self.budget.spend(items.len())?;
        counts(node, ["minItems", "maxItems"], items.len())?;
        let mut seen = BTreeSet::new();
        let mut contained = 0;
        for (at, item) in items.iter().enumerate() {
            if node.plain.get("uniqueItems") == Some(&Value::Bool(true)) {
                let text = text(item);
                self.budget.spend(text.len() / BYTES_PER_STEP)?;
                require(seen.insert(text), || "it repeats an item".to_owned()).map_err(|error| error.in_item(at))?;
            }
            if node.child("contains").map(|id| self.attempt(id, item, depth)).transpose()?.is_some_and(|it| it.is_ok())
            {
                contained += 1;
                evaluated.insert(at);
            }
            let own = node.list("prefixItems").get(at).map(|(_, id)| *id).or_else(|| node.child("items"));
            if let Some(id) = own.or_else(|| node.child("unevaluatedItems").filter(|_| !evaluated.contains(&at))) {
                self.value(id, item, depth).map_err(|error| error.in_item(at))?;
                evaluated.insert(at);
            }
        }
        if node.child("contains").is_none() {
            return Ok(());
        }
        require(contained > 0 || node.number("minContains").is_some(), || "no item fits contains".to_owned())?;
        counts(node, ["minContains", "maxContains"], contained)
    }

    fn object(
        &mut self,
        node: &Node,
        members: &Map<String, Value>,
        evaluated: &mut Evaluated,
        depth: usize,
    ) -> CheckedDatum {
        self.budget.spend(members.len() + node.shape.len() / BYTES_PER_STEP / BYTES_PER_STEP)?;
        counts(node, ["minProperties", "maxProperties"], members.len())?;
        let dependent = node.plain.get("dependentRequired").and_then(Value::as_object).into_iter().flatten();
        let dependent = dependent.filter(|(name, _)| members.contains_key(*name)).map(|(_, needed)| needed);
        let mut required = node.plain.get("required").into_iter().chain(dependent).flat_map(|list| names(Some(list)));
        if let Some(missing) = required.find(|name| !members.contains_key(*name)) {
            return Err(SchemaError::field("it is missing, and required").in_member(missing));
        }
        for (at, (name, member)) in members.iter().enumerate() {
            let mut own: Vec<NodeId> = node.named("properties", name).into_iter().collect();
            for (pattern, id) in node.list("patternProperties") {
                own.extend(self.matches(pattern, name)?.then_some(*id));
            }
            if own.is_empty() {
                let late = || node.child("unevaluatedProperties").filter(|_| !evaluated.contains(&at));
                own.extend(node.child("additionalProperties").or_else(late));
            }
            if let Some(id) = node.child("propertyNames") {
                self.value(id, &name.as_str().into(), depth).map_err(|error| error.in_member(name))?;
            }
            for id in own {
                self.value(id, member, depth).map_err(|error| error.in_member(name))?;
                evaluated.insert(at);
            }
        }
        Ok(())
    }
}
