//! Turns the settings, users, quotas and ACLs of a backup into commands. A value that the cluster has already stays.

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::security::{QuotaChange, SecurityCommand, UserChange, UserCredential};
use millrace_metadata::{Command, ConfigOperation, ConfigOperationKind, Image, ResourceChange, SetConfigs};

use crate::format::{Backup, settings};

/// The most items of one command.
const ITEMS_PER_COMMAND: usize = 500;

pub(super) fn configs(backup: &Backup, image: &Image) -> Vec<Command> {
    let present: BTreeMap<_, _> = settings(image).collect();
    let changes = backup.settings.iter().filter_map(|(resource, saved)| {
        let missing = saved.iter().filter(|(key, _)| present.get(resource).is_none_or(|own| !own.contains_key(*key)));
        let set: Vec<_> = missing.map(|(key, to)| (key.clone(), ConfigOperationKind::Set, Some(to.clone()))).collect();
        let resource = resource.clone();
        (!set.is_empty()).then_some(ResourceChange { resource, operation: ConfigOperation::Incremental(set) })
    });
    in_parts(changes, |resources| Command::SetConfigs(SetConfigs { resources, validate_only: false }))
}

/// The ACLs come before the users, so that no user can log in before the rules that deny it something.
pub(super) fn security(backup: &Backup, credentials: &[UserCredential], image: &Image) -> Vec<Command> {
    let security = image.security();
    let acls = backup.acls.iter().filter(|acl| !security.acls().contains(acl)).cloned();
    let quotas = backup.quotas.iter().filter(|quota| security.quotas_of(&quota.entity).is_none()).map(|quota| {
        let rates = quota.rates.iter().map(|(key, rate)| (*key, Some(*rate))).collect();
        QuotaChange { entity: quota.entity.clone(), rates }
    });
    let present: BTreeSet<_> = security.credentials().map(|user| &user.name).collect();
    let users = credentials.chunk_by(|a, b| a.name == b.name).filter_map(|own| {
        let name = own.first().map(|user| user.name.clone()).filter(|name| !present.contains(name))?;
        let credentials = own.iter().map(|user| (user.mechanism, Some(user.credential.clone()))).collect();
        Some(UserChange { name, credentials })
    });
    let commands = [
        in_parts(acls, SecurityCommand::CreateAcls),
        in_parts(quotas, |entities| SecurityCommand::AlterQuotas { entities, validate_only: false }),
        in_parts(users, SecurityCommand::AlterUsers),
    ];
    commands.into_iter().flatten().map(Command::Security).collect()
}

fn in_parts<T: Clone, C>(items: impl Iterator<Item = T>, command: impl Fn(Vec<T>) -> C) -> Vec<C> {
    items.collect::<Vec<_>>().chunks(ITEMS_PER_COMMAND).map(|part| command(part.to_vec())).collect()
}
