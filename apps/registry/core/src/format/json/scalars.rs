//! Compares the keywords that need no other subschema: ranges, lengths, counts and patterns.

use regex_lite::RegexBuilder;
use serde_json::Value;

use super::model::{ARRAY, Case, FRACTION, INTEGER, Node, OBJECT, STRING, kind_of};
use crate::format::error::SchemaError;
use crate::format::limits::Budget;
use crate::format::violation::Violations;

const MAX_PATTERN_BYTES: usize = 256;
const MAX_AUTOMATON_BYTES: usize = 64 << 10;

pub(super) fn compare(reader: &Node, case: &Case<'_>, budget: &mut Budget) -> Result<Violations, SchemaError> {
    let mut found = Violations::default();
    match case.kind {
        INTEGER | FRACTION => numbers(reader, case, &mut found),
        STRING => {
            counts(reader, case, ["minLength", "maxLength"], &mut found);
            pattern(reader, case, budget, &mut found)?;
        }
        ARRAY => {
            counts(reader, case, ["minItems", "maxItems"], &mut found);
            let is_unique = |node: &Node| node.plain.get("uniqueItems") == Some(&Value::Bool(true));
            if is_unique(reader) && !case.all().any(is_unique) {
                found.add(&reader.path, "the reader has uniqueItems, and the writer does not");
            }
        }
        OBJECT => counts(reader, case, ["minProperties", "maxProperties"], &mut found),
        _ => {}
    }
    Ok(found)
}

fn narrower(reader: &Node, keyword: &str, found: &mut Violations) {
    let bound = reader.plain.get(keyword).unwrap_or(&Value::Null);
    found.add(&reader.path, format!("the reader's {keyword} of {bound} excludes values that the writer allows"));
}

fn counts(reader: &Node, case: &Case<'_>, [min, max]: [&str; 2], found: &mut Violations) {
    let exact = case.value.and_then(|(_, value)| match value {
        Value::String(text) => Some(text.chars().count() as f64),
        Value::Array(items) => Some(items.len() as f64),
        _ => Some(value.as_object()?.len() as f64),
    });
    let written = |keyword| case.all().filter_map(move |node| node.number(keyword)).chain(exact);
    if reader.number(min).is_some_and(|least| least > written(min).fold(0.0, f64::max)) {
        narrower(reader, min, found);
    }
    if reader.number(max).is_some_and(|most| most < written(max).fold(f64::INFINITY, f64::min)) {
        narrower(reader, max, found);
    }
}

/// A lower bound, or an upper one with the opposite sign. A greater bound allows fewer numbers. The integer decides
/// between numbers that are equal as floats.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
struct Bound {
    float: f64,
    integer: i128,
    exclusive: bool,
}

impl Bound {
    fn new(number: &Value, sign: i8, exclusive: bool, for_integers: bool) -> Option<Self> {
        let float = number.as_f64()? * f64::from(sign);
        let integer = integer(number).map_or_else(|| float.floor() as i128, |integer| integer * i128::from(sign));
        if for_integers && float.abs() < 1e30 {
            let integer = integer + i128::from(exclusive || kind_of(number) == FRACTION);
            return Some(Self { float: integer as f64, integer, exclusive: false });
        }
        Some(Self { float, integer, exclusive })
    }
}

pub(super) fn integer(number: &Value) -> Option<i128> {
    number.as_number()?.as_i128()
}

fn numbers(reader: &Node, case: &Case<'_>, found: &mut Violations) {
    let for_integers = case.kind == INTEGER;
    let value = case.value.map(|(_, value)| value);
    for (sign, keywords) in [(1, ["minimum", "exclusiveMinimum"]), (-1, ["maximum", "exclusiveMaximum"])] {
        let bound = |node: &Node, keyword: &str| {
            Bound::new(node.plain.get(keyword)?, sign, keyword == keywords[1], for_integers)
        };
        let exact = value.and_then(|value| Bound::new(value, sign, false, for_integers));
        for keyword in keywords {
            let stated = case.all().flat_map(|node| keywords.map(|keyword| bound(node, keyword)));
            let mut written = stated.chain([exact]).flatten();
            if bound(reader, keyword).is_some_and(|own| !written.any(|other| other >= own)) {
                narrower(reader, keyword, found);
            }
        }
    }
    if let Some(divisor) = reader.plain.get("multipleOf") {
        let one = Value::from(1);
        let stated = case.all().filter_map(|node| node.plain.get("multipleOf"));
        if !stated.chain(value).chain(for_integers.then_some(&one)).any(|step| divides(divisor, step)) {
            narrower(reader, "multipleOf", found);
        }
    }
}

pub(super) fn divides(divisor: &Value, number: &Value) -> bool {
    if let (Some(divisor), Some(number)) = (integer(divisor), integer(number)) {
        return number.checked_rem(divisor) == Some(0);
    }
    // Decimal fractions are not exact as floats: 0.3 / 0.1 is a little less than 3.
    let quotient = number.as_f64().unwrap_or(f64::NAN) / divisor.as_f64().unwrap_or(f64::NAN);
    (quotient - quotient.round()).abs() <= quotient.abs() * 4.0 * f64::EPSILON
}

fn pattern(reader: &Node, case: &Case<'_>, budget: &mut Budget, found: &mut Violations) -> Result<(), SchemaError> {
    let Some(own @ Value::String(pattern)) = reader.plain.get("pattern") else { return Ok(()) };
    budget.spend(case.nodes.len() * (pattern.len() / MAX_PATTERN_BYTES))?;
    if case.all().any(|node| node.plain.get("pattern") == Some(own)) {
        return Ok(());
    }
    let text = case.value.and_then(|(_, value)| value.as_str());
    match text.map(|text| matches(pattern, text, budget)).transpose()?.flatten() {
        Some(true) => {}
        Some(false) => narrower(reader, "pattern", found),
        None => found.add(&reader.path, format!("the reader's pattern {own} is new or changed, which is not decided")),
    }
    Ok(())
}

/// Returns `None` for a pattern that is too large or that needs backtracking.
pub(super) fn matches(pattern: &str, text: &str, budget: &mut Budget) -> Result<Option<bool>, SchemaError> {
    // Only a counted repetition makes an automaton much larger than its pattern.
    let weight = if pattern.contains('{') { 64 } else { 1 + pattern.len() / 16 };
    budget.spend(weight * (32 + text.len()))?;
    if pattern.len() > MAX_PATTERN_BYTES {
        return Ok(None);
    }
    Ok(RegexBuilder::new(pattern).size_limit(MAX_AUTOMATON_BYTES).build().ok().map(|regex| regex.is_match(text)))
}
