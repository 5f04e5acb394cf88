//! Encodes JSON in Avro's binary encoding.

use std::collections::BTreeMap;

use super::model::{Field, Logical, Model, Primitive, Type, TypeId, Typed, split};
use crate::format::datum::{CheckedDatum, Datum};
use crate::format::error::SchemaError;
use crate::format::limits::{Budget, ENCODED_BYTES, RECORD_DEPTH, STEPS};
use crate::format::logical::{self, NANOS_PER_SECOND};
use crate::format::output::{put_varint, zigzag};

/// The bytes that are read or written in one step. A union tries its branches one after the other.
const BYTES_PER_STEP: usize = 64;

pub(in crate::format) fn encode(
    model: &Model,
    datum: &Datum<'_>,
    is_avro_json: bool,
    bytes: &mut Vec<u8>,
) -> CheckedDatum {
    let mut encoder = Encoder { bytes, budget: Budget::new(STEPS), is_default: false, is_avro_json };
    if let Type::Primitive(Primitive::Bytes, logical) = model.types[model.root] {
        // Confluent's serializers write a record of this type without a length.
        let plain = encoder.binary(datum, logical, None)?;
        bytes.extend(plain);
        return Ok(());
    }
    encoder.value(model.at(model.root), datum, 0)
}

struct Encoder<'a> {
    bytes: &'a mut Vec<u8>,
    budget: Budget,
    /// Whether the value is a field's default. Its bytes are letters then, and it knows no logical types.
    is_default: bool,
    /// Whether all bytes are letters.
    is_avro_json: bool,
}

impl Encoder<'_> {
    fn long(&mut self, number: i64) {
        put_varint(self.bytes, zigzag(number));
    }

    fn sized(&mut self, bytes: &[u8]) {
        self.long(bytes.len() as i64);
        self.bytes.extend(bytes);
    }

    fn value(&mut self, typed: Typed<'_>, datum: &Datum<'_>, depth: usize) -> CheckedDatum {
        RECORD_DEPTH.check(depth)?;
        ENCODED_BYTES.check(self.bytes.len())?;
        self.budget.spend(1 + datum.digits().map_or(0, str::len) / BYTES_PER_STEP)?;
        match (typed.get(), datum) {
            (Type::Primitive(primitive, logical), _) => self.primitive(*primitive, *logical, datum)?,
            (Type::Fixed(_, size, logical), _) => {
                let bytes = self.binary(datum, *logical, Some(*size))?;
                if bytes.len() != *size {
                    return Err(SchemaError::field(format!("expected {size} bytes, found {}", bytes.len())));
                }
                self.bytes.extend(bytes);
            }
            (Type::Enum(_, symbols), _) => {
                self.budget.spend(symbols.in_order.len() / BYTES_PER_STEP)?;
                let index = symbols.in_order.iter().position(|symbol| Some(symbol.as_str()) == datum.text());
                let all = || symbols.in_order.iter().take(12).map(String::as_str).collect::<Vec<_>>().join(", ");
                self.long(index.ok_or_else(|| datum.is_no(format!("one of {}", all())))? as i64);
            }
            (Type::Union(branches), _) => self.union(typed, branches, datum, depth)?,
            (Type::Record(_, fields), Datum::Object(members)) => self.record(typed, fields, members, depth)?,
            (Type::Array(item), Datum::List(items)) => {
                self.long(items.len() as i64);
                for (at, one) in items.iter().enumerate() {
                    self.value(typed.part(*item), one, depth + 1).map_err(|error| error.in_item(at))?;
                }
                self.bytes.extend((!items.is_empty()).then_some(0));
            }
            (Type::Map(item), Datum::Object(members)) => {
                self.long(members.len() as i64);
                for (name, one) in members {
                    self.sized(name.as_bytes());
                    self.value(typed.part(*item), one, depth + 1).map_err(|error| error.in_member(name))?;
                }
                self.bytes.extend((!members.is_empty()).then_some(0));
            }
            (other, _) => return Err(datum.is_no(other.describe())),
        }
        Ok(())
    }

    fn record(
        &mut self,
        own: Typed<'_>,
        fields: &[Field],
        members: &BTreeMap<String, Datum<'_>>,
        depth: usize,
    ) -> CheckedDatum {
        self.budget.spend(fields.len())?;
        if !self.is_default && fields.iter().filter(|field| members.contains_key(&field.name)).count() < members.len() {
            let unknown = members.keys().find(|name| fields.iter().all(|field| field.name != **name));
            let error = SchemaError::field(format!("the {} has no such field", own.get().describe()));
            return Err(error.in_member(unknown.map_or("", String::as_str)));
        }
        for field in fields {
            let typed = own.part(field.type_id);
            let was_default = self.is_default;
            let written = match (members.get(&field.name), &field.default) {
                (Some(datum), _) => self.value(typed, datum, depth + 1),
                (None, Some(default)) => {
                    self.is_default = true;
                    Datum::parse(default.as_bytes()).and_then(|datum| self.value(typed, &datum, depth + 1))
                }
                (None, None) => Err(SchemaError::field("it is missing, and has no default")),
            };
            self.is_default = was_default;
            written.map_err(|error| error.in_member(&field.name))?;
        }
        Ok(())
    }

    /// Returns the bytes of `datum` in one branch, or the reason why it does not fit there.
    fn attempt(
        &mut self,
        index: usize,
        branch: Typed<'_>,
        datum: &Datum<'_>,
        depth: usize,
    ) -> CheckedDatum<CheckedDatum<Vec<u8>>> {
        let start = self.bytes.len();
        self.long(index as i64);
        let outcome = self.value(branch, datum, depth);
        let bytes = self.bytes.split_off(start);
        match outcome {
            Err(limit) if limit.reach().is_none() => Err(limit),
            outcome => Ok(outcome.map(|()| bytes)),
        }
    }

    /// Takes `{"BRANCH": value}`, or the value alone if that does not leave the choice among several objects.
    fn union(&mut self, own: Typed<'_>, branches: &[TypeId], datum: &Datum<'_>, depth: usize) -> CheckedDatum {
        self.budget.spend(branches.len())?;
        let all = || branches.iter().map(|id| own.part(*id)).enumerate();
        let mut fitting = Vec::new();
        let mut faults = Vec::new();
        let mut named = None;
        if let (Datum::Object(members), false) = (datum, self.is_default)
            && let (Some((name, inner)), 1) = (members.first_key_value(), members.len())
            && let Some((index, branch)) = (all().find(|(_, one)| one.get().branch_name() == name))
                .or_else(|| only(all().filter(|(_, one)| split(one.get().branch_name()).1 == name)))
        {
            named = Some(self.attempt(index, branch, inner, depth + 1)?.map_err(|error| error.in_member(name)));
        }
        let is_settled = named.is_some() && own.is_ambiguous(branches);
        for (index, branch) in all().filter(|_| !is_settled) {
            match self.attempt(index, branch, datum, depth)? {
                Ok(bytes) => fitting.push((branch.get(), bytes)),
                Err(fault) => faults.extend((branch.get().json_kind() != "null").then_some(fault)),
            }
        }
        if let (Datum::Object(_), [(first, _), (second, _), ..], false) = (datum, &fitting[..], self.is_default) {
            let first = first.branch_name();
            let second = second.branch_name();
            return Err(SchemaError::field(format!("it fits {first} and {second}: write {{\"{first}\": ...}}")));
        }
        let best = fitting.into_iter().min_by_key(|(kind, _)| if self.is_default { 0 } else { distance(kind, datum) });
        let bytes = match (best, named) {
            (Some((_, bytes)), _) => bytes,
            (None, Some(outcome)) => outcome?,
            (None, None) => {
                let is_only = faults.len() == 1;
                let likely =
                    faults.into_iter().max_by_key(SchemaError::reach).filter(|it| is_only || it.reach() > Some(0));
                let names = || all().take(12).map(|(_, one)| one.get().branch_name()).collect::<Vec<_>>().join(" or ");
                return Err(likely.unwrap_or_else(|| datum.is_no(names())));
            }
        };
        self.bytes.extend(bytes);
        Ok(())
    }

    fn primitive(&mut self, primitive: Primitive, logical: Option<Logical>, datum: &Datum<'_>) -> CheckedDatum {
        let wrong = || datum.is_no(Type::Primitive(primitive, None).describe());
        let is_float = self.is_default || datum.text().is_none_or(|text| text.ends_with(['N', 'y']));
        match (primitive, datum) {
            (Primitive::Null, Datum::Null) => {}
            (Primitive::Boolean, Datum::Boolean(value)) => self.bytes.push(u8::from(*value)),
            (Primitive::Int | Primitive::Long, _) => {
                let number = match (datum, logical) {
                    (Datum::Text(text), Some(logical)) => Some(time(text, logical).map_err(|form| datum.is_no(form))?),
                    (Datum::Text(_), None) => None,
                    _ => datum.integer(),
                };
                let fits = |number: &i64| primitive == Primitive::Long || i32::try_from(*number).is_ok();
                self.long(number.and_then(|number| i64::try_from(number).ok()).filter(fits).ok_or_else(wrong)?);
            }
            (Primitive::Float, _) if is_float => {
                self.bytes.extend(datum.float::<f32>().ok_or_else(wrong)?.to_le_bytes())
            }
            (Primitive::Double, _) if is_float => {
                self.bytes.extend(datum.float::<f64>().ok_or_else(wrong)?.to_le_bytes())
            }
            (Primitive::String, Datum::Text(text)) => {
                // Readers parse the string of a UUID.
                if logical.is_some() && !self.is_default {
                    self.binary(datum, logical, None)?;
                }
                self.sized(text.as_bytes());
            }
            (Primitive::Bytes, _) => {
                let bytes = self.binary(datum, logical, None)?;
                self.sized(&bytes);
            }
            _ => return Err(wrong()),
        }
        Ok(())
    }

    /// Returns the contents of `bytes`, or of a `fixed` of `size` bytes.
    fn binary(&mut self, datum: &Datum<'_>, logical: Option<Logical>, size: Option<usize>) -> CheckedDatum<Vec<u8>> {
        let is_string = matches!((logical, size), (Some(Logical::Uuid), None));
        match logical {
            _ if self.is_default || (self.is_avro_json && !is_string && datum.text().is_some()) => {
                let letters = datum.text().and_then(|text| text.chars().map(|one| u8::try_from(one).ok()).collect());
                letters.ok_or_else(|| datum.is_no("bytes, as characters up to U+00FF"))
            }
            Some(Logical::Decimal { scale, precision }) => {
                let decimal = datum.decimal(Some(scale), precision)?;
                self.budget.spend(decimal.precision.pow(2) / (4 * BYTES_PER_STEP))?;
                let padding = size.unwrap_or(0).saturating_sub(decimal.unscaled.len());
                ENCODED_BYTES.check(padding)?;
                let sign = if decimal.unscaled.first() >= Some(&0x80) { 0xff } else { 0 };
                Ok([vec![sign; padding], decimal.unscaled].concat())
            }
            Some(Logical::BigDecimal) => {
                let decimal = datum.decimal(None, i64::MAX)?;
                let mut bytes = Vec::new();
                put_varint(&mut bytes, zigzag(decimal.unscaled.len() as i64));
                bytes.extend(decimal.unscaled);
                put_varint(&mut bytes, zigzag(decimal.scale));
                Ok(bytes)
            }
            Some(Logical::Uuid) => {
                let hex = datum.text().map(|text| text.replace('-', "")).filter(|hex| hex.len() == 32);
                let number = hex.and_then(|hex| u128::from_str_radix(&hex, 16).ok());
                number.map(|number| number.to_be_bytes().into()).ok_or_else(|| datum.is_no("a UUID"))
            }
            Some(Logical::Duration) => duration(datum).ok_or_else(|| datum.is_no("months, days and milliseconds")),
            _ => datum.bytes().map_err(|_| datum.is_no("bytes in base64 (or choose --avro-json, over HTTP avro_json)")),
        }
    }
}

/// Ranks the branches that take a value. The first is one that is decoded to this very value.
fn distance(branch: &Type, datum: &Datum<'_>) -> u8 {
    match branch {
        Type::Primitive(Primitive::Float, _) => 4,
        Type::Primitive(Primitive::Double, _) if datum.exceeds_double() => 3,
        _ if branch.json_kind() != datum.kind() => 2,
        // Any word can pass for base64.
        Type::Fixed(_, _, None) | Type::Primitive(Primitive::Bytes, None) => 1,
        _ => 0,
    }
}

fn only<T>(mut all: impl Iterator<Item = T>) -> Option<T> {
    all.next().filter(|_| all.next().is_none())
}

fn duration(datum: &Datum<'_>) -> Option<Vec<u8>> {
    let Datum::Object(members) = datum else { return None };
    let parts = ["months", "days", "milliseconds"].map(|name| members.get(name)?.integer().map(u32::to_le_bytes));
    parts.into_iter().collect::<Option<Vec<_>>>().filter(|_| members.len() == 3).map(|parts| parts.concat())
}

/// Returns the count of a time's units, or else the form that the text must have.
fn time(text: &str, logical: Logical) -> Result<i128, String> {
    let (nanos, per_second, form) = match logical {
        Logical::Time(unit) => (logical::read_time(text), unit, "a time such as 14:30:00"),
        Logical::Timestamp(unit) => (logical::read_date_time(text, true), unit, "a time such as 2026-01-31T14:30:00Z"),
        Logical::LocalTimestamp(unit) => {
            (logical::read_date_time(text, false), unit, "a time without a zone, such as 2026-01-31T14:30:00")
        }
        _ => return logical::read_date(text).ok_or_else(|| "a date such as 2026-01-31".to_owned()),
    };
    let nanos = nanos.ok_or(form)?;
    let step = NANOS_PER_SECOND / i128::from(per_second);
    if nanos % step == 0 {
        Ok(nanos / step)
    } else {
        Err(format!("at most {} digits after the point", per_second.ilog10()))
    }
}
