//! Reads a YAML mapping of scalars, and collects all of its problems so that one run reports them together.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;

use saphyr_parser::{Event, Parser};

/// The settings of a file that have not been taken yet.
#[derive(Debug, Default)]
pub(super) struct Settings {
    values: BTreeMap<String, String>,
    known: Vec<&'static str>,
    problems: Vec<String>,
}

impl Settings {
    /// Parses `text`. It builds no tree, in which nested aliases could multiply.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut settings = Self::default();
        let mut anchors = BTreeMap::<usize, String>::new();
        let mut key = None::<String>;
        let mut is_open = false;
        let mut is_closed = false;
        for parsed in Parser::new_from_str(text.trim_start_matches('\u{feff}')) {
            let (event, place) = parsed.map_err(|error| format!("invalid YAML: {error}"))?;
            let line = place.start.line();
            let scalar = match event {
                Event::StreamEnd => break,
                Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd => continue,
                Event::MappingStart(..) if !is_open && !is_closed => {
                    is_open = true;
                    continue;
                }
                Event::MappingEnd => {
                    is_open = false;
                    is_closed = true;
                    continue;
                }
                Event::Scalar(value, _, anchor, _) if is_open => {
                    anchors.insert(anchor, value.to_string());
                    value.into_owned()
                }
                Event::Scalar(value, ..) if is_null(&value) => continue,
                Event::Alias(anchor) if is_open => anchors.get(&anchor).cloned().unwrap_or_default(),
                _ => return Err(format!("line {line}: expected one workload, with lines like `topics: 1`")),
            };
            match key.take() {
                None if settings.values.contains_key(&scalar) => {
                    return Err(format!("line {line}: {scalar} is set twice; remove one"));
                }
                None => key = Some(scalar),
                Some(name) => drop(settings.values.insert(name, scalar)),
            }
        }
        Ok(settings)
    }

    /// Takes a value, unless it is missing or null.
    pub(super) fn text(&mut self, key: &'static str) -> Option<String> {
        self.known.push(key);
        self.values.remove(key).filter(|value| !is_null(value))
    }

    /// Takes a number, which is required if it has no `default`. After a problem, it returns the start of `range`.
    pub(super) fn number<T>(&mut self, key: &'static str, default: Option<T>, range: RangeInclusive<T>) -> T
    where
        T: FromStr + PartialOrd + Display + Copy,
    {
        let text = self.text(key);
        // OpenMessaging reads YAML 1.1, whose numbers may have underscores.
        let number = text.as_ref().map_or(default, |text| text.replace('_', "").parse().ok());
        let (low, high) = range.into_inner();
        number.filter(|number| (low..=high).contains(number)).unwrap_or_else(|| {
            let found = text.as_deref().unwrap_or("missing");
            let kind = if "0.5".parse::<T>().is_ok() { "a number" } else { "an integer" };
            self.problems.push(format!("{key} is {found}: set it to {kind} from {low} to {high}"));
            low
        })
    }

    /// Takes one of several words, in any case.
    pub(super) fn choice<T: Copy + Default>(&mut self, key: &'static str, choices: &[(&str, T)]) -> T {
        let Some(text) = self.text(key) else { return T::default() };
        if let Some((_, value)) = choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(&text)) {
            return *value;
        }
        let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
        self.problems.push(format!("{key} is {text}: set it to one of {}", words.join(", ")));
        T::default()
    }

    /// Returns the problems. An unknown key is one, because ignoring it would measure a different load.
    pub(super) fn finish(mut self) -> Result<(), String> {
        if !self.values.is_empty() {
            let unknown = self.values.into_keys().collect::<Vec<_>>().join(", ");
            self.problems.push(format!("unknown keys {unknown}: use only {}", self.known.join(", ")));
        }
        if self.problems.is_empty() { Ok(()) } else { Err(self.problems.join("; ")) }
    }
}

fn is_null(value: &str) -> bool {
    matches!(value, "" | "~" | "null" | "Null" | "NULL")
}
