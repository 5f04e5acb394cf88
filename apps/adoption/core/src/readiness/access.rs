//! Finds the clients that could log in and work at the source, and cannot here.

use std::collections::BTreeSet;

use millrace_client::core::raw::Target;
use millrace_host::Brokers;
use millrace_metadata::Image;
use millrace_metadata::config::{
    ALLOW_EVERYONE_IF_NO_ACL_FOUND, LISTENER_SECURITY_PROTOCOL_MAP, LISTENERS, SASL_ENABLED_MECHANISMS,
    SSL_CLIENT_AUTH, SUPER_USERS,
};
use millrace_metadata::security::check_user_name;
use millrace_types::acl::{ANY_USER, Acl, Permission, ResourceType};

use super::checks::CheckResults;
use super::condition::Condition;
use super::limits;
use super::setup::of_cluster;
use crate::change::scope::Scope;
use crate::change::security::{fence_of, followed_acls, has_acl, missing_users};
use crate::error::Error;
use crate::source::{self, Cluster, Config, Group};

/// The source's settings for logins and permissions.
pub(crate) struct Access {
    /// The settings of a broker, unless they cannot be read.
    pub(crate) config: Option<Config>,
    /// The ACLs, unless they cannot be read. `Some(None)` if the source has no authorizer.
    pub(crate) acls: Option<Option<Vec<Acl>>>,
    /// The SCRAM users that have no password here.
    pub(crate) missing_users: Vec<String>,
}

/// Adds the conditions about the clients of `topics` and `groups`.
pub(crate) async fn look(
    source: &dyn Brokers,
    scope: &Scope,
    cluster: &Cluster,
    topics: &[&str],
    groups: &[Group],
    checks: &mut CheckResults<'_>,
) -> Access {
    let image = &*scope.image;
    let config = checks.ok(Condition::Limits, source::broker_config(source, cluster).await);
    let acls = of_cluster(checks, Condition::Source, source::acls(source, Target::Any).await);
    let missing_users = of_cluster(checks, Condition::Source, missing_users(source, image).await).unwrap_or_default();
    for name in &missing_users {
        let refusal = |why: String| Error::refused(format!("user {name:.300} needs another name: {why}"));
        match check_user_name(name) {
            Ok(()) => checks.add(Condition::Logins, [name.clone()]),
            Err(error) => checks.fail(Condition::Logins, [refusal(error.message)]),
        }
    }
    checks.add(Condition::Limits, config.iter().flat_map(|config| limits::differences(config, image)));
    checks.add(Condition::Mechanisms, config.iter().flat_map(mechanisms));

    let fences: BTreeSet<Acl> = image.unsorted_topics().flat_map(|topic| fence_of(topic)).collect();
    let theirs = || acls.iter().flatten().flatten().filter(|acl| !fences.contains(acl));
    let follows = followed_acls(scope);
    let allowed = theirs().filter(|acl| acl.permission == Permission::Allow && follows(acl));
    let is_enforced = image.authorizer().is_enabled();
    for name in outsiders(image, allowed).filter(|name| !missing_users.contains(name)) {
        // A certificate or a token can have any name, so nothing proves that this one cannot log in.
        let is_sure = is_enforced && !name.contains('=') && !has_outside_logins(image);
        let condition = if is_sure { Condition::Logins } else { Condition::Mechanisms };
        checks.add(condition, [format!("{name} has ACLs at the source, and no password here")]);
    }

    let is_open = match &acls {
        Some(Some(_)) => config.as_ref().is_some_and(|config| {
            allows_everyone(config).unwrap_or_else(|| config.hides(ALLOW_EVERYONE_IF_NO_ACL_FOUND.name))
        }),
        acls => acls.is_some(),
    };
    if is_open && is_enforced && !image.authorizer().allows_everyone() {
        let both = || theirs().chain(image.security().acls().iter());
        let of_topic = has_acl(both(), ResourceType::Topic);
        let of_group = has_acl(both(), ResourceType::Group);
        checks.add(
            Condition::OpenAccess,
            topics.iter().filter(|name| !of_topic(name)).map(|name| format!("topic {name}")),
        );
        let groups = groups.iter().filter(|group| !group.offsets.is_empty() && !of_group(&group.id));
        checks.add(Condition::OpenAccess, groups.map(|group| format!("group {}", group.id)));
    }
    Access { config, acls, missing_users }
}

/// Whether the source allows everyone on a resource without ACLs, if its settings prove either.
///
/// Kafka lists the keys of its authorizer without their values. If it lists another one of them, it would list this one.
pub(crate) fn allows_everyone(config: &Config) -> Option<bool> {
    match config.values.get(ALLOW_EVERYONE_IF_NO_ACL_FOUND.name) {
        Some(value) => Some(value.trim().eq_ignore_ascii_case("true")),
        None => (!config.hides(ALLOW_EVERYONE_IF_NO_ACL_FOUND.name) && config.hides(SUPER_USERS.name)).then_some(false),
    }
}

/// Whether the source has set that key, to a value that it does not show.
pub(crate) fn hides_allow_everyone(config: &Config) -> bool {
    config.hides(ALLOW_EVERYONE_IF_NO_ACL_FOUND.name)
}

/// The reason why ACLs do not stop the source's writers, if there is one.
pub(crate) fn against_fence(config: Option<&Config>, has_authorizer: bool) -> Option<String> {
    let names_iam = |(key, value): (&String, &String)| {
        let is_about_logins = key.ends_with(SASL_ENABLED_MECHANISMS.name) || key == LISTENERS.name;
        is_about_logins && value.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| word == "IAM")
    };
    if config.is_some_and(|config| config.values.iter().any(names_iam)) {
        return Some("the source takes logins by AWS IAM, whose clients ignore Kafka's ACLs".to_owned());
    }
    (!has_authorizer).then(|| "the source has no authorizer".to_owned())
}

/// The users that `acls` name, and that are unknown here.
fn outsiders<'a>(image: &Image, acls: impl Iterator<Item = &'a Acl>) -> impl Iterator<Item = String> {
    let mut names: BTreeSet<&str> = acls.map(|acl| acl.principal.as_str()).collect();
    names.retain(|name| ![ANY_USER, "User:ANONYMOUS"].contains(name));
    image.authorizer().super_users().iter().for_each(|name| _ = names.remove(name.as_str()));
    let mut names: BTreeSet<String> =
        names.into_iter().map(|name| name.trim_start_matches("User:").to_owned()).collect();
    image.security().credentials().for_each(|known| _ = names.remove(known.name.as_str()));
    names.into_iter()
}

fn has_outside_logins(image: &Image) -> bool {
    let config = &image.local().config;
    config.get(SSL_CLIENT_AUTH) != "none" || config.get(SASL_ENABLED_MECHANISMS).iter().any(|one| one == "OAUTHBEARER")
}

/// The source's ways to log in, other than SCRAM.
fn mechanisms(config: &Config) -> BTreeSet<String> {
    let values =
        |suffix: &'static str| config.values.iter().filter(move |(key, _)| key.ends_with(suffix)).map(|row| row.1);
    let listed = |key| values(key).flat_map(|list| list.split(',')).map(str::trim);
    let map: Vec<(&str, &str)> =
        listed(LISTENER_SECURITY_PROTOCOL_MAP.name).filter_map(|pair| pair.split_once(':')).collect();
    let protocol = |listener: &str| {
        let name = listener.split(':').next().unwrap_or_default();
        map.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map_or(name, |row| row.1).to_ascii_uppercase()
    };
    let protocols: Vec<String> = listed(LISTENERS.name).map(protocol).collect();
    let has = |part: &str| protocols.iter().any(|protocol| protocol.contains(part));
    let sasl = listed(SASL_ENABLED_MECHANISMS.name)
        .filter(|name| has("SASL") && !name.is_empty() && !name.starts_with("SCRAM"));
    let certificates = has("SSL") && values(SSL_CLIENT_AUTH.name).any(|auth| !auth.eq_ignore_ascii_case("none"));
    sasl.map(|name| format!("SASL {name}")).chain(certificates.then(|| "client certificates".to_owned())).collect()
}
