//! `AlterUserScramCredentials` (KIP-554), and the first users of a cluster.

use millrace_mutation::mutation;
use millrace_types::ErrorCode;

use super::{Plan, change, over_limit};
use crate::image::Image;
use crate::outcome::{ItemError, Outcome};
use crate::plan::duplicates;
use crate::security::{
    DecoySecret, InitialUsers, Security, SecurityChange, SecurityResult, UserChange, UserCredential, check_user_name,
};
use crate::topic_ids::TopicIds;

/// The most credentials of a cluster.
const MAX_CREDENTIALS: usize = 50_000;

/// The sender has checked the lists too, but another broker may have registered its own since.
pub(super) fn delete_unlisted(image: &Image, name: &str) -> Plan {
    let is_listed = image.brokers().values().any(|broker| broker.lists_user(name));
    let own = image.security().credentials().filter(|user| !is_listed && user.name == name);
    let removal = change(own.map(|user| (user.name.clone(), user.mechanism)), SecurityChange::RemoveCredentials);
    let result = SecurityResult::Altered(vec![Ok(removal.is_some())]);
    (Vec::from_iter(removal), result)
}

pub(super) fn alter(security: &Security, ids: &TopicIds, users: &[UserChange]) -> Plan {
    let twice = duplicates(users.iter().map(|user| &user.name));
    let mut set = Vec::new();
    let mut removed = Vec::new();
    let mut count = security.credential_count();
    let mut alter_one = |user: &UserChange| {
        let UserChange { name, credentials } = user;
        // As in Kafka, the error of a single change comes before that of a repetition.
        let after = check(security, user, count)?;
        if twice.contains(name) || !duplicates(credentials.iter().map(|(mechanism, _)| mechanism)).is_empty() {
            let text = "A user credential cannot be altered twice in the same request";
            return Err(ItemError::new(ErrorCode::DuplicateResource, text));
        }
        count = after;
        let before = set.len() + removed.len();
        removed.extend(user.outdates(security).map(|other| (name.clone(), other)));
        for (mechanism, credential) in credentials {
            let name = name.clone();
            let mechanism = *mechanism;
            match credential {
                // Setting an equal credential changes nothing, so it ends no session of this user.
                Some(credential) if security.credential(&name, mechanism) == Some(credential) => {}
                Some(credential) => set.push(UserCredential { name, mechanism, credential: credential.clone() }),
                None => removed.push((name, mechanism)),
            }
        }
        Ok(set.len() + removed.len() > before)
    };
    let outcomes = users.iter().map(&mut alter_one).collect();
    let mut changes = set_credentials(security, ids, set);
    changes.extend(change(removed, SecurityChange::RemoveCredentials));
    (changes, SecurityResult::Altered(outcomes))
}

/// Checks the changes of one user in a cluster with `count` credentials, and returns the count after them.
fn check(security: &Security, UserChange { name, credentials }: &UserChange, mut count: usize) -> Outcome<usize> {
    check_user_name(name)?;
    for (mechanism, credential) in credentials {
        let exists = security.credential(name, *mechanism).is_some();
        match credential {
            Some(credential) => {
                credential.check(*mechanism)?;
                count += usize::from(!exists);
            }
            None if exists => count = count.saturating_sub(1),
            None => {
                let text = "Attempt to delete a user credential that does not exist";
                return Err(ItemError::new(ErrorCode::ResourceNotFound, text));
            }
        }
    }
    if count > MAX_CREDENTIALS {
        return over_limit(format!("A cluster can have at most {MAX_CREDENTIALS} credentials"));
    }
    Ok(count)
}

pub(super) fn create_initial(security: &Security, ids: &TopicIds, initial: InitialUsers) -> Plan {
    let created = needs_initial_users(security);
    let changes = if created { set_credentials(security, ids, initial.users) } else { Vec::new() };
    (changes, SecurityResult::InitialUsers { created })
}

/// Whether the users of a broker's file are created. A cluster that has had a user ignores the file, so that a broker's
/// start does not restore an old password or a deleted user.
#[mutation(InitialUsersAgain => true)]
fn needs_initial_users(security: &Security) -> bool {
    !security.has_had_users()
}

/// Returns the changes that store `users`. The cluster's first user brings the secret for the salts of unknown users.
fn set_credentials(security: &Security, ids: &TopicIds, users: Vec<UserCredential>) -> Vec<SecurityChange> {
    let is_first = !users.is_empty() && !security.has_had_users();
    let decoy = is_first.then(|| SecurityChange::SetDecoySecret(DecoySecret(ids.secret())));
    decoy.into_iter().chain(change(users, SecurityChange::SetCredentials)).collect()
}
