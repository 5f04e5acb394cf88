//! The metadata and the rules of a schema. The registry stores and inherits them, and clients run the rules.

use md5::{Digest, Md5};
use serde_json::{Value, json};
use uuid::Uuid;

use super::error::{Code, RegistryError};
use super::model::Definition;
use super::settings::Settings;

/// The property with the number of the version.
const VERSION: &str = "confluent:version";
const RULE_LISTS: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

pub(super) fn rules(rule_set: Option<&Value>) -> impl Iterator<Item = &Value> {
    rule_set.into_iter().flat_map(|all| RULE_LISTS.iter().flat_map(|list| items(&all[list])))
}

pub(super) fn property<'a>(metadata: Option<&'a Value>, name: &str) -> Option<&'a str> {
    metadata?["properties"][name].as_str()
}

/// The version that a client's metadata asks for.
pub(super) fn stated_version(metadata: Option<&Value>) -> Option<i32> {
    property(metadata, VERSION)?.parse().ok()
}

/// Whether another registry has encrypted the sensitive properties, with a key that only it has.
pub(super) fn is_encrypted(definition: &Definition) -> bool {
    property(definition.metadata.as_ref(), "__enc__") == Some("true")
}

/// Refuses metadata that clients could not read.
pub(super) fn check_metadata(metadata: &Value) -> Result<(), RegistryError> {
    let is_names = |list: &Value| list.is_null() || list.is_array() && items(list).all(Value::is_string);
    let is_map = |map: &Value, of: &dyn Fn(&Value) -> bool| {
        map.is_null() || map.is_object() && members(map).all(|(_, one)| of(one))
    };
    if is_map(metadata, &|_| true)
        && is_map(&metadata["properties"], &Value::is_string)
        && is_map(&metadata["tags"], &is_names)
        && is_names(&metadata["sensitive"])
    {
        return Ok(());
    }
    Code::InvalidSchema.refuse("Invalid metadata: 'properties' maps names to strings, and 'tags' to lists of strings.")
}

/// Refuses rules that clients could not read, or that cannot be merged by their names.
pub(super) fn check_rules(rule_set: &Value) -> Result<(), RegistryError> {
    let is_valid = |list: &Value| {
        let names: std::collections::BTreeSet<&str> = items(list).filter_map(|rule| rule["name"].as_str()).collect();
        list.is_null()
            || list
                .as_array()
                .is_some_and(|all| all.len() == names.len() && all.iter().all(|rule| rule["type"].is_string()))
    };
    if (rule_set.is_null() || rule_set.is_object()) && RULE_LISTS.iter().all(|list| is_valid(&rule_set[list])) {
        return Ok(());
    }
    Code::InvalidSchema.refuse("Invalid ruleSet: each rule in its lists needs a 'type', and a 'name' of its own.")
}

/// Fails if a serializer must run a rule, such as one that masks a field. Millrace runs none.
///
/// # Errors
/// The names of those rules.
pub fn require_no_write_rules(rule_set: Option<&Value>) -> Result<(), RegistryError> {
    let runs =
        |rule: &&Value| rule["disabled"] != true && rule["mode"].as_str().is_none_or(|mode| mode.contains("WRITE"));
    let names: Vec<&str> = rules(rule_set).filter(runs).filter_map(|rule| rule["name"].as_str()).take(10).collect();
    if names.is_empty() {
        return Ok(());
    }
    let names = names.join(", ");
    Code::NotPermitted.refuse(format!("The schema has rules that its writers must run ({names}): use a serializer."))
}

/// Returns a tree without the parts that mean nothing, so that two spellings are equal. Its parser has bounded its depth.
fn tidy(tree: &Value, skipped: &str) -> Option<Value> {
    match tree {
        Value::Null | Value::Bool(false) => None,
        Value::Array(all) => {
            let mut all: Vec<Value> = all.iter().filter_map(|item| tidy(item, skipped)).collect();
            // Tags are sets. Rules have no text, and keep their order.
            all.sort_by(|first, second| first.as_str().cmp(&second.as_str()));
            (!all.is_empty()).then(|| all.into())
        }
        Value::Object(all) => {
            let all = all.iter().filter(|(name, _)| *name != skipped);
            let all: Settings = all.filter_map(|(name, value)| Some((name.clone(), tidy(value, skipped)?))).collect();
            (!all.is_empty()).then(|| all.into())
        }
        other => Some(other.clone()),
    }
}

/// Whether two schemas have the same metadata and rules. The number of the version counts only `with_version`.
pub(super) fn is_same(first: &Definition, second: &Definition, with_version: bool) -> bool {
    let parts = |of: &Definition| {
        [&of.metadata, &of.rule_set].map(|part| tidy(part.as_ref()?, if with_version { "\0" } else { VERSION }))
    };
    (&first.metadata, &first.rule_set) == (&second.metadata, &second.rule_set) || parts(first) == parts(second)
}

/// Lays `upper` over metadata or a set of rules. A property, a field's tags or a rule replaces the one of its name.
fn merge(lower: Option<Value>, upper: Option<&Value>) -> Option<Value> {
    let Some(Value::Object(mut merged)) = lower else { return upper.cloned() };
    for (name, new) in upper.into_iter().flat_map(members).filter(|(_, new)| !new.is_null()) {
        match (merged.get_mut(name), new) {
            (Some(Value::Object(old)), Value::Object(new)) => old.extend(new.clone()),
            (Some(Value::Array(old)), Value::Array(new)) => {
                old.retain(|old| {
                    new.iter().all(|new| new.get("name").unwrap_or(new) != old.get("name").unwrap_or(old))
                });
                old.extend(new.iter().cloned());
            }
            _ => _ = merged.insert(name.clone(), new.clone()),
        }
    }
    Some(merged.into())
}

/// Completes a client's schema. It inherits a part that it lacks from the `latest` version; an empty part ends that.
/// The subject's settings lie below and above each part.
pub(super) fn inherit(new: &mut Definition, latest: Option<&Definition>, settings: &Settings) {
    let parts = [
        (&mut new.metadata, latest.and_then(|old| old.metadata.as_ref()), "Metadata"),
        (&mut new.rule_set, latest.and_then(|old| old.rule_set.as_ref()), "RuleSet"),
    ];
    for (own, inherited, name) in parts {
        let below = settings.get(&format!("default{name}"));
        let above = settings.get(&format!("override{name}"));
        let merged = merge(merge(below.cloned(), own.as_ref().or(inherited)), above);
        *own = merged.filter(|part| tidy(part, "\0").is_some());
    }
}

/// Whether the settings add metadata or rules to each new version.
pub(super) fn is_imposed(settings: &Settings) -> bool {
    settings.keys().any(|name| name.ends_with("Metadata") || name.ends_with("RuleSet"))
}

/// Whether a client's schema states an empty part that the `latest` version has.
pub(super) fn removes(new: &Definition, latest: &Definition) -> bool {
    let is_empty = |part: &Value| tidy(part, "\0").is_none();
    [(&new.metadata, &latest.metadata), (&new.rule_set, &latest.rule_set)]
        .iter()
        .any(|(new, old)| new.as_ref().is_some_and(is_empty) && !old.as_ref().is_none_or(is_empty))
}

/// Updates the number of the version in metadata that has one.
pub(super) fn number(definition: &mut Definition, version: i32) {
    let properties = definition.metadata.as_mut().and_then(|metadata| metadata.get_mut("properties"));
    if let Some(stated) = properties.and_then(|all| all.get_mut(VERSION)) {
        *stated = json!(version.to_string());
    }
}

/// Returns the GUID that Confluent's registry gives to this text, so that records of a copied topic find their schema.
pub(super) fn guid(definition: &Definition) -> Uuid {
    let mut hash = Md5::new_with_prefix(&definition.schema);
    for reference in &definition.references {
        hash.update(
            [reference.name.as_bytes(), reference.subject.as_bytes(), &reference.version.to_be_bytes()].concat(),
        );
    }
    if let Some(metadata) = &definition.metadata {
        hash.update([1]);
        ["tags", "properties", "sensitive"].iter().for_each(|name| add_strings(&mut hash, &metadata[name]));
    }
    if let Some(rule_set) = &definition.rule_set {
        hash.update([1]);
        let fields =
            ["name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure", "disabled"];
        rules(Some(rule_set))
            .flat_map(|rule| fields.map(|name| &rule[name]))
            .for_each(|part| add_strings(&mut hash, part));
        add_strings(&mut hash, &rule_set["enableAt"]);
    }
    Uuid::from_bytes(hash.finalize().into())
}

fn add_strings(hash: &mut Md5, tree: &Value) {
    match tree {
        Value::String(text) => hash.update(text),
        Value::Bool(true) => hash.update([1]),
        Value::Array(all) => all.iter().for_each(|item| add_strings(hash, item)),
        _ => members(tree).for_each(|(name, value)| {
            hash.update(name);
            add_strings(hash, value);
        }),
    }
}
