//! Random edits of valid schemas and records must not cause a panic, and accepted ones keep their promises.
//!
//! `MILLRACE_SCHEMA_SEEDS=FIRST..END` runs other seeds.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_types::Random;
use serde_json::value::RawValue;

use super::helpers::{quoted, valid};
use super::{avro, json, protobuf};
use crate::format::{Encoder, Format, Schema, Strictness};

const RECORDS_PER_SCHEMA: usize = 10;

/// Replaces, removes or repeats a few pieces.
fn mutate<T: Clone>(pieces: &[T], foreign: &[T], random: &mut Random) -> Vec<T> {
    let mut edited = pieces.to_vec();
    for _ in 0..=random.below(2) {
        let at = random.below(edited.len());
        match random.below(6) {
            0 if edited.len() > 1 => drop(edited.remove(at)),
            1 => edited.insert(at, pieces[random.below(pieces.len())].clone()),
            2 | 3 => edited[at] = foreign[random.below(foreign.len())].clone(),
            _ => edited[at] = pieces[random.below(pieces.len())].clone(),
        }
    }
    edited
}

fn mutate_bytes(bytes: &[u8], random: &mut Random) -> Vec<u8> {
    let foreign = [0, 1, 2, 0x7f, 0x80, 0xff, random.number() as u8, random.number() as u8];
    mutate(bytes, &foreign, random)
}

/// Most edits change only words, since a changed bracket is seldom valid.
fn mutate_text(text: &str, random: &mut Random) -> String {
    let foreign = ["", "0", "-1", "1e308", "536870912", "18446744073709551616", "é", "\\", "null", "true", "repeated"];
    let is_word = |letter: char| letter.is_alphanumeric() || "_$".contains(letter);
    let pieces: Vec<&str> = text.split_inclusive(|letter| !is_word(letter)).collect();
    if random.below(4) == 0 {
        return mutate(&pieces, &foreign, random).concat();
    }
    let words: Vec<&str> = text.split(|letter| !is_word(letter)).filter(|word| !word.is_empty()).collect();
    let at = random.below(words.len());
    let new = mutate(&[words[random.below(words.len())]], &foreign, random);
    let start = words[at].as_ptr().addr() - text.as_ptr().addr();
    format!("{}{}{}", &text[..start], new[0], &text[start + words[at].len()..])
}

fn check(original: &Schema, text: &str, record: &[u8], random: &mut Random) -> bool {
    if let Ok(copied) = Schema::parse_as(Strictness::Stored, original.format(), text, &[]) {
        drop((
            copied.identity(),
            copied.names(),
            copied.decode(record),
            copied.can_read(original),
            original.can_read(&copied),
        ));
    }
    let Ok(schema) = Schema::parse(original.format(), text, &[]) else { return false };
    let again =
        Schema::parse(schema.format(), schema.canonical(), &[]).unwrap_or_else(|error| panic!("{text}: {error}"));
    assert_eq!(again.canonical(), schema.canonical(), "{text}");
    assert_eq!(again.can_read(&schema), [], "{text}");
    for violation in schema.can_read(original).iter().chain(&original.can_read(&schema)) {
        assert!(!violation.path.is_empty() && !violation.cause.is_empty());
    }
    let schema = std::sync::Arc::new(schema);
    let encoder = Encoder::new(schema.clone(), 1, None);
    for _ in 0..RECORDS_PER_SCHEMA {
        if let Ok(json) = schema.decode(&mutate_bytes(record, random)) {
            assert!(serde_json::from_str::<&RawValue>(&json).is_ok(), "{json}");
            let written = encoder.as_ref().ok().and_then(|encoder| encoder.encode(json.as_bytes()).ok());
            assert!(written.is_none_or(|bytes| schema.decode(&bytes[5..]).is_ok()), "{text}: {json}");
        }
    }
    true
}

#[test]
fn edited_schemas_and_records_cause_no_panic() {
    let seeds = std::env::var("MILLRACE_SCHEMA_SEEDS").unwrap_or_else(|_| "0..40".to_owned());
    let (first, end) = seeds.split_once("..").unwrap();
    let legacy_record = b"\0\x08\x01\x1b\x21\0\0\0\0\0\0\0\0\x1c\x2a\x05\x0a\x01\xff\x18\x02".to_vec();
    let samples = [
        (Format::Avro, avro::USER, avro::USER_RECORD.to_vec()),
        (Format::Json, json::TREE, br#"{"id":[2,"a"]}"#.to_vec()),
        (Format::Protobuf, protobuf::ORDER, protobuf::order_record()),
        (Format::Protobuf, protobuf::LEGACY, legacy_record),
    ];
    for (format, text, record) in samples {
        let original = valid(format, text);
        let text = quoted(text);
        let mut accepted = 0;
        let descriptor = original.serialized().map(|encoded| STANDARD.decode(encoded).unwrap());
        for seed in first.parse().unwrap()..end.parse::<u64>().unwrap() {
            println!("{format}, seed {seed}");
            let random = &mut Random::new(Random::seed(&[seed]));
            let edited = match &descriptor {
                Some(bytes) if seed % 2 == 0 => STANDARD.encode(mutate_bytes(bytes, random)),
                _ => mutate_text(&text, random),
            };
            accepted += usize::from(check(&original, &edited, &record, random));
        }
        assert!(accepted > 0, "no edit of the {format} schema was accepted");
    }
}
