//! Lists the effects of a link without changing anything, and starts a link (rule E1).

use futures_util::future::LocalBoxFuture;
use millrace_ask::Brokers;
use millrace_client::ClientConfig;
use millrace_client::core::raw::Target;
use millrace_metadata::adoption::{AdoptionCommand, FenceAcl, Link, MirrorTopic};
use millrace_metadata::security::{Authorizer, super_users};
use millrace_metadata::{Carrier, check_link};
use millrace_types::acl::{Acl, Operation, ResourceType};

use crate::change::scope::{Scope, compile, returned};
pub use crate::change::topics::LeftOut;
use crate::change::{propose, security, topics};
use crate::error::{Error, Result, lines, some_of};
use crate::host::Here;
use crate::source::{self, Cluster};

/// With a lower `delete.retention.ms`, a first copy may well stop as stale (rule E8).
const SHORT_DELETE_RETENTION_MS: i64 = 3_600_000;

const NOT_CARRIED: [&str; 5] = [
    "SCRAM passwords, which the source does not reveal: set them here",
    "Kerberos, delegation tokens, super users and certificates: configure the logins here",
    "transactional ids and their epochs: transactional producers restart, and only a fence stops one at the source",
    "the members and the settings of groups: members join again",
    "the locks of share groups: records may be delivered again",
];

/// The effects of a link.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The source's cluster id.
    pub cluster_id: String,
    /// The number of the source's running brokers.
    pub brokers: usize,
    /// The topics that are mirrored.
    pub topics: Vec<PlannedTopic>,
    /// The bytes of all these topics.
    pub bytes: Option<u64>,
    /// The number of groups with offsets in these topics.
    pub groups: usize,
    /// The number of ACLs that are copied.
    pub acls: usize,
    /// The number of entities whose quotas are copied.
    pub quotas: usize,
    /// The topics that are not mirrored, because their names exist here.
    pub existing: Vec<String>,
    /// The settings that do not apply here.
    pub left_out: Vec<LeftOut>,
    /// The SCRAM users that need a password here before a promotion.
    pub missing_users: Vec<String>,
    /// The permissions that the link's user lacks at the source.
    pub missing_permissions: Vec<String>,
    /// The reasons why the link cannot start.
    pub obstacles: Vec<String>,
    /// Other faults and risks.
    pub warnings: Vec<String>,
    /// The things that no link carries.
    pub not_carried: Vec<String>,
}

/// A topic of a [`Plan`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedTopic {
    /// The name.
    pub name: String,
    /// The number of partitions.
    pub partitions: usize,
    /// The bytes of one replica on the source's disks, if the source tells them.
    pub bytes: Option<u64>,
}

/// Checks the addresses of a source, before anything connects to them.
pub fn check_addresses(addresses: &[String]) -> Result<()> {
    if !(1..=Link::MAX_ADDRESSES).contains(&addresses.len()) {
        return Err(Error::Invalid(format!("name 1 to {} addresses of the source", Link::MAX_ADDRESSES)));
    }
    addresses.iter().try_for_each(|address| match ClientConfig::new(address).validate() {
        Ok(()) if !address.contains([',', ' ']) => Ok(()),
        // The client's message tells where the protocol belongs.
        Err(error) if address.contains("://") => Err(Error::Invalid(error.to_string())),
        _ => Err(Error::Invalid(format!("the address `{address:.300}` is not of the form HOST:PORT"))),
    })
}

/// Reads the source, and lists the effects of a link to it.
pub fn plan<'a>(source: &'a dyn Brokers, here: &'a dyn Here, pattern: &'a str) -> LocalBoxFuture<'a, Result<Plan>> {
    Box::pin(async move {
        compile(pattern)?;
        let cluster = source::cluster_with_operations(source).await?;
        let scope = Scope::new(here, &cluster.id, pattern)?;
        check_link(&scope.image, &link("plan", &["plan".to_owned()], pattern, &cluster.id))?;
        let mut plan = Plan {
            cluster_id: cluster.id.clone(),
            brokers: cluster.brokers.len(),
            existing: scope.existing(&cluster),
            not_carried: NOT_CARRIED.map(str::to_owned).into(),
            ..Plan::default()
        };
        let names = scope.followed(&cluster);
        let mut errors = plan.add_topics(source, &scope, &cluster, &names).await?;
        let (groups, unread) = source::groups_in_use(source, &cluster, &names).await;
        plan.groups = groups.iter().filter(|group| !group.offsets.is_empty()).count();
        errors.extend(unread);
        errors.extend(plan.add_acls(source, &scope).await.err());
        errors.extend(source::quotas(source).await.map(|all| plan.quotas = all.map_or(0, |all| all.len())).err());
        errors
            .extend(security::missing_users(source, &scope.image).await.map(|users| plan.missing_users = users).err());
        let (forbidden, others): (Vec<_>, Vec<_>) =
            errors.iter().partition(|error| matches!(error, Error::Forbidden(..)));
        plan.missing_permissions = lines(forbidden);
        plan.warnings.extend(lines(others));
        plan.warnings.extend(looks_like_glob(pattern));
        plan.warnings.extend(returned(scope.image.topics().filter(|topic| scope.has_adopted(topic))));
        if cluster.topics.is_empty() && !plan.missing_permissions.is_empty() {
            let text =
                "the link's user sees no topic at the source: it needs the permissions READ and DESCRIBE_CONFIGS";
            plan.obstacles = std::iter::once(text.to_owned()).chain(plan.missing_permissions.clone()).collect();
        } else if names.is_empty() && plan.existing.is_empty() {
            plan.warnings
                .push(format!("no topic to mirror matches {pattern:?}, or the link's user lacks DESCRIBE on it"));
        }
        Ok(plan)
    })
}

/// Creates or changes the link, unless its plan has an obstacle.
pub fn start<'a>(
    source: &'a dyn Brokers,
    here: &'a dyn Here,
    name: &'a str,
    addresses: &'a [String],
    pattern: &'a str,
) -> LocalBoxFuture<'a, Result<Plan>> {
    Box::pin(async move {
        let plan = plan(source, here, pattern).await?;
        if !plan.obstacles.is_empty() {
            return Err(Error::Refused(plan.obstacles));
        }
        propose(here, AdoptionCommand::Link(link(name, addresses, pattern, &plan.cluster_id))).await?;
        Ok(plan)
    })
}

fn link(name: &str, addresses: &[String], pattern: &str, cluster_id: &str) -> Link {
    Link { name: name.into(), addresses: addresses.into(), pattern: pattern.into(), cluster_id: cluster_id.into() }
}

fn looks_like_glob(pattern: &str) -> Option<String> {
    let is_plain = !pattern.contains(['\\', '[', '(', '{']);
    let text = "the pattern is a regular expression: write `orders.*` for `orders*`, and `a|b` for `a,b`";
    (is_plain && pattern.replace(".*", "").contains(['*', ','])).then(|| text.to_owned())
}

fn may_become_stale(topics: &[MirrorTopic]) -> Option<String> {
    let at_risk = |topic: &MirrorTopic| {
        let retention: i64 = topic.configs.get("delete.retention.ms")?.parse().ok()?;
        let is_compacted = topic.configs.get("cleanup.policy")?.contains("compact");
        (is_compacted && retention < SHORT_DELETE_RETENTION_MS).then(|| topic.name.clone())
    };
    let names: Vec<String> = topics.iter().filter_map(at_risk).collect();
    let text = "a compacted topic stops if its copy takes longer than delete.retention.ms: raise it at the source for";
    (!names.is_empty()).then(|| format!("{text} {}", some_of(&names)))
}

impl Plan {
    /// Returns the faults of single topics. They are obstacles if no topic can be copied.
    async fn add_topics(
        &mut self,
        source: &dyn Brokers,
        scope: &Scope,
        cluster: &Cluster,
        names: &[&str],
    ) -> Result<Vec<Error>> {
        let wanted = topics::read(source, &scope.image, cluster, names).await?;
        let (carrier, mut errors) = (Carrier::new(&scope.image), wanted.errors);
        let is_unreadable = |name: &str| cluster.topics.get(name).is_some_and(|topic| topic.forbids(Operation::Read));
        let unreadable = names.iter().filter(|name| is_unreadable(name));
        errors.extend(unreadable.map(|name| Error::Forbidden(Operation::Read, format!("topic {name}"))));
        let mut can_copy = names.is_empty();
        for topic in &wanted.topics {
            match carrier.check(topic) {
                Ok(()) => can_copy |= !is_unreadable(&topic.name),
                Err(error) => errors.push(Error::refused(format!("{}: {}", topic.name, error.message))),
            }
        }
        if !can_copy {
            self.obstacles = lines(&errors);
        }
        self.warnings.extend(may_become_stale(&wanted.topics));
        let sizes = source::sizes(source, cluster).await.map_err(|error| errors.push(error)).ok();
        let row = |&name: &&str| PlannedTopic {
            name: name.to_owned(),
            partitions: cluster.topics.get(name).map_or(0, |topic| topic.leaders.len()),
            bytes: sizes.as_ref().and_then(|sizes| sizes.get(name).copied()),
        };
        self.topics = names.iter().map(row).collect();
        self.bytes = self.topics.iter().try_fold(0_u64, |sum, topic| sum.checked_add(topic.bytes?));
        self.left_out = wanted.left_out;
        Ok(errors)
    }

    async fn add_acls(&mut self, source: &dyn Brokers, scope: &Scope) -> Result<()> {
        let (config, acls) = (&scope.image.local().config, source::acls(source, Target::Any).await?);
        let has_authorizer = acls.is_some();
        let acls: Vec<Acl> = acls.into_iter().flatten().filter(security::followed_acls(scope)).collect();
        self.acls = acls.len();
        let fences = acls.iter().filter(|acl| **acl == security::fence_acl(&acl.resource_name, FenceAcl::DenyWrite));
        let is_known = |name: &str| scope.image.topic(name).is_some_and(|ours| security::fence_of(ours).count() > 0);
        let fenced: Vec<&str> = fences.map(|acl| acl.resource_name.as_str()).filter(|name| !is_known(name)).collect();
        if !fenced.is_empty() {
            self.warnings.push(format!(
                "the source denies everyone to write to {}, and so will this cluster: if an earlier --fence has left \
                 these ACLs, delete them there",
                some_of(&fenced)
            ));
        }
        let is_of_cluster = |acl: &Acl| acl.resource_type == ResourceType::Cluster;
        if Authorizer::of(config).is_enabled()
            && super_users(config).is_empty()
            && acls.iter().any(is_of_cluster)
            && !scope.image.security().acls().iter().any(is_of_cluster)
        {
            let text = "the source's ACLs of the cluster could lock you out here: first allow yourself ALL on this \
                        cluster with `millrace acl add`, or set super.users";
            self.obstacles.push(text.to_owned());
        }
        let warning = match (Authorizer::of(config).is_enabled(), config.flag("allow.everyone.if.no.acl.found")) {
            (false, _) if has_authorizer => {
                "the source's ACLs are not enforced here, so anyone can read the mirrors: set authorizer.class.name"
            }
            (true, false) if !has_authorizer => "the source has no authorizer, so its clients need new ACLs here",
            (true, true) if self.acls > 0 => {
                "allow.everyone.if.no.acl.found no longer applies here to the resources that get the source's ACLs"
            }
            _ => return Ok(()),
        };
        self.warnings.push(warning.to_owned());
        Ok(())
    }
}
