//! Reads a configuration file, either TOML or a Kafka broker's properties file. In TOML, `partitions = 3` under `[num]`
//! is equivalent to `num.partitions = 3`.

use std::collections::BTreeMap;
use std::path::Path;

use millrace_client::properties;
use millrace_metadata::config::SUPER_USERS;
use toml::de::{DeTable, DeValue};

use super::layers::{Origin, Values};
use super::location::Source;
use super::text;
use crate::error::StartError;

/// Reads a configuration file into `values`.
pub(super) fn read(path: &Path, values: &mut Values) {
    let name = path.display().to_string();
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    if extension == "yaml" || extension == "yml" {
        let reason =
            "YAML is not read here; write the keys as TOML, or as in a Kafka broker's server.properties".to_owned();
        return values.fault(StartError::ConfigSyntax { location: name, reason });
    }
    let text = text::read(path, |text| is_properties(path, text));
    values.has_pem = text.as_ref().is_ok_and(|text| text.contains("-----BEGIN"));
    match text {
        Err(source) => values.fault(StartError::ConfigFile { path: path.to_owned(), source }),
        Ok(text) if is_properties(path, &text) => read_properties(&name, &text, values),
        Ok(text) => read_toml(&name, &text, values),
    }
}

/// Whether the file is in Java properties format rather than TOML. Guesses from `text` unless the extension is
/// `.properties` or `.toml`.
fn is_properties(path: &Path, text: &str) -> bool {
    let extension = path.extension().map(|extension| extension.to_ascii_lowercase());
    match extension.as_ref().and_then(|extension| extension.to_str()) {
        Some("properties") => true,
        Some("toml") => false,
        _ => {
            let is_toml =
                |line: &str| line.trim_start().starts_with('[') || line.contains("= \"") || line.contains("=\"");
            DeTable::parse(text).is_err() && !text.lines().any(is_toml)
        }
    }
}

fn read_properties(name: &str, text: &str, values: &mut Values) {
    let properties = properties::parse(text);
    let last: BTreeMap<String, usize> = properties.iter().flatten().map(|it| (it.key.clone(), it.line)).collect();
    for property in properties {
        let property = match property {
            Ok(property) => property,
            Err(properties::BadEscape { line }) => {
                let reason = "\\u needs four hexadecimal digits; a backslash is written as \\\\".to_owned();
                values.fault(StartError::ConfigSyntax { location: format!("{name}:{line}"), reason });
                continue;
            }
        };
        let location = format!("{name}:{}", property.line);
        if property.key.starts_with('[') && property.value.is_empty() {
            let reason = format!("`{}` is a TOML table: give the file a name that ends in .toml", property.key);
            values.fault(StartError::ConfigSyntax { location, reason });
            return;
        }
        if let Some(line) = last.get(&property.key).filter(|line| **line != property.line)
            && !values.may_be_pem(&property.key)
        {
            values.notice(location, &property.key, &format!("line {line} sets it again, and the last value applies"));
            continue;
        }
        if property.value.contains(" #") {
            let reason = "the value goes on to the end of its line, ` #` included: put a comment on a line of its own";
            values.notice(location.clone(), &property.key, reason);
        }
        values.set(&property.key, &property.value, location, Origin::Properties);
    }
    values.is_kafkas(name);
}

/// Parses the TOML `text` of the file `name` into `values`.
fn read_toml(name: &str, text: &str, values: &mut Values) {
    let file = Source { name, text };
    let (table, errors) = DeTable::parse_recoverable(text);
    for error in errors {
        let span = error.span().unwrap_or(0..0);
        let location = file.location(&span);
        let odd = text.get(span).and_then(|text| text.chars().find(|c| c.is_whitespace() && !c.is_ascii()));
        let reason = match odd {
            Some(space) => format!("TOML does not allow this space character, U+{:04X}", u32::from(space)),
            None => error.message().to_owned(),
        };
        values.fault(StartError::ConfigSyntax { location, reason });
    }
    let mut found = Vec::new();
    flatten("", table.get_ref(), &mut found);
    // Sort by position, so that errors are reported in file order.
    found.sort_by_key(|(_, start, _)| *start);
    for (key, start, value) in found {
        let location = file.location(&(start..start));
        // The subject of a certificate contains commas, so semicolons separate the super users.
        match plain(value, if key == SUPER_USERS.name { ";" } else { "," }) {
            Some(value) => values.set(&key, &value, location, Origin::Toml),
            None => {
                let reason = format!("`{key}` is a {}, which no key takes", value.type_str());
                values.fault(StartError::ConfigSyntax { location, reason });
            }
        }
    }
}

/// Collects every value of a table and its nested tables, with the full key and its position.
fn flatten<'a, 'i>(prefix: &str, table: &'a DeTable<'i>, found: &mut Vec<(String, usize, &'a DeValue<'i>)>) {
    for (key, value) in table {
        let name = if prefix.is_empty() { key.get_ref().to_string() } else { format!("{prefix}.{}", key.get_ref()) };
        match value.get_ref() {
            DeValue::Table(table) => flatten(&name, table, found),
            scalar => found.push((name, key.span().start, scalar)),
        }
    }
}

/// Converts a TOML value to the text that [`Values::set`] reads. An array is joined with `separator`. `None` for a
/// TOML type that no configuration key accepts.
fn plain(value: &DeValue<'_>, separator: &str) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix()).ok().map(|n| n.to_string()),
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        DeValue::Boolean(truth) => Some(truth.to_string()),
        DeValue::Array(elements) => {
            let elements: Option<Vec<String>> = elements
                .iter()
                .map(|element| if element.get_ref().is_array() { None } else { plain(element.get_ref(), separator) })
                .collect();
            elements.map(|elements| elements.join(separator))
        }
        DeValue::Datetime(_) | DeValue::Table(_) => None,
    }
}
