//! Reads and changes the compatibility level and the mode, of a subject or of the whole registry.

use millrace_types::acl::Operation;
use serde_json::{Value, json};

use super::access::topic_of;
use super::context::Context;
use super::error::{Code, RegistryError};
use super::model::{Level, Mode};
use super::record::{ConfigValue, Key, ModeValue, Record};

type Planned = Result<(Vec<Record>, Value), RegistryError>;

pub(super) fn level(cx: &Context<'_>, subject: Option<&str>, or_global: bool) -> Result<Value, RegistryError> {
    subject.map_or(Ok(()), |subject| require_describe(cx, subject))?;
    if !or_global {
        require_own_level(cx, subject)?;
    }
    Ok(json!({"compatibilityLevel": cx.catalog.level(subject)}))
}

pub(super) fn mode(cx: &Context<'_>, subject: Option<&str>, or_global: bool) -> Result<Value, RegistryError> {
    subject.map_or(Ok(()), |subject| require_describe(cx, subject))?;
    if !or_global {
        require_own_mode(cx, subject)?;
    }
    Ok(json!({"mode": cx.catalog.mode(subject)}))
}

pub(super) fn set_level(cx: &Context<'_>, subject: Option<&str>, level: Option<Level>) -> Planned {
    cx.require_writable(subject)?;
    let key = Key::Config { subject: subject.map(str::to_owned) };
    if level.is_none() {
        require_own_level(cx, subject)?;
        return Ok((cx.catalog.tombstones(&key), json!({"compatibilityLevel": cx.catalog.level(subject)})));
    }
    subject.map_or(Ok(()), |_| cx.require_room())?;
    let value = ConfigValue { subject: subject.map(str::to_owned), level };
    Ok((vec![cx.catalog.put(&key, &value)], json!({"compatibility": level})))
}

pub(super) fn set_mode(cx: &Context<'_>, subject: Option<&str>, mode: Option<Mode>, is_forced: bool) -> Planned {
    let (key, before) = (Key::Mode { subject: subject.map(str::to_owned) }, cx.catalog.mode(subject));
    let Some(mode) = mode else {
        require_own_mode(cx, subject)?;
        return Ok((cx.catalog.tombstones(&key), json!({"mode": before})));
    };
    subject.map_or(Ok(()), |_| cx.require_room())?;
    if mode == Mode::Import && before != Mode::Import && !is_forced {
        let concerned = cx.catalog.subjects.iter().filter(|(name, _)| subject.is_none_or(|subject| subject == *name));
        if concerned.flat_map(|(_, versions)| versions.values()).any(|version| !version.is_deleted) {
            return Code::NotPermitted.refuse("Cannot import since found existing subjects. Set force=true to go on.");
        }
    }
    let value = ModeValue { subject: subject.map(str::to_owned), mode };
    Ok((vec![cx.catalog.put(&key, &value)], json!({"mode": mode})))
}

fn require_describe(cx: &Context<'_>, subject: &str) -> Result<(), RegistryError> {
    let is_allowed = cx.may_read(subject) || (cx.access)(Operation::DescribeConfigs, topic_of(subject));
    if is_allowed { Ok(()) } else { cx.require(Operation::Describe, topic_of(subject)) }
}

fn require_own_level(cx: &Context<'_>, subject: Option<&str>) -> Result<(), RegistryError> {
    match subject.filter(|name| !cx.catalog.levels.contains_key(&Some((*name).to_owned()))) {
        Some(name) => Code::LevelNotSet.refuse(format!("Subject '{name}' has no compatibility level of its own.")),
        None => Ok(()),
    }
}

fn require_own_mode(cx: &Context<'_>, subject: Option<&str>) -> Result<(), RegistryError> {
    match subject.filter(|name| !cx.catalog.modes.contains_key(&Some((*name).to_owned()))) {
        Some(name) => Code::ModeNotSet.refuse(format!("Subject '{name}' has no mode of its own.")),
        None => Ok(()),
    }
}
