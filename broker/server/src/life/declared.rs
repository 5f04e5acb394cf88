//! Creates the topics of `initial.topics` and the users of Kafka's JAAS settings, at each start.
//!
//! All brokers of a cluster may do this at once: a topic is created only if it is missing, and each broker derives the
//! same credential from a password.
//!
//! A topic with more replicas than there are brokers is created once enough brokers have joined. If a client's metadata
//! request creates a listed topic first, the topic still gets the settings from the list.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::config::BrokerConfig;
use millrace_metadata::membership::Feature;
use millrace_metadata::security::{
    InitialUsers, Security, SecurityCommand, SecurityResult, UserChange, UserCredential,
};
use millrace_metadata::{Broker, Command, CommandResult, CreateTopics, Image, ItemError, NewTopic, initial_topics};
use millrace_node::login::derive_credential;
use millrace_protocol::scram;
use millrace_types::shell::fill;
use millrace_types::{DirectoryId, Doubling, ErrorCode, ScramMechanism, Secret, TopicPartition};

use super::reminder::WarningTimer;
use crate::config::Config;
use crate::error::StartError;
use crate::own_client::metadata::submit;
use crate::random;
use crate::state::ServerState;

/// How often the leaders of the topics are checked, and the first delay after a failed attempt.
const INTERVAL: Duration = Duration::from_millis(2);

/// The delays between the attempts.
const DELAYS: Doubling = Doubling { first: INTERVAL, longest: Duration::from_secs(1) };

/// The longest delay of the start. It has a limit, since the missing brokers may be started only when this one is ready.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The part of `TIMEOUT` for which a new cluster may lack brokers, or not be finalized.
const BROKERS_TIMEOUT: Duration = Duration::from_secs(10);

const OWN_USERS: &str = "the JAAS settings have no effect, since the cluster got its users in another way: remove them";

/// The users and topics that this start has not created or found yet.
struct Pending {
    users: BTreeMap<String, Secret>,
    topics: Vec<NewTopic>,
    /// All users of the settings.
    listed: BTreeSet<String>,
}

/// The entry for this broker's registration, by which the others know whom it still lists.
pub(super) fn registration(config: &Config) -> Option<(String, String)> {
    let names: Vec<_> = config.jaas.users.keys().map(String::as_str).collect();
    (!names.is_empty()).then(|| (Broker::JAAS_USERS.to_owned(), names.join(",")))
}

/// Drops JAAS settings that would stop a working broker or lock its users out. Release 0.1.3 ignored them.
pub(super) fn settle_users(
    config: &mut Config,
    stored: Option<&Image>,
    own: Option<DirectoryId>,
) -> Result<(), StartError> {
    let security = stored.map(Image::security);
    if let Some(fault) = config.jaas.fault.take() {
        if security.is_none_or(|all| all.credentials().any(|user| is_declared(all, user))) {
            return Err(StartError::Contradiction(fault));
        }
    } else if !config.jaas.users.is_empty() && security.is_some_and(|all| has_own_users(all, &config.jaas.users)) {
        tracing::warn!("{OWN_USERS}");
    } else {
        return stored.map_or(Ok(()), |image| check_empty_list(config, image, own));
    }
    let implied = std::mem::take(&mut config.jaas).keys;
    config.broker =
        BrokerConfig::gather(config.broker.iter().filter(|(key, _)| !implied.iter().any(|one| one == key))).0;
    Ok(())
}

/// Refuses settings that have lost their last user, who could still log in. A forgotten mount looks the same, and must
/// not delete all users.
fn check_empty_list(config: &Config, image: &Image, own: Option<DirectoryId>) -> Result<(), StartError> {
    // A broker that has never had a list may serve the users that another broker lists.
    let had_list =
        image.brokers().values().any(|one| Some(one.directory) == own && one.policy.contains_key(Broker::JAAS_USERS));
    let is_emptied =
        config.jaas.lacks_users && (had_list || image.brokers().len() <= 1 || !config.jaas.keys.is_empty());
    let security = image.security();
    let Some(user) = security.credentials().find(|user| is_emptied && is_declared(security, user)) else {
        return Ok(());
    };
    let name = &user.name;
    // The other brokers may have lost their lists too, which the stored metadata do not show.
    let text = format!(
        "the JAAS settings list no user any more, but {name} could still log in here: list at least one user. If no \
         broker needs {name}, start with the former settings and run `millrace user delete NAME` first"
    );
    Err(StartError::Contradiction(fill(&text, &[("NAME", name)])))
}

/// Waits until the users exist and the topics have leaders. The attempts go on in the background after a timeout.
pub(super) async fn create(shared: &Arc<ServerState>, config: &Config) {
    let topics = initial_topics(&config.broker).unwrap_or_default();
    let image = shared.node.directory.image();
    let listed = config.jaas.users.keys().cloned().collect::<BTreeSet<_>>();
    if listed.is_empty()
        && let Some(user) = unlisted(&image).pop_first()
    {
        tracing::warn!(user, "no JAAS settings apply, so their users stay until you delete them");
    }
    if topics.is_empty() && config.jaas.users.is_empty() {
        return;
    }
    // The start has already waited for the leaders of existing topics.
    let topics: Vec<NewTopic> = topics.into_iter().filter(|topic| image.topic(&topic.name).is_none()).collect();
    let mut pending = Pending { users: config.jaas.users.clone(), topics: topics.clone(), listed };
    let wait = async {
        if topics.iter().any(|topic| topic.replication_factor == -1) {
            until_complete(shared, config).await;
        }
        // A broker that is alone does not wait for the further brokers that a topic's replicas need.
        if shared.peers.has_other_brokers() || topics.iter().all(|topic| topic.replication_factor <= 1) {
            pending.complete(shared).await;
        } else if let Some(reason) = pending.attempt(shared).await {
            tracing::warn!(reason, "cannot create all initial topics and users yet; the broker keeps trying");
        }
        while topics.iter().any(|topic| lacks_leader(shared, &topic.name)) {
            tokio::time::sleep(INTERVAL).await;
        }
    };
    if tokio::time::timeout(TIMEOUT, wait).await.is_err() {
        tracing::warn!("some initial topics or users are not available yet; clients are served without them");
    }
    let shared = Arc::clone(shared);
    actix_rt::spawn(async move { pending.complete(&shared).await });
}

/// Waits for the brokers that the configuration names, since the default number of replicas follows the cluster's size.
async fn until_complete(shared: &ServerState, config: &Config) {
    let named = config.members.as_ref().map_or(config.peering.seeds.len(), |members| members.brokers.len());
    let end = shared.clock.instant().after(BROKERS_TIMEOUT);
    while named > 1 && shared.clock.instant() < end {
        let image = shared.node.directory.image();
        if image.brokers().len() >= named && image.membership().supports(Feature::Security) {
            return;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn lacks_leader(shared: &ServerState, name: &str) -> bool {
    let directory = &shared.node.directory;
    directory.image().topic(name).is_some_and(|topic| {
        (0..topic.partition_count())
            .any(|partition| directory.leader(&TopicPartition { topic: topic.id, partition }).is_none())
    })
}

impl Pending {
    async fn complete(&mut self, shared: &ServerState) {
        let mut reminder = WarningTimer::new(shared.clock.instant());
        let mut delay = DELAYS.first;
        while let Some(reason) = self.attempt(shared).await {
            if reminder.is_due(shared.clock.instant()) {
                tracing::warn!(reason, "waiting to create the initial topics and users");
            }
            tokio::time::sleep(delay).await;
            delay = DELAYS.after(delay);
        }
    }

    /// Returns the reason why something is still pending.
    async fn attempt(&mut self, shared: &ServerState) -> Option<String> {
        let mut reason = self.set_users(shared).await.err();
        // One command for each topic keeps the commands below the limit of partitions.
        for topic in self.topics.clone() {
            let name = topic.name.clone();
            let command = Command::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false });
            match error_of(submit(shared, command).await) {
                Some(error) if error.code != ErrorCode::TopicAlreadyExists => {
                    reason = Some(format!("`{name}` of `initial.topics`: {}", error.message));
                }
                _ => self.topics.retain(|topic| topic.name != name),
            }
        }
        reason
    }

    async fn set_users(&mut self, shared: &ServerState) -> Result<(), String> {
        while let Some((name, password)) = self.users.first_key_value() {
            let image = shared.node.directory.image();
            if has_own_users(image.security(), &self.users) {
                return Err(OWN_USERS.to_owned());
            }
            let is_first = !image.security().has_had_users();
            let users = credentials(image.security(), name, password);
            // Of several first proposals only one takes effect. So the next turn sets the same user again.
            let command = if is_first {
                SecurityCommand::CreateInitialUsers(InitialUsers { users })
            } else {
                let credentials = users.into_iter().map(|user| (user.mechanism, Some(user.credential))).collect();
                SecurityCommand::AlterUsers(vec![UserChange { name: name.clone(), credentials }])
            };
            if let Some(error) = error_of(submit(shared, Command::Security(command)).await) {
                return Err(format!("user {name}: {}", error.message));
            }
            if !is_first {
                self.users.pop_first();
            }
        }
        remove_unlisted(shared, &self.listed).await
    }
}

/// A changed credential ends the user's sessions, so all brokers derive the same salt at each start. It also marks the
/// users from JAAS. A client cannot compute it, or it could tell a user from a decoy (security S7).
fn salt(secret: &[u8], name: &str, mechanism: ScramMechanism) -> Vec<u8> {
    scram::hmac(ScramMechanism::Sha256, secret, format!("salt {mechanism} {name}").as_bytes())
}

fn is_declared(security: &Security, user: &UserCredential) -> bool {
    user.credential.salt == salt(security.decoy_secret(), &user.name, user.mechanism)
}

/// Whether the cluster got its users in another way. The first user lacks the mark for a moment, but has its password.
fn has_own_users(security: &Security, listed: &BTreeMap<String, Secret>) -> bool {
    let is_listed = |user: &UserCredential| {
        let salt = user.credential.salt.clone();
        let iterations = user.credential.iterations;
        listed
            .get(&user.name)
            .is_some_and(|password| derive(&user.name, password, user.mechanism, salt, iterations) == *user)
    };
    !(security.credentials().any(|user| is_declared(security, user)) || security.credentials().all(is_listed))
}

fn derive(name: &str, password: &Secret, mechanism: ScramMechanism, salt: Vec<u8>, iterations: u32) -> UserCredential {
    let salted = scram::salted_password(mechanism, password.expose().as_bytes(), &salt, iterations);
    let credential = derive_credential(mechanism, salted.expose(), salt, iterations);
    UserCredential { name: name.to_owned(), mechanism, credential }
}

fn credentials(security: &Security, name: &str, password: &Secret) -> Vec<UserCredential> {
    let secret = if security.has_had_users() { security.decoy_secret().to_vec() } else { random::nonce().to_vec() };
    let credential =
        |mechanism| derive(name, password, mechanism, salt(&secret, name, mechanism), ScramMechanism::MIN_ITERATIONS);
    ScramMechanism::EVERY.iter().copied().map(credential).collect()
}

/// The users from JAAS settings that no broker lists any more.
fn unlisted(image: &Image) -> BTreeSet<&str> {
    let declared = image.security().credentials().filter(|user| is_declared(image.security(), user));
    let names = declared.map(|user| user.name.as_str());
    names.filter(|name| !image.brokers().values().any(|broker| broker.lists_user(name))).collect()
}

async fn remove_unlisted(shared: &ServerState, listed: &BTreeSet<String>) -> Result<(), String> {
    let image = shared.node.directory.image();
    // A forgotten mount must not delete all users.
    for name in unlisted(&image).into_iter().filter(|name| !listed.is_empty() && !listed.contains(*name)) {
        // A broker of an earlier release registers no list, and does not know the command.
        if image.brokers().len() > 1 && !image.membership().supports(Feature::JaasUsers) {
            return Err(format!("user {name} can log in until the upgrade is finalized"));
        }
        let command = Command::Security(SecurityCommand::DeleteUnlistedUser(name.to_owned()));
        if let Some(error) = error_of(submit(shared, command).await) {
            return Err(format!("user {name} is not deleted yet: {}", error.message));
        }
    }
    Ok(())
}

fn error_of(result: CommandResult) -> Option<ItemError> {
    match result {
        CommandResult::CreatedTopics(all) => all.into_iter().find_map(|(_, outcome)| outcome.err()),
        CommandResult::Security(SecurityResult::Altered(all)) => all.into_iter().find_map(Result::err),
        CommandResult::Failed(error) => Some(error),
        _ => None,
    }
}
