//! Finds the credential against which a login is checked. An unknown user gets a decoy, a made-up credential that looks
//! like a real one (security S7).
//!
//! The made-up salts derive from a *decoy secret*, which is stored when the first user is created. The secret is a hash
//! of the proposing broker's random seed, and never changes.
//!
//! The broker refuses any login as `ANONYMOUS`. That is the principal of clients without a login, and it is a super
//! user while an operator adds logins and ACLs to a running cluster.
//!
//! A broker proposes the users of `initial.users.file` once the cluster's feature level is finalized, and retries each
//! second. At its start, it waits up to 10 s for the users to exist before it serves clients. During an unfinalized
//! upgrade it does not wait.
//!
//! The users from JAAS are set at every start instead, as Kafka's operators expect. Such a user keeps its salt, so an
//! unchanged password gives the same credential. The start then writes nothing to the metadata, and ends no login
//! session.

use millrace_metadata::Image;
use millrace_metadata::config::INITIAL_USERS_FILE;
use millrace_metadata::membership::Feature;
use millrace_metadata::security::{Credential, Security};
use millrace_mutation::mutation;
use millrace_protocol::scram;
use millrace_types::{Principal, ScramMechanism};

use super::decision::{Evidence, Identity};

/// A decoy imitates one of the first this many credentials. The bound keeps a login cheap in a cluster of many users.
const DECOY_MODELS: usize = 64;

/// The length of a decoy's salt in a cluster without users.
const SALT_LEN: usize = 32;

/// Java's client writes its salts with these characters only.
const JAVA_ALPHABET: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// Returns the credential that the cluster stores for a password. `salted` is that password after PBKDF2 with `salt` and
/// `iterations` (security S5).
#[must_use]
pub fn derive_credential(mechanism: ScramMechanism, salted: &[u8], salt: Vec<u8>, iterations: u32) -> Credential {
    let scram::Keys { stored_key, server_key } = scram::Keys::of(mechanism, salted);
    Credential { salt, iterations, stored_key, server_key }
}

/// Whether `image` has the users of the cluster. Before that, a right password would be refused as wrong.
///
/// A broker has no users until it has loaded the metadata. A new cluster has none until it has created those of
/// `initial.users.file`.
#[must_use]
#[mutation(RefuseBeforeReady => true)]
pub fn is_ready(image: &Image) -> bool {
    let expects_users = image.local().config.configured(INITIAL_USERS_FILE).is_some_and(|file| !file.is_empty());
    let awaits_users = expects_users && !image.security().has_had_users();
    !image.cluster_id().is_empty() && !awaits_users
}

/// Returns the reason why [`is_ready`] is false. Waiting does not help in an upgraded cluster, since the command that
/// finalizes it needs a login too.
#[must_use]
pub fn why_not_ready(image: &Image) -> &'static str {
    if image.cluster_id().is_empty() || image.membership().supports(Feature::Security) {
        return "the broker has not loaded its users yet";
    }
    "the cluster has no users until it is finalized. A new one needs all its brokers for that. For an upgraded one, \
     start the brokers without logins, and run `millrace cluster finalize`"
}

/// Whether a login may result in this user. `ANONYMOUS` is the user of all clients without a login, and it is a super
/// user while a running cluster is being secured.
#[mutation(LogInAsAnonymous => true)]
pub(super) fn may_log_in(user: &str) -> bool {
    !user.is_empty() && !Principal::user(user).is_anonymous()
}

/// The credential against which a login is checked.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) mechanism: ScramMechanism,
    pub(super) credential: Credential,
    /// False for a decoy, with which no login succeeds.
    pub(super) is_real: bool,
}

impl Candidate {
    /// Returns the credential of `user` for `mechanism`, or else a decoy.
    pub(super) fn find(security: &Security, user: &str, mechanism: ScramMechanism) -> Self {
        // The decoy is made for known users too, so that both take the same time.
        let decoy = decoy(security, user, mechanism);
        let real = if may_log_in(user) { security.credential(user, mechanism) } else { None };
        Self { mechanism, is_real: real.is_some(), credential: real.cloned().unwrap_or(decoy) }
    }

    /// Returns the reason for which a password does not fit.
    pub(super) const fn reason(&self) -> &'static str {
        if self.is_real { "wrong password" } else { "the user has no credential for this mechanism" }
    }

    /// Returns the identity of a client that has proved that it knows the password.
    pub(super) fn into_identity(self, user: &str) -> Identity {
        Identity { principal: Principal::user(user), evidence: Evidence::Credential(self.mechanism, self.credential) }
    }
}

/// Makes up a credential. An unauthenticated client sees its salt and its iterations, so these imitate those of a real
/// user. They are the same at each attempt and on each broker.
fn decoy(security: &Security, user: &str, mechanism: ScramMechanism) -> Credential {
    let seed = decoy_seed(security, user, mechanism);
    let model = model(security, mechanism, &seed);
    let blocks = (0..=u8::MAX).flat_map(|block| scram::hmac(ScramMechanism::Sha512, &seed, &[block]));
    let mut salt: Vec<u8> = blocks.take(model.map_or(SALT_LEN, |model| model.salt.len())).collect();
    if model.is_some_and(|model| model.salt.iter().all(|byte| JAVA_ALPHABET.contains(byte))) {
        for byte in salt.iter_mut() {
            *byte = JAVA_ALPHABET[usize::from(*byte) % JAVA_ALPHABET.len()];
        }
    }
    let key = || vec![0; mechanism.key_len()].into();
    let iterations = model.map_or(ScramMechanism::MIN_ITERATIONS, |model| model.iterations);
    Credential { salt, iterations, stored_key: key(), server_key: key() }
}

/// Returns bytes that depend on the name, and that an unauthenticated client cannot compute.
#[mutation(OneDecoyForAll => security.decoy_secret().to_vec())]
fn decoy_seed(security: &Security, user: &str, mechanism: ScramMechanism) -> Vec<u8> {
    scram::hmac(ScramMechanism::Sha256, security.decoy_secret(), format!("{mechanism} {user}").as_bytes())
}

/// Chooses the credential that a decoy imitates. Each one is ranked by a hash of its own, so a new user changes only few
/// decoys.
fn model<'a>(security: &'a Security, mechanism: ScramMechanism, seed: &[u8]) -> Option<&'a Credential> {
    // FNV-1a, which gives the same ranks in every release.
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let rank = |name: &str| name.as_bytes().iter().chain(seed).fold(0xcbf2_9ce4_8422_2325, mix);
    let models = security.credentials().take(DECOY_MODELS);
    models.max_by_key(|user| (user.mechanism == mechanism, rank(&user.name))).map(|user| &user.credential)
}
