//! Reads and changes the settings and the mode of a subject, of a context, or of the whole registry.
//!
//! A *scope* is a subject, a context such as `:.eu:`, or `None` for the default context. Requests that name no subject
//! use `None`. Each parameter `subject` here takes any scope.
//!
//! If `alias` makes a subject stand for another subject, a request through the alias needs the permissions for that
//! other subject.

use millrace_types::acl::Operation;
use serde_json::{Map, Value, json};

use super::asking::Asking;
use super::catalog::Catalog;
use super::contract;
use super::error::{Code, RegistryError};
use super::model::{Level, Mode};
use super::names::{self, is_within, qualify, split};
use super::record::{Key, ModeValue, Record};

/// The fields of a `CONFIG` record. A copied one keeps those that have no effect here.
pub type Settings = Map<String, Value>;

type PlannedSettings = Result<(Vec<Record>, Value), RegistryError>;

/// The name of the compatibility level in records and answers. A change calls it `compatibility`.
const LEVEL: &str = "compatibilityLevel";

/// Whether a setting has its effect here, or asks for none.
pub(super) fn is_honoured(name: &str, value: &Value) -> bool {
    let known = [
        LEVEL,
        "normalize",
        "alias",
        "compatibilityGroup",
        "defaultMetadata",
        "overrideMetadata",
        "defaultRuleSet",
        "overrideRuleSet",
    ];
    known.contains(&name)
        || matches!(value, Value::Null | Value::Bool(false))
        || (name == "validateNewSchemas" && *value == true)
}

/// Checks the body of a change of settings. A value of `null` removes its setting.
///
/// # Errors
/// A setting is unknown, or has an invalid value.
pub fn read_settings(mut fields: Settings) -> Result<Settings, RegistryError> {
    let level = [fields.remove("compatibility"), fields.remove(LEVEL)].into_iter().flatten().find(|it| !it.is_null());
    for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
        match (name.as_str(), value) {
            ("defaultMetadata" | "overrideMetadata", _) => contract::check_metadata(value)?,
            ("defaultRuleSet" | "overrideRuleSet", _) => contract::check_rules(value)?,
            ("alias", Value::String(alias)) => _ = names::scope(alias)?,
            ("normalize", Value::Bool(_)) | ("compatibilityGroup", Value::String(_)) => {}
            ("alias" | "normalize" | "compatibilityGroup", _) => {
                return Code::NotPermitted.refuse(format!("The setting '{name}' has a value of the wrong type."));
            }
            _ if is_honoured(name, value) => {}
            _ => return Code::NotPermitted.refuse(format!("The setting '{name:.40}' is not supported.")),
        }
    }
    if level.is_some() || fields.is_empty() {
        fields
            .insert(LEVEL.to_owned(), json!(Level::parse(level.as_ref().and_then(Value::as_str).unwrap_or_default())?));
    }
    Ok(fields)
}

/// Returns the settings that apply to `scope`. Each of these layers overrides the earlier ones:
///
/// 1. the context [`names::GLOBAL`], from which all contexts inherit;
/// 2. the context of `scope`, so a subject in a named context inherits no settings from `None`;
/// 3. `scope` itself.
pub(super) fn in_scope(catalog: &Catalog, scope: Option<&str>) -> Settings {
    let context = scope.map(|scope| qualify("", split(scope).0)).filter(|context| !context.is_empty());
    [Some(names::GLOBAL.to_owned()), context, scope.map(str::to_owned)]
        .iter()
        .filter_map(|scope| catalog.settings.get(scope))
        .flat_map(Map::clone)
        .collect()
}

pub(super) fn level_in(settings: &Settings) -> Level {
    settings.get(LEVEL).and_then(|level| Level::parse(level.as_str()?).ok()).unwrap_or_default()
}

pub(super) fn get(cx: &Asking<'_>, subject: Option<&str>, or_global: bool) -> Result<Value, RegistryError> {
    subject.map_or(Ok(()), |subject| require_describe(cx, subject))?;
    shown(cx, subject, or_global)
}

fn shown(cx: &Asking<'_>, subject: Option<&str>, or_global: bool) -> Result<Value, RegistryError> {
    let all = in_scope(cx.catalog, subject);
    let mut shown = if or_global { all.clone() } else { own(cx, subject)? };
    shown.insert(LEVEL.to_owned(), json!(level_in(&all)));
    Ok(shown.into())
}

pub(super) fn mode(cx: &Asking<'_>, subject: Option<&str>, or_global: bool) -> Result<Value, RegistryError> {
    subject.map_or(Ok(()), |subject| require_describe(cx, subject))?;
    if !or_global {
        require_own_mode(cx, subject)?;
    }
    Ok(json!({"mode": cx.catalog.mode(subject)}))
}

/// Plans a change of the compatibility level. A `level` of `None` deletes all settings of the scope, not only this one.
pub(super) fn set_level(cx: &Asking<'_>, subject: Option<&str>, level: Option<Level>) -> PlannedSettings {
    let Some(level) = level else {
        require_changeable(cx, subject)?;
        let key = Key::Config { subject: subject.map(str::to_owned) };
        return Ok((cx.catalog.tombstones(&key), shown(cx, subject, false)?));
    };
    set(cx, subject, &Settings::from_iter([(LEVEL.to_owned(), json!(level))]))
}

/// Changes some settings, and leaves the others as they are.
pub(super) fn set(cx: &Asking<'_>, subject: Option<&str>, changed: &Settings) -> PlannedSettings {
    require_changeable(cx, subject)?;
    subject.map_or(Ok(()), |_| cx.require_capacity())?;
    let mut value = own(cx, subject).unwrap_or_default();
    value.extend(changed.clone().into_iter().chain(subject.map(|subject| ("subject".to_owned(), subject.into()))));
    value.retain(|_, value| !value.is_null());
    let mut answer = changed.clone();
    if let Some(level) = answer.remove(LEVEL) {
        answer.insert("compatibility".to_owned(), level);
    }
    Ok((vec![cx.catalog.put(&Key::Config { subject: subject.map(str::to_owned) }, &value)], answer.into()))
}

/// Plans a change of the mode. A `mode` of `None` deletes the scope's own mode, so that the scope inherits one again.
pub(super) fn set_mode(cx: &Asking<'_>, subject: Option<&str>, mode: Option<Mode>, is_forced: bool) -> PlannedSettings {
    let key = Key::Mode { subject: subject.map(str::to_owned) };
    let before = cx.catalog.mode(subject);
    let Some(mode) = mode else {
        require_own_mode(cx, subject)?;
        return Ok((cx.catalog.tombstones(&key), json!({"mode": before})));
    };
    subject.map_or(Ok(()), |_| cx.require_capacity())?;
    if mode == Mode::Import && before != Mode::Import && !is_forced {
        let concerned = cx.catalog.subjects.iter().filter(|(name, _)| is_within(name, subject));
        if concerned.flat_map(|(_, versions)| versions.values()).any(|version| !version.is_deleted) {
            return Code::NotPermitted.refuse("Cannot import since found existing subjects. Set force=true to go on.");
        }
    }
    let value = ModeValue { subject: subject.map(str::to_owned), mode };
    Ok((vec![cx.catalog.put(&key, &value)], json!({"mode": mode})))
}

/// The settings of a context apply to all its subjects, of which some may belong to other users.
fn require_changeable(cx: &Asking<'_>, scope: Option<&str>) -> Result<(), RegistryError> {
    let is_foreign = |name: &String| is_within(name, scope) && !(cx.access)(Operation::AlterConfigs, Some(name));
    if scope.is_some_and(|scope| split(scope).1.is_empty()) && cx.catalog.qualified_subjects().any(is_foreign) {
        cx.require(Operation::AlterConfigs, None)?;
    }
    cx.require_writable(scope)
}

fn require_describe(cx: &Asking<'_>, subject: &str) -> Result<(), RegistryError> {
    let is_allowed = cx.may_read(subject) || (cx.access)(Operation::DescribeConfigs, Some(subject));
    if is_allowed { Ok(()) } else { cx.require(Operation::Describe, Some(subject)) }
}

fn own(cx: &Asking<'_>, subject: Option<&str>) -> Result<Settings, RegistryError> {
    match (cx.catalog.settings.get(&subject.map(str::to_owned)), subject) {
        (None, Some(name)) => {
            Code::LevelNotSet.refuse(format!("Subject '{name}' has no compatibility level of its own."))
        }
        (own, _) => Ok(own.cloned().unwrap_or_default()),
    }
}

fn require_own_mode(cx: &Asking<'_>, subject: Option<&str>) -> Result<(), RegistryError> {
    match subject.filter(|name| !cx.catalog.modes.contains_key(&Some((*name).to_owned()))) {
        Some(name) => Code::ModeNotSet.refuse(format!("Subject '{name}' has no mode of its own.")),
        None => Ok(()),
    }
}
