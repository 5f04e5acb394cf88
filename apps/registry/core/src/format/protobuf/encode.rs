//! Encodes JSON as a Protobuf message. Fields have their names from the schema, or those of Protobuf's JSON mapping.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost::encoding::WireType;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

use super::link::built_in;
use super::model::{Field, File, Import, Named, camel_case};
use crate::format::datum::{CheckedDatum, Datum};
use crate::format::error::SchemaError;
use crate::format::limits::{Budget, STEPS};
use crate::format::logical::{self, NANOS_PER_SECOND};
use crate::format::output::{put_varint, zigzag};

const VALUE: &str = "google.protobuf.Value";
const NULL: &str = "google.protobuf.NullValue";
const ANY: &str = "google.protobuf.Any";
/// The member that names the message in an `Any`.
const TYPE_URL: &str = "@type";
/// The files of `google/protobuf/` whose messages an `Any` can hold without an import.
const COMMON_FILES: [&str; 7] = ["any", "duration", "empty", "field_mask", "struct", "timestamp", "wrappers"];
const NAMES_PER_STEP: usize = 16;

/// Finds the message `name`, or else the first one, and appends the indexes by which a record names it.
pub(in crate::format) fn choose(file: &File, name: Option<&str>, indexes: &mut Vec<u8>) -> CheckedDatum<usize> {
    let is_named = |one: &Named<'_>, name: &str| one.name() == name.trim_start_matches('.') || one.local_name() == name;
    let Some(chosen) = file.messages().find(|one| name.is_none_or(|name| is_named(one, name))) else {
        let some: Vec<&str> = file.messages().take(12).map(Named::local_name).collect();
        return Err(SchemaError::invalid(format!("the schema has no such message; it has [{}]", some.join(", "))));
    };
    let mut path = Vec::new();
    let mut level = &file.roots;
    // A message comes before those that it contains, and after those of its earlier siblings.
    while let Some(at) = level.iter().rposition(|index| *index <= chosen.index) {
        path.push(at as i64);
        level = &file.types[level[at]].nested;
    }
    let path = if path == [0] { &[][..] } else { &path };
    [path.len() as i64].iter().chain(path).for_each(|number| put_varint(indexes, zigzag(*number)));
    Ok(chosen.index)
}

pub(in crate::format) fn encode(file: &File, message: usize, datum: &Datum<'_>, bytes: &mut Vec<u8>) -> CheckedDatum {
    Encoder { budget: Budget::new(STEPS), file, imports: None }.message(file.at(message), datum, bytes)
}

/// Its recursion follows the JSON, whose depth is limited.
struct Encoder<'a> {
    budget: Budget,
    file: &'a File,
    /// All imports of `file`, once an `Any` has needed them.
    imports: Option<Vec<&'a Import>>,
}

fn tag(bytes: &mut Vec<u8>, number: u32, wire_type: WireType) {
    put_varint(bytes, u64::from(number) << 3 | wire_type as u64);
}

fn delimited(bytes: &mut Vec<u8>, number: u32, inside: &[u8]) {
    tag(bytes, number, WireType::LengthDelimited);
    put_varint(bytes, inside.len() as u64);
    bytes.extend(inside);
}

fn varints(bytes: &mut Vec<u8>, fields: [(u32, i64); 2]) {
    for (number, value) in fields.into_iter().filter(|(_, value)| *value != 0) {
        tag(bytes, number, WireType::Varint);
        put_varint(bytes, value.cast_unsigned());
    }
}

/// Writes a time, a duration, a field mask or a decimal that is not given as an object. Returns whether it is one.
fn readable(message: &str, datum: &Datum<'_>, bytes: &mut Vec<u8>) -> CheckedDatum<bool> {
    let (seconds, nanos) = match message {
        _ if matches!(datum, Datum::Object(_)) => return Ok(false),
        "google.protobuf.Timestamp" => {
            let total = datum.text().and_then(|text| logical::read_date_time(text, true));
            let total = total.ok_or_else(|| datum.is_no("a time such as 2026-01-31T14:30:00Z"))?;
            (total.div_euclid(NANOS_PER_SECOND), total.rem_euclid(NANOS_PER_SECOND))
        }
        "google.protobuf.Duration" => {
            let total =
                datum.text().and_then(|text| Datum::Number(&format!("{}e9", text.strip_suffix('s')?)).integer());
            let total: i128 = total.ok_or_else(|| datum.is_no("a duration such as 1.5s"))?;
            (total / NANOS_PER_SECOND, total % NANOS_PER_SECOND)
        }
        "google.protobuf.FieldMask" => {
            let paths = datum.text().ok_or_else(|| datum.is_no("paths such as user.displayName,photo"))?;
            for path in paths.split(',').map(str::trim).filter(|path| !path.is_empty()) {
                let snake =
                    |letter: u8| [letter.is_ascii_uppercase().then_some(b'_'), Some(letter.to_ascii_lowercase())];
                delimited(bytes, 1, &path.bytes().flat_map(snake).flatten().collect::<Vec<_>>());
            }
            return Ok(true);
        }
        "confluent.type.Decimal" => {
            let decimal = datum.decimal(None, i64::MAX)?;
            let scale = i32::try_from(decimal.scale).map_err(|_| datum.is_no("a smaller exponent"))?;
            delimited(bytes, 1, &decimal.unscaled);
            varints(bytes, [(2, decimal.precision as i64), (3, scale.into())]);
            return Ok(true);
        }
        _ => return Ok(false),
    };
    varints(bytes, [(1, seconds.try_into().map_err(|_| datum.is_no("seconds that fit 64 bits"))?), (2, nanos as i64)]);
    Ok(true)
}

impl Encoder<'_> {
    fn message(&mut self, message: Named<'_>, datum: &Datum<'_>, bytes: &mut Vec<u8>) -> CheckedDatum {
        let choice = match datum {
            Datum::Null => 1,
            Datum::Number(_) => 2,
            Datum::Text(_) => 3,
            Datum::Boolean(_) => 4,
            Datum::Object(_) => 5,
            Datum::List(_) => 6,
        };
        match (message.wrapped().or_else(|| message.field(choice).filter(|_| message.name() == VALUE)), datum) {
            (Some(field), _) => self.field(message, field, datum, bytes),
            _ if readable(message.name(), datum, bytes)? => Ok(()),
            (None, Datum::Object(members)) => match members.get(TYPE_URL).filter(|_| message.name() == ANY) {
                Some(url) => self.any(url, members, bytes),
                None => self.members(message, members, false, bytes),
            },
            _ => Err(datum.is_no(format!("the message {}", message.name()))),
        }
    }

    /// Writes an `Any` that is given as the members of its message, beside that message's URL.
    fn any(&mut self, given: &Datum<'_>, members: &BTreeMap<String, Datum<'_>>, bytes: &mut Vec<u8>) -> CheckedDatum {
        let unknown = || given.is_no("the URL of a message of the schema or its imports").in_member(TYPE_URL);
        let url = given.text().ok_or_else(unknown)?;
        let (_, name) = url.rsplit_once('/').ok_or_else(unknown)?;
        let own = self.file;
        let well_known = name.strip_prefix("google.protobuf.");
        let stems = COMMON_FILES.iter().filter(|_| well_known.is_some());
        let common: Vec<_> = stems.filter_map(|stem| built_in(&format!("google/protobuf/{stem}.proto"))).collect();
        let imports = self.imports.get_or_insert_with(|| own.all_imports());
        let mut files = vec![own];
        files.extend(imports.iter().copied().map(|import| &*import.file));
        files.extend(common.iter().map(|file| &**file));
        self.budget.spend(files.len())?;
        let found = files.into_iter().find_map(|file| Some(file.at(*file.names.get(name)?)));
        let message = found.filter(|found| found.get().values.is_none()).ok_or_else(unknown)?;
        let mut inside = Vec::new();
        let has_own_form = matches!(well_known, Some("Any" | "Duration" | "FieldMask" | "Timestamp" | "Value"));
        if has_own_form || message.wrapped().is_some() {
            let value = members.get("value").filter(|_| members.len() == 2);
            let value = value.ok_or_else(|| SchemaError::field(format!("{name} needs just @type and value")))?;
            self.message(message, value, &mut inside).map_err(|error| error.in_member("value"))?;
        } else {
            self.members(message, members, true, &mut inside)?;
        }
        delimited(bytes, 1, url.as_bytes());
        if !inside.is_empty() {
            delimited(bytes, 2, &inside);
        }
        Ok(())
    }

    fn members(
        &mut self,
        message: Named<'_>,
        members: &BTreeMap<String, Datum<'_>>,
        is_in_any: bool,
        bytes: &mut Vec<u8>,
    ) -> CheckedDatum {
        let fields = &message.get().fields;
        let mut known = BTreeSet::new();
        let mut chosen = BTreeMap::new();
        self.budget.spend(1 + fields.len() / 4)?;
        known.extend(members.get_key_value(TYPE_URL).filter(|_| is_in_any).map(|(name, _)| name));
        let plain = fields.iter().filter(|field| members.contains_key(&field.name)).count();
        for field in fields {
            let mapped = (plain < members.len())
                .then(|| field.json_name.clone().unwrap_or_else(|| camel_case(&field.name, false)));
            let given = members.get_key_value(&field.name).or_else(|| members.get_key_value(&mapped?));
            known.extend(given.map(|(name, _)| name));
            let takes_null =
                !field.is_repeated() && message.target(field).is_some_and(|it| [VALUE, NULL].contains(&it.name()));
            let written = match given.filter(|(_, datum)| takes_null || !matches!(datum, Datum::Null)) {
                None if field.label == Label::Required => Err(SchemaError::field("it is missing, and required")),
                None => Ok(()),
                Some((name, datum)) => match field.oneof.and_then(|oneof| chosen.insert(oneof, name)) {
                    Some(other) => Err(SchemaError::field(format!("it is in one oneof with {other}"))),
                    None => self.field(message, field, datum, bytes),
                },
            };
            written.map_err(|error| error.in_member(given.map_or(&field.name, |(name, _)| name)))?;
        }
        match members.keys().find(|name| !known.contains(name)) {
            Some(name) => {
                Err(SchemaError::field(format!("the message {} has no such field", message.name())).in_member(name))
            }
            None => Ok(()),
        }
    }

    fn field(&mut self, owner: Named<'_>, field: &Field, datum: &Datum<'_>, bytes: &mut Vec<u8>) -> CheckedDatum {
        match (owner.entry(field), datum) {
            (Some(entry), Datum::Object(members)) => members.iter().try_for_each(|(name, value)| {
                delimited(bytes, field.number, &self.entry(entry, name, value).map_err(|error| error.in_member(name))?);
                Ok(())
            }),
            (Some(_), _) => Err(datum.is_no("an object")),
            (None, _) if !field.is_repeated() => self.single(owner, field, datum, bytes),
            (None, Datum::List(items)) => {
                let is_packed = field.is_packed && field.wire_type() != WireType::LengthDelimited;
                let mut packed = Vec::new();
                for (at, item) in items.iter().enumerate() {
                    let written = if is_packed {
                        self.scalar(owner, field, item, &mut packed)
                    } else {
                        self.single(owner, field, item, bytes)
                    };
                    written.map_err(|error| error.in_item(at))?;
                }
                if !packed.is_empty() {
                    delimited(bytes, field.number, &packed);
                }
                Ok(())
            }
            (None, _) => Err(datum.is_no("an array")),
        }
    }

    fn entry(&mut self, entry: Named<'_>, name: &str, value: &Datum<'_>) -> CheckedDatum<Vec<u8>> {
        let mut bytes = Vec::new();
        let key = match (entry.field(1).map(|field| field.kind), name.parse()) {
            (Some(Type::Bool), Ok(truth)) => Datum::Boolean(truth),
            // Two spellings of one number would be one entry.
            (Some(kind), _)
                if kind != Type::String && !name.parse::<i128>().is_ok_and(|number| number.to_string() == name) =>
            {
                return Err(SchemaError::field("it is no key of this map"));
            }
            _ => Datum::Text(name.to_owned()),
        };
        for (field, datum) in entry.get().fields.iter().zip([&key, value]) {
            self.single(entry, field, datum, &mut bytes)?;
        }
        Ok(bytes)
    }

    fn single(&mut self, owner: Named<'_>, field: &Field, datum: &Datum<'_>, bytes: &mut Vec<u8>) -> CheckedDatum {
        let mut inside = Vec::new();
        match owner.target(field).filter(|_| field.is_message()) {
            Some(message) => self.message(message, datum, &mut inside)?,
            None => self.scalar(owner, field, datum, &mut inside)?,
        }
        let is_delimited = field.wire_type() == WireType::LengthDelimited;
        let is_default = if is_delimited { inside.is_empty() } else { inside.iter().all(|byte| *byte == 0) };
        if is_default && !field.has_presence && !field.is_repeated() && !owner.get().is_map_entry {
            return Ok(());
        }
        if field.kind == Type::Group {
            tag(bytes, field.number, WireType::StartGroup);
            bytes.extend(inside);
            tag(bytes, field.number, WireType::EndGroup);
        } else if is_delimited {
            delimited(bytes, field.number, &inside);
        } else {
            tag(bytes, field.number, field.wire_type());
            bytes.extend(inside);
        }
        Ok(())
    }

    /// Writes a value without its tag and its length.
    fn scalar(&mut self, owner: Named<'_>, field: &Field, datum: &Datum<'_>, bytes: &mut Vec<u8>) -> CheckedDatum {
        let wrong = || datum.is_no(field.keyword());
        let bits = match (field.kind, datum, owner.target(field)) {
            (Type::String | Type::Bytes, Datum::Text(text), _) => {
                bytes.extend(if field.kind == Type::String { text.as_bytes().to_vec() } else { datum.bytes()? });
                return Ok(());
            }
            (Type::Bool, Datum::Boolean(truth), _) => Some(u64::from(*truth)),
            (Type::Enum, Datum::Null, Some(null)) if null.name() == NULL => Some(0),
            (Type::Enum, Datum::Text(text), Some(enumeration)) => {
                let all = enumeration.get().values.as_deref().unwrap_or_default();
                self.budget.spend(all.len() / NAMES_PER_STEP)?;
                let names = || all.iter().take(12).map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
                let known = all
                    .iter()
                    .find(|(name, _)| name == text)
                    .ok_or_else(|| datum.is_no(format!("one of {}", names())))?;
                Some(i64::from(known.1).cast_unsigned())
            }
            (Type::Enum | Type::Int32 | Type::Sfixed32, ..) => {
                datum.integer::<i32>().map(|it| i64::from(it).cast_unsigned())
            }
            (Type::Int64 | Type::Sfixed64, ..) => datum.integer().map(i64::cast_unsigned),
            (Type::Uint32 | Type::Fixed32, ..) => datum.integer::<u32>().map(u64::from),
            (Type::Uint64 | Type::Fixed64, ..) => datum.integer(),
            (Type::Sint32, ..) => datum.integer::<i32>().map(|number| zigzag(number.into())),
            (Type::Sint64, ..) => datum.integer().map(zigzag),
            (Type::Float, ..) => datum.float::<f32>().map(|number| number.to_bits().into()),
            (Type::Double, ..) => datum.float().map(f64::to_bits),
            _ => None,
        };
        match (field.wire_type(), bits.ok_or_else(wrong)?) {
            (WireType::ThirtyTwoBit, bits) => bytes.extend((bits as u32).to_le_bytes()),
            (WireType::SixtyFourBit, bits) => bytes.extend(bits.to_le_bytes()),
            (_, bits) => put_varint(bytes, bits),
        }
        Ok(())
    }
}
