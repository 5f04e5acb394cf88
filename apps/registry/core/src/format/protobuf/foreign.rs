//! Takes the options out of a file that the library cannot interpret. Confluent's registry keeps options as text, so
//! it accepts one without a definition, or with a value of another type.

use std::collections::BTreeSet;

use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto, UninterpretedOption};

use super::meta::Meta;

/// The options that decide how records are written.
const ESSENTIAL: [&str; 3] = ["map_entry", "allow_alias", "packed"];

/// The options to take out. Each choice includes those before it.
#[derive(Clone, Copy)]
pub(super) enum Choice {
    Undefined,
    /// The unknown members of Confluent's own options. The others are rewritten.
    Meta,
    Custom,
    All,
}

pub(super) struct Remover<'a> {
    pub(super) choice: Choice,
    /// The simple names of all extensions.
    pub(super) defined: &'a BTreeSet<&'a str>,
    /// Each removed option with its place, as text.
    pub(super) removed: Vec<String>,
    /// The number of options that were removed or rewritten.
    pub(super) changes: usize,
}

macro_rules! visit {
    ($remover:expr, $definition:expr, $scope:expr) => {
        if let (place, Some(options)) = (format!("{}.{}", $scope, $definition.name()), &mut $definition.options) {
            $remover.options(&mut options.uninterpreted_option, &place);
        }
    };
}

/// Whether Confluent's clients read tags from this option. Rules that mask or encrypt a field depend on them.
fn is_meta(option: &UninterpretedOption) -> bool {
    option
        .name
        .first()
        .is_some_and(|part| part.name_part.starts_with(".confluent.") && part.name_part.ends_with("_meta"))
}

impl Remover<'_> {
    pub(super) fn file(&mut self, file: &mut FileDescriptorProto) {
        visit!(self, file, "");
        file.message_type.iter_mut().for_each(|message| self.message(message, ""));
        file.enum_type.iter_mut().for_each(|enumeration| self.enumeration(enumeration, ""));
        file.extension.iter_mut().for_each(|field| visit!(self, field, ""));
        for service in &mut file.service {
            let name = service.name().to_owned();
            visit!(self, service, "");
            service.method.iter_mut().for_each(|method| visit!(self, method, name));
        }
    }

    fn message(&mut self, message: &mut DescriptorProto, scope: &str) {
        let name = format!("{scope}.{}", message.name());
        visit!(self, message, scope);
        message.field.iter_mut().chain(&mut message.extension).for_each(|field| visit!(self, field, name));
        message.oneof_decl.iter_mut().for_each(|oneof| visit!(self, oneof, name));
        for options in message.extension_range.iter_mut().filter_map(|range| range.options.as_mut()) {
            self.options(&mut options.uninterpreted_option, &name);
        }
        message.enum_type.iter_mut().for_each(|enumeration| self.enumeration(enumeration, &name));
        message.nested_type.iter_mut().for_each(|nested| self.message(nested, &name));
    }

    fn enumeration(&mut self, enumeration: &mut EnumDescriptorProto, scope: &str) {
        let name = format!("{scope}.{}", enumeration.name());
        visit!(self, enumeration, scope);
        enumeration.value.iter_mut().for_each(|value| visit!(self, value, name));
    }

    fn options(&mut self, options: &mut Vec<UninterpretedOption>, place: &str) {
        let goes = |option: &mut UninterpretedOption| {
            let Some(first) = option.name.first().filter(|_| !is_meta(option)) else { return false };
            let simple = first.name_part.rsplit('.').next().unwrap_or_default();
            match self.choice {
                Choice::Undefined | Choice::Meta => first.is_extension && !self.defined.contains(simple),
                Choice::Custom => first.is_extension,
                Choice::All => first.is_extension || !ESSENTIAL.contains(&simple),
            }
        };
        let gone: Vec<_> = options.extract_if(.., goes).collect();
        self.removed.extend(gone.iter().map(|option| format!("{place} {}", text(option))));
        self.changes += gone.len();
        if matches!(self.choice, Choice::Meta) {
            self.merge_meta(options, place);
        }
    }

    /// Replaces Confluent's options by one. If that fails, they stay, and the library names their fault.
    fn merge_meta(&mut self, options: &mut Vec<UninterpretedOption>, place: &str) -> Option<()> {
        let name = options.iter().find(|option| is_meta(option))?.name.first()?.clone();
        let mut meta = Meta::default();
        options.iter().filter(|option| option.name.first() == Some(&name)).try_for_each(|option| meta.add(option))?;
        options.retain(|option| option.name.first() != Some(&name));
        let aggregate_value = Some(meta.print());
        options.push(UninterpretedOption { name: vec![name], aggregate_value, ..UninterpretedOption::default() });
        self.removed.extend((!meta.unknown.is_empty()).then(|| format!("{place} {}", meta.unknown.join(" "))));
        self.changes += 1;
        Some(())
    }
}

/// Spaces, commas and colons do not count in a value, since each printer has its own.
fn text(option: &UninterpretedOption) -> String {
    let name: Vec<&str> = option.name.iter().map(|part| part.name_part.trim_start_matches('.')).collect();
    let words: Vec<&str> =
        option.aggregate_value().split([' ', ',', ':', '\n']).filter(|word| !word.is_empty()).collect();
    let UninterpretedOption {
        identifier_value,
        positive_int_value,
        negative_int_value,
        double_value,
        string_value,
        ..
    } = option;
    format!(
        "{name:?} {:?}",
        (identifier_value, positive_int_value, negative_int_value, double_value, string_value, words)
    )
}
