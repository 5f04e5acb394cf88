//! Lists the effects of a link without changing anything, and starts a link (rule E1).
//!
//! The plan also reports in advance what Millrace would refuse:
//!
//! - Topics, settings, ACLs, quotas and queues that fail when the plan tries them on a copy of Millrace's metadata.
//! - SCRAM user names longer than 255 bytes, and committed offsets with too much metadata.
//! - Groups whose id Millrace already uses for another kind of group, such as a share group in place of a consumer
//!   group.
//!
//! It lists the old protocol versions that the source still serves, and warns in advance of transactions that a
//! promotion could not carry.

mod rehearsal;
mod versions;

use futures_util::future::LocalBoxFuture;
use millrace_client::ClientConfig;
use millrace_host::Brokers;
use millrace_metadata::adoption::{AdoptionCommand, FenceAcl, Link, MirrorTopic};
use millrace_metadata::config::{CLEANUP_POLICY, DELETE_RETENTION_MS};
use millrace_metadata::{SettingsCopier, check_link};
use millrace_types::acl::{Acl, Operation};

pub use self::versions::OLDEST_VERSIONS;
use crate::change::scope::{Scope, compile, mirrors, ordinary, returned};
pub use crate::change::topics::LeftOut;
use crate::change::{propose, security, topics};
use crate::error::{Error, Result, lines, some_of};
use crate::host::LocalCluster;
use crate::promotion::foresee_lost;
use crate::readiness::access::{self, Access};
use crate::readiness::{CheckResults, Condition, FailedCondition, Step, queues, records, setup, space};
use crate::source::{self, Cluster, End};

/// With a lower `delete.retention.ms`, a first copy may well stop as stale (rule E8).
const SHORT_DELETE_RETENTION_MS: i64 = 3_600_000;

const NOT_CARRIED: [&str; 5] = [
    "SCRAM passwords, which the source does not reveal: set them here",
    "Kerberos, delegation tokens, super users and certificates: configure the logins here",
    "transactional ids, until a checked promotion carries them. Only a fence stops their producers at the source",
    "the members of groups, and the settings of consumer groups: members join again",
    "the locks of share groups: running jobs are delivered again",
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
    /// The topics that match the pattern, and are left out as a vendor's or by the operator.
    pub excluded: Vec<String>,
    /// The conditions of a promotion that do not hold now, as far as a running source shows them.
    pub unmet: Vec<FailedCondition>,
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
    /// The bytes of one replica at the source, if it tells them.
    pub bytes: Option<u64>,
}

/// The topics that a link is to mirror, as regular expressions for whole names.
#[derive(Debug, Clone, Copy)]
pub struct Selection<'a> {
    /// The topics.
    pub pattern: &'a str,
    /// Those of them to leave out, besides a vendor's.
    pub exclude: &'a str,
}

impl<'a> From<&'a str> for Selection<'a> {
    fn from(pattern: &'a str) -> Self {
        Self { pattern, exclude: "" }
    }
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
pub fn plan<'a>(
    source: &'a dyn Brokers,
    here: &'a dyn LocalCluster,
    topics: Selection<'a>,
) -> LocalBoxFuture<'a, Result<Plan>> {
    Box::pin(async move {
        let Selection { pattern, exclude } = topics;
        let matching = compile(pattern, "")?;
        let excluding = compile(exclude, "")?;
        let cluster = source::cluster_with_operations(source).await?;
        let link = link("plan", &["plan".to_owned()], topics, &cluster.id);
        check_link(&here.image(), &link)?;
        let scope = Scope::new(here, &link)?;
        let mut checks = CheckResults::new(Step::Plan, &[]);
        let names = scope.followed(&cluster);
        let selects = compile(pattern, &link.left_out())?;
        let is_excluded = |name: &&str| matching.matches(name) && !selects.matches(name) && !scope.follows(name);
        let mut plan = Plan {
            cluster_id: cluster.id.clone(),
            brokers: cluster.brokers.len(),
            existing: scope.existing(&cluster),
            excluded: ordinary(&cluster).filter(is_excluded).map(str::to_owned).collect(),
            not_carried: NOT_CARRIED.map(str::to_owned).into(),
            ..Plan::default()
        };
        let mut errors = plan.add_topics(source, here, &scope, &cluster, &names, &mut checks).await?;
        let (groups, unread) = source::groups_in_use(source, &cluster, &names).await;
        plan.groups = groups.iter().filter(|group| !group.offsets.is_empty()).count();
        errors.extend(unread);
        rehearsal::look(source, here, &link, &cluster, &groups, &mut checks).await?;
        plan.add_access(
            &scope,
            access::look(source, &scope, &cluster, &names, &groups, &mut checks).await,
            &mut checks,
        );
        let quotas = setup::of_cluster(&mut checks, Condition::Source, source::quotas(source).await);
        plan.quotas = quotas.flatten().map_or(0, |all| all.len());
        open_transactions(source, here, &cluster, &names, &mut checks).await;
        let kept: Vec<_> = mirrors(&scope.image).into_iter().filter(|topic| scope.has_adopted(topic)).collect();
        if !kept.is_empty() {
            records::known(&kept, &here.reports().await, &mut checks);
            let stays: Vec<&str> =
                kept.iter().map(|topic| &*topic.name).filter(|name| !selects.matches(name)).collect();
            let text = "a mirror outlasts its pattern: `millrace topic delete TOPIC` removes";
            plan.warnings.extend((!stays.is_empty()).then(|| format!("{text} {}", some_of(&stays))));
        }
        errors.extend(checks.errors(Condition::Permissions));
        plan.unmet = checks.unmet();
        let (forbidden, others): (Vec<_>, Vec<_>) =
            errors.iter().partition(|error| matches!(error, Error::Forbidden(..)));
        plan.missing_permissions = lines(forbidden);
        plan.warnings.extend(lines(others));
        plan.warnings.extend(looks_like_glob(pattern).or_else(|| looks_like_glob(exclude)));
        let is_idle = !exclude.is_empty() && !ordinary(&cluster).any(|name| excluding.matches(name));
        plan.warnings.extend(is_idle.then(|| format!("the exclusion {exclude:?} matches no topic")));
        plan.warnings.extend(returned(scope.image.topics().filter(|topic| scope.has_adopted(topic))));
        plan.warnings.extend(versions::warning(source).await);
        plan.warnings.extend(source::hidden_ids(source).await);
        if cluster.topics.is_empty() && !plan.missing_permissions.is_empty() {
            let text =
                "the link's user sees no topic at the source: it needs the permissions READ and DESCRIBE_CONFIGS";
            plan.obstacles = std::iter::once(text.to_owned()).chain(plan.missing_permissions.clone()).collect();
        } else if names.is_empty() && plan.existing.is_empty() && !plan.excluded.is_empty() {
            plan.warnings.push(format!("all topics that match {pattern:?} are left out"));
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
    here: &'a dyn LocalCluster,
    name: &'a str,
    addresses: &'a [String],
    topics: Selection<'a>,
) -> LocalBoxFuture<'a, Result<Plan>> {
    Box::pin(async move {
        let plan = plan(source, here, topics).await?;
        if !plan.obstacles.is_empty() {
            return Err(Error::Refused(plan.obstacles));
        }
        propose(here, AdoptionCommand::Link(link(name, addresses, topics, &plan.cluster_id))).await?;
        Ok(plan)
    })
}

fn link(name: &str, addresses: &[String], topics: Selection<'_>, cluster_id: &str) -> Link {
    let pattern = topics.pattern.into();
    let exclude = topics.exclude.into();
    Link { name: name.into(), addresses: addresses.into(), pattern, exclude, cluster_id: cluster_id.into() }
}

/// One look cannot tell a transaction that hangs from one that is about to end, so it names both.
async fn open_transactions(
    source: &dyn Brokers,
    here: &dyn LocalCluster,
    cluster: &Cluster,
    names: &[&str],
    checks: &mut CheckResults<'_>,
) {
    let high = source::ends(source, cluster, names, End::High).await;
    let stable = source::ends(source, cluster, names, End::Stable).await;
    for name in names {
        for number in (0..).take(cluster.topics.get(*name).map_or(0, |topic| topic.leaders.len())) {
            let ends = high.of(name, number).and_then(|high| Ok((stable.of(name, number)?, high)));
            let open = checks.ok(Condition::Source, ends).filter(|(stable, high)| stable < high);
            checks.add(Condition::OpenTransactions, open.map(|(at, _)| format!("{name}-{number} from offset {at}")));
        }
    }
    foresee_lost(source, here, cluster, names, checks).await;
}

fn looks_like_glob(pattern: &str) -> Option<String> {
    let is_plain = !pattern.contains(['\\', '[', '(', '{']);
    let text = "the pattern is a regular expression: write `orders.*` for `orders*`, and `a|b` for `a,b`";
    (is_plain && pattern.replace(".*", "").contains(['*', ','])).then(|| text.to_owned())
}

fn may_become_stale(topics: &[MirrorTopic]) -> Option<String> {
    let at_risk = |topic: &MirrorTopic| {
        let retention = DELETE_RETENTION_MS.set_in(&topic.configs)?;
        let is_compacted = topic.configs.get(CLEANUP_POLICY.name)?.contains("compact");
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
        here: &dyn LocalCluster,
        scope: &Scope,
        cluster: &Cluster,
        names: &[&str],
        checks: &mut CheckResults<'_>,
    ) -> Result<Vec<Error>> {
        let mut wanted = topics::read(source, &scope.image, cluster, names).await?;
        let carrier = SettingsCopier::new(&scope.image);
        let mut errors = std::mem::take(&mut wanted.errors);
        queues::schemas(scope, cluster, &wanted.topics, checks);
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
        let sizes = space::sizes(source, cluster, &wanted.tiered).await.map_err(|error| errors.push(error));
        let sizes = sizes.unwrap_or_default();
        space::look(here, &scope.image, &wanted, &sizes, checks).await;
        let row = |&name: &&str| PlannedTopic {
            name: name.to_owned(),
            partitions: cluster.topics.get(name).map_or(0, |topic| topic.leaders.len()),
            bytes: sizes.get(name).copied(),
        };
        self.topics = names.iter().map(row).collect();
        self.bytes = self.topics.iter().try_fold(0_u64, |sum, topic| sum.checked_add(topic.bytes?));
        self.left_out = wanted.left_out;
        Ok(errors)
    }

    fn add_access(&mut self, scope: &Scope, access: Access, checks: &mut CheckResults<'_>) {
        self.missing_users = access.missing_users;
        let (authorizer, Some(acls)) = (scope.image.authorizer(), access.acls) else {
            return checks.add(Condition::Fence, ["the link's user may not read the source's ACLs".to_owned()]);
        };
        let has_authorizer = acls.is_some();
        checks.add(Condition::Fence, access::against_fence(access.config.as_ref(), has_authorizer));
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
        self.obstacles
            .extend(security::would_lock_out(&scope.image, acls.iter()).then(|| security::LOCK_OUT.to_owned()));
        let warning = match (authorizer.is_enabled(), authorizer.allows_everyone()) {
            (false, _) if has_authorizer => {
                "the source's ACLs are not enforced here, so anyone can read the mirrors: set authorizer.class.name"
            }
            (true, false) if !has_authorizer => "the source has no authorizer, so its clients need new ACLs here",
            (true, true) if self.acls > 0 => {
                "allow.everyone.if.no.acl.found no longer applies here to the resources that get the source's ACLs"
            }
            _ => return,
        };
        self.warnings.push(warning.to_owned());
    }
}
