//! Decodes Avro's binary encoding to JSON.
//!
//! No length or count allocates memory. Each value writes at least one byte, so the limit of the output also ends
//! a huge array of items that take no input.

use super::model::{Logical, Model, Primitive, Type, Typed};
use crate::format::error::SchemaError;
use crate::format::input::Input;
use crate::format::limits::RECORD_DEPTH;
use crate::format::logical::{self, NANOS_PER_DAY, NANOS_PER_SECOND};
use crate::format::output::{Output, Written, utf8};

pub(in crate::format) fn decode(model: &Model, payload: &[u8]) -> Result<String, SchemaError> {
    let mut decoder = Decoder { input: Input(payload), output: Output::for_record(payload) };
    if let Type::Primitive(Primitive::Bytes, logical) = model.types[model.root] {
        // Confluent's serializers write a record of this type without a length.
        decoder.bytes(payload, logical)?;
        return Ok(decoder.output.finish());
    }
    decoder.value(model.at(model.root), 0)?;
    match decoder.input.0.len() {
        0 => Ok(decoder.output.finish()),
        left => Err(SchemaError::record(format!("{left} bytes follow the value"))),
    }
}

struct Decoder<'a> {
    input: Input<'a>,
    output: Output,
}

impl Decoder<'_> {
    fn value(&mut self, typed: Typed<'_>, depth: usize) -> Written {
        RECORD_DEPTH.check(depth)?;
        match typed.get() {
            Type::Primitive(primitive, logical) => self.primitive(*primitive, *logical),
            Type::Fixed(_, size, logical) => {
                let bytes = self.input.take(*size)?;
                self.bytes(bytes, *logical)
            }
            Type::Enum(_, symbols) => {
                let symbol = pick(&symbols.in_order, self.input.zigzag()?, "an enum has no symbol")?;
                self.output.string(symbol)
            }
            Type::Union(branches) => {
                let branch = typed.part(*pick(branches, self.input.zigzag()?, "a union has no branch")?);
                let start = self.output.position();
                let own = branch.get().json_kind();
                self.value(branch, depth)?;
                // NaN and a time outside of a day have the form of another type.
                let shown = self.output.kind_at(start);
                let is_disguised = shown != own && branches.iter().any(|id| typed.part(*id).get().json_kind() == shown);
                let is_named = own != "null" && (is_disguised || typed.is_ambiguous(branches));
                if is_named { self.output.wrap(start, branch.get().branch_name()) } else { Ok(()) }
            }
            Type::Record(_, fields) => {
                self.output.raw("{")?;
                for field in fields {
                    self.output.key(&field.name)?;
                    self.value(typed.part(field.type_id), depth + 1).map_err(|error| error.in_member(&field.name))?;
                }
                self.output.raw("}")
            }
            Type::Array(item) => self.blocks(typed.part(*item), false, depth),
            Type::Map(item) => self.blocks(typed.part(*item), true, depth),
            Type::Referenced(model, id) => self.value(model.at(*id), depth),
        }
    }

    fn blocks(&mut self, item: Typed<'_>, has_keys: bool, depth: usize) -> Written {
        self.output.raw(if has_keys { "{" } else { "[" })?;
        loop {
            let count = self.input.zigzag()?;
            if count == 0 {
                return self.output.raw(if has_keys { "}" } else { "]" });
            }
            if count < 0 {
                // The size of the block follows, for readers that skip it.
                self.input.zigzag()?;
            }
            for _ in 0..count.unsigned_abs() {
                if has_keys {
                    self.output.key(utf8(sized(&mut self.input)?)?)?;
                } else {
                    self.output.item()?;
                }
                self.value(item, depth + 1)?;
            }
        }
    }

    fn primitive(&mut self, primitive: Primitive, logical: Option<Logical>) -> Written {
        match primitive {
            Primitive::Null => self.output.raw("null"),
            Primitive::Boolean => match self.input.array()? {
                [byte @ (0 | 1)] => self.output.plain(byte == 1),
                [byte] => Err(SchemaError::record(format!("a boolean is {byte}"))),
            },
            Primitive::Int | Primitive::Long => {
                let number = self.input.zigzag()?;
                if primitive == Primitive::Int && i32::try_from(number).is_err() {
                    return Err(SchemaError::record(format!("an int is {number}")));
                }
                match logical.and_then(|logical| time(number, logical)) {
                    Some(text) => self.output.string(&text),
                    None => self.output.plain(number),
                }
            }
            Primitive::Float => self.output.float(f32::from_le_bytes(self.input.array()?)),
            Primitive::Double => self.output.float(f64::from_le_bytes(self.input.array()?)),
            Primitive::String => self.output.string(utf8(sized(&mut self.input)?)?),
            Primitive::Bytes => {
                let bytes = sized(&mut self.input)?;
                self.bytes(bytes, logical)
            }
        }
    }

    fn bytes(&mut self, bytes: &[u8], logical: Option<Logical>) -> Written {
        if let (Some(Logical::Duration), ([months, days, millis], [])) = (logical, bytes.as_chunks::<4>()) {
            let [months, days, millis] = [*months, *days, *millis].map(u32::from_le_bytes);
            return self.output.raw(&format!(r#"{{"months":{months},"days":{days},"milliseconds":{millis}}}"#));
        }
        let readable = match logical {
            Some(Logical::Decimal { scale, .. }) => Some(logical::decimal(bytes, scale)?),
            Some(Logical::BigDecimal) => Some(big_decimal(Input(bytes))?),
            Some(Logical::Uuid) => uuid(bytes),
            _ => None,
        };
        match readable {
            Some(text) => self.output.string(&text),
            None => self.output.bytes(bytes),
        }
    }
}

fn sized<'a>(input: &mut Input<'a>) -> Result<&'a [u8], SchemaError> {
    let length = input.zigzag()?;
    input.take(usize::try_from(length).map_err(|_| SchemaError::record(format!("a length is {length}")))?)
}

fn pick<'a, T>(choices: &'a [T], index: i64, lacks: &str) -> Result<&'a T, SchemaError> {
    let choice = usize::try_from(index).ok().and_then(|index| choices.get(index));
    choice.ok_or_else(|| SchemaError::record(format!("{lacks} {index}")))
}

/// Returns `None` for a time of day that is none.
fn time(count: i64, logical: Logical) -> Option<String> {
    let nanos = |per_second: i64| i128::from(count) * (NANOS_PER_SECOND / i128::from(per_second));
    match logical {
        Logical::Date => Some(logical::date(count.into())),
        Logical::Time(unit) => (0..NANOS_PER_DAY).contains(&nanos(unit)).then(|| logical::time_of_day(nanos(unit))),
        Logical::Timestamp(unit) => Some(logical::date_time(nanos(unit)) + "Z"),
        Logical::LocalTimestamp(unit) => Some(logical::date_time(nanos(unit))),
        _ => None,
    }
}

fn big_decimal(mut input: Input<'_>) -> Result<String, SchemaError> {
    logical::decimal(sized(&mut input)?, input.zigzag()?)
}

fn uuid(bytes: &[u8]) -> Option<String> {
    let hex = format!("{:032x}", u128::from_be_bytes(bytes.try_into().ok()?));
    Some([&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-"))
}
