//! Protobuf's binary encoding, read without a schema.

use crate::format::error::SchemaError;
use crate::format::input::Input;
use crate::format::limits::{Budget, Limit};

const DESCRIPTOR_DEPTH: Limit = Limit(64, "levels of nesting in a descriptor");

/// The value of a field.
#[derive(Clone, Copy)]
pub(super) enum WireValue<'a> {
    Varint(u64),
    Fixed64([u8; 8]),
    Fixed32([u8; 4]),
    /// A value with a length, or the inside of a group.
    Bytes(&'a [u8]),
}

enum Token<'a> {
    Value(WireValue<'a>),
    StartGroup,
    EndGroup,
}

fn token<'a>(input: &mut Input<'a>) -> Result<(u32, Token<'a>), SchemaError> {
    let tag = input.varint()?;
    let number = u32::try_from(tag >> 3).ok().filter(|&number| number > 0);
    let number = number.ok_or_else(|| SchemaError::record(format!("a field has the number {}", tag >> 3)))?;
    let token = match tag & 7 {
        0 => Token::Value(WireValue::Varint(input.varint()?)),
        1 => Token::Value(WireValue::Fixed64(input.array()?)),
        2 => {
            let length = usize::try_from(input.varint()?).unwrap_or(usize::MAX);
            Token::Value(WireValue::Bytes(input.take(length)?))
        }
        3 => Token::StartGroup,
        4 => Token::EndGroup,
        5 => Token::Value(WireValue::Fixed32(input.array()?)),
        other => return Err(SchemaError::record(format!("field {number} has the wire type {other}"))),
    };
    Ok((number, token))
}

/// Reads the next field: its number and its value.
pub(super) fn field<'a>(input: &mut Input<'a>) -> Result<(u32, WireValue<'a>), SchemaError> {
    match token(input)? {
        (number, Token::Value(value)) => Ok((number, value)),
        (number, Token::EndGroup) => Err(SchemaError::record(format!("group {number} ends without a start"))),
        (number, Token::StartGroup) => {
            let start = input.0;
            let mut open = 1_usize;
            loop {
                let inside = &start[..start.len() - input.0.len()];
                match token(input)?.1 {
                    Token::StartGroup => open += 1,
                    Token::EndGroup if open == 1 => return Ok((number, WireValue::Bytes(inside))),
                    Token::EndGroup => open -= 1,
                    Token::Value(_) => {}
                }
            }
        }
    }
}

/// Copies a message without some of its fields. Decoding and encoding it would lose custom options.
pub(super) fn without(message: &[u8], numbers: &[u32]) -> Result<Vec<u8>, SchemaError> {
    let mut input = Input(message);
    let mut kept = Vec::new();
    while !input.0.is_empty() {
        let start = input.0;
        if !numbers.contains(&field(&mut input)?.0) {
            kept.extend_from_slice(&start[..start.len() - input.0.len()]);
        }
    }
    Ok(kept)
}

/// Limits the depth and the number of the fields that any decoder can find. Each value counts as a message as far
/// as it reads like one.
pub(super) fn check_nesting(message: &[u8], outer: usize, tokens: &mut Budget) -> Result<(), SchemaError> {
    let mut input = Input(message);
    let mut depth = outer;
    while !input.0.is_empty()
        && let Ok((_, token)) = token(&mut input)
    {
        DESCRIPTOR_DEPTH.check(depth)?;
        match token {
            Token::Value(WireValue::Bytes(inside)) => {
                tokens.spend(1)?;
                check_nesting(inside, depth + 1, tokens)?;
            }
            Token::Value(_) => {}
            Token::StartGroup => depth += 1,
            Token::EndGroup if depth == outer => break,
            Token::EndGroup => depth -= 1,
        }
    }
    Ok(())
}
