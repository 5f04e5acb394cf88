//! Checks that the default of each field has the field's type.

use serde_json::Value;

use super::model::{Model, Primitive, Type, TypeId, Typed};
use crate::format::error::SchemaError;
use crate::format::json_text;
use crate::format::limits::{Budget, STEPS};

pub(super) fn check(model: &Model) -> Result<(), SchemaError> {
    let mut budget = Budget::new(STEPS);
    for record in &model.types {
        let Type::Record(name, fields) = record else { continue };
        for field in fields {
            if let Some(default) = &field.default
                && !fits(model.at(field.type_id), &json_text::parse(default)?, &mut budget)?
            {
                let record = &name.full;
                let expected = model.types[field.type_id].describe();
                let cause = format!("the default of {record}.{} is {default}, which is no {expected}", field.name);
                return Err(SchemaError::invalid(cause));
            }
        }
    }
    Ok(())
}

/// The recursion follows the value, whose depth is limited. Unions can multiply the work, so it has a budget.
fn fits(typed: Typed<'_>, value: &Value, budget: &mut Budget) -> Result<bool, SchemaError> {
    budget.spend(1)?;
    let mut parts: Vec<(TypeId, &Value)> = Vec::new();
    match (typed.get(), value) {
        (Type::Primitive(primitive, _), _) => return Ok(fits_primitive(*primitive, value)),
        (Type::Fixed(..), Value::String(_)) => {}
        (Type::Enum(_, symbols), Value::String(symbol)) => return Ok(symbols.set.contains(symbol)),
        (Type::Union(branches), _) => {
            for &branch in branches {
                if fits(typed.part(branch), value, budget)? {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        (Type::Array(item), Value::Array(items)) => parts.extend(items.iter().map(|value| (*item, value))),
        (Type::Map(item), Value::Object(entries)) => parts.extend(entries.values().map(|value| (*item, value))),
        (Type::Record(_, fields), Value::Object(members)) => {
            budget.spend(fields.len())?;
            for field in fields {
                match members.get(&field.name) {
                    Some(value) => parts.push((field.type_id, value)),
                    None if field.default.is_some() => {}
                    None => return Ok(false),
                }
            }
        }
        _ => return Ok(false),
    }
    budget.spend(parts.len())?;
    for (id, value) in parts {
        if !fits(typed.part(id), value, budget)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn fits_primitive(primitive: Primitive, value: &Value) -> bool {
    match primitive {
        Primitive::Null => value.is_null(),
        Primitive::Boolean => value.is_boolean(),
        Primitive::Int => value.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
        Primitive::Long => value.is_i64(),
        // JSON has no number for "NaN" and "Infinity".
        Primitive::Float | Primitive::Double => {
            value.is_number() || value.as_str().is_some_and(|text| text.len() < 32 && text.parse::<f64>().is_ok())
        }
        Primitive::Bytes | Primitive::String => value.is_string(),
    }
}
