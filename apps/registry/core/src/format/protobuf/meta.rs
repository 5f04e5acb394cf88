//! Rewrites Confluent's own options into the form that the library takes.
//!
//! Confluent's registry also takes lists, trailing commas, words without quotes, `params` as a plain map, and an option
//! that stands twice. Such an option cannot be left out like others, since rules depend on its tags.

use std::iter::Peekable;
use std::vec::IntoIter;

use prost_reflect::prost_types::UninterpretedOption;

/// The most levels of lists and maps in a value.
const DEPTH_MAX: usize = 8;

enum Node {
    /// A string with its quotes. `confluent.Meta` has no other scalars.
    Text(String),
    List(Vec<Self>),
    Map(Vec<(String, Self)>),
}

/// The sum of the options with one name at one place.
#[derive(Default)]
pub(super) struct Meta {
    doc: String,
    repeated: Vec<String>,
    /// The members that `confluent.Meta` lacks, as text.
    pub(super) unknown: Vec<String>,
}

impl Meta {
    /// Returns `None` if the value has no meaning.
    pub(super) fn add(&mut self, option: &UninterpretedOption) -> Option<()> {
        let path = option.name.iter().skip(1).rev();
        let whole = path.fold(value_of(option)?, |inner, part| Node::Map(vec![(part.name_part.clone(), inner)]));
        let Node::Map(members) = whole else { return None };
        for (name, value) in &members {
            let items = if let Node::List(items) = value { items.as_slice() } else { std::slice::from_ref(value) };
            match name.as_str() {
                "doc" => self.doc = format!("doc: {}", value.print()),
                "tags" | "rules" => self.repeated.extend(items.iter().map(|item| format!("{name}: {}", item.print()))),
                "params" => items.iter().try_for_each(|item| self.add_params(item))?,
                _ => self.unknown.push(format!("{name}: {}", value.print())),
            }
        }
        Some(())
    }

    fn add_params(&mut self, item: &Node) -> Option<()> {
        let Node::Map(members) = item else { return None };
        if !members.is_empty() && members.iter().all(|(name, _)| name == "key" || name == "value") {
            self.repeated.push(format!("params: {}", item.print()));
            return Some(());
        }
        for (name, value) in members {
            let key = if name.starts_with('"') { name.clone() } else { quoted(name.as_bytes()) };
            self.repeated.push(format!("params: {{ key: {key} value: {} }}", value.print()));
        }
        Some(())
    }

    /// The value in Protobuf's text format.
    pub(super) fn print(&self) -> String {
        format!("{} {}", self.doc, self.repeated.join(" "))
    }
}

fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", bytes.escape_ascii())
}

fn value_of(option: &UninterpretedOption) -> Option<Node> {
    let Some(text) = &option.aggregate_value else {
        let word = (option.identifier_value.clone())
            .or_else(|| option.positive_int_value.map(|number| number.to_string()))
            .or_else(|| option.negative_int_value.map(|number| number.to_string()))
            .or_else(|| option.double_value.map(|number| number.to_string()));
        return Some(Node::Text(quoted(&word.map(String::into_bytes).or_else(|| option.string_value.clone())?)));
    };
    let text = format!("{{ {text} }}");
    let mut rest = tokens(&text).into_iter().peekable();
    let whole = Node::read(&mut rest, 0)?;
    match whole {
        _ if rest.next().is_some() => None,
        // `scan` has put these braces around a list.
        Node::Map(mut members) if matches!(&members[..], [(name, Node::List(_))] if name == "list") => {
            members.pop().map(|(_, list)| list)
        }
        other => Some(other),
    }
}

/// The parser has put spaces between all tokens, and double quotes around all strings.
fn tokens(text: &str) -> Vec<&str> {
    let mut in_string = false;
    let mut escaped = false;
    let is_gap = |letter: char| {
        in_string ^= letter == '"' && !escaped;
        escaped = in_string && letter == '\\' && !escaped;
        !in_string && letter.is_whitespace()
    };
    text.split(is_gap).filter(|token| !token.is_empty()).collect()
}

/// Reads a word or a number, whose dots and dashes are tokens of their own.
fn word(first: &str, rest: &mut Peekable<IntoIter<&str>>) -> String {
    let mut text = first.to_owned();
    while let Some(part) = rest.next_if(|next| text.ends_with(['.', '-']) || [".", "-"].contains(next)) {
        text.push_str(part);
    }
    text
}

impl Node {
    fn read(rest: &mut Peekable<IntoIter<&str>>, depth: usize) -> Option<Self> {
        match rest.next().filter(|_| depth < DEPTH_MAX)? {
            "[" => {
                let mut items = Vec::new();
                while rest.next_if_eq(&"]").is_none() {
                    items.push(Self::read(rest, depth + 1)?);
                    rest.next_if_eq(&",");
                }
                Some(Self::List(items))
            }
            "{" | "<" => {
                let mut members = Vec::new();
                while rest.next_if(|next| ["}", ">"].contains(next)).is_none() {
                    let first = rest.next().filter(|first| first.starts_with('"') || is_word(first))?;
                    let name = word(first, rest);
                    rest.next_if_eq(&":");
                    members.push((name, Self::read(rest, depth + 1)?));
                    rest.next_if(|next| [",", ";"].contains(next));
                }
                Some(Self::Map(members))
            }
            first if first.starts_with('"') => {
                let mut parts = vec![first];
                parts.extend(std::iter::from_fn(|| rest.next_if(|next| next.starts_with('"'))));
                Some(Self::Text(parts.join(" ")))
            }
            first => is_word(first).then(|| Self::Text(quoted(word(first, rest).as_bytes()))),
        }
    }

    fn print(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::List(items) => format!("[{}]", items.iter().map(Self::print).collect::<Vec<_>>().join(", ")),
            Self::Map(members) => {
                let all: Vec<_> = members.iter().map(|(name, value)| format!("{name}: {}", value.print())).collect();
                format!("{{ {} }}", all.join(" "))
            }
        }
    }
}

fn is_word(token: &str) -> bool {
    token.starts_with(|first: char| first.is_ascii_alphanumeric() || "_-".contains(first))
}
