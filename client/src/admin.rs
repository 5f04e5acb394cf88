//! The admin client on tokio.

mod security;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::streams_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{DescribeClusterRequest, RequestKind, ResponseKind};
use metrics::Counter;
use millrace_types::{Doubling, ErrorCode, Offset, ScramMechanism};
use tokio::sync::oneshot;

use crate::config::ClientConfig;
use crate::core::Random;
use crate::core::admin::{AdminCore, AdminEvent, AdminRequest, LookupKey, build, coordinator_of, newer_groups, read};
use crate::core::call::CallId;
use crate::core::cluster::{BootstrapGoal, Target};
use crate::core::lookup::LookupResults;
use crate::error::{ClientError, Result};
use crate::finding::{CONNECT_TIMEOUT, MAX_WAIT};
use crate::model::{FoundOffset, OffsetAndMetadata, OffsetSpec, TopicPartition};
use crate::net::{Front, Host, seed};
use crate::security::Secured;
use crate::statistics::{Labels, Series};

pub use crate::model::admin::{
    ClusterDescription, ConfigChange, ConfigEntry, GroupDescription, GroupListing, MemberDescription, NewTopic,
    Outcomes, Quotas, Resource, ScramCredential, TopicDescription,
};

const FAILED_CHANGES: Series = ("failed_changes_total", "Items of an admin client's changes that have failed");

/// The client's state machine, and the application calls that wait for its results.
struct AdminFront {
    failed_changes: Counter,
    core: AdminCore,
    calls: BTreeMap<CallId, oneshot::Sender<Result<ResponseKind>>>,
    lookups: BTreeMap<LookupKey, oneshot::Sender<LookupResults>>,
}

impl Front for AdminFront {
    type Machine = AdminCore;

    fn machine(&mut self) -> &mut AdminCore {
        &mut self.core
    }

    fn deliver(&mut self, event: AdminEvent) {
        // `send` fails only if the caller has dropped its future and no longer needs the result.
        match event {
            AdminEvent::Call(id, result) => {
                if let Some(waiting) = self.calls.remove(&id) {
                    let _ignored = waiting.send(*result);
                }
            }
            AdminEvent::Lookup(id, told) => {
                if let Some(waiting) = self.lookups.remove(&id) {
                    let _ignored = waiting.send(told);
                }
            }
        }
    }
}

/// An admin client for topics, configuration, groups, offsets, users, ACLs and quotas. Clones share their connections,
/// which close when the last clone is dropped.
#[derive(Clone)]
pub struct Admin {
    host: Arc<Host<AdminFront>>,
    timeout: Duration,
    /// Time limit for the first connection to the cluster.
    connect_timeout: Duration,
    /// The SCRAM mechanism with which this client logs in, if any.
    own_mechanism: Option<ScramMechanism>,
}

impl std::fmt::Debug for Admin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Admin").finish_non_exhaustive()
    }
}

impl Secured<ClientConfig> {
    /// Creates an admin client like [`Admin::connect`].
    ///
    /// # Errors
    /// The configuration is invalid, or a file with certificates or a token cannot be used.
    #[expect(clippy::unused_async, reason = "an async function cannot be called outside a runtime")]
    pub async fn connect(self) -> Result<Admin> {
        Admin::start(self)
    }

    /// Creates an admin client like [`Admin::connect_within`].
    ///
    /// # Errors
    /// The errors of that function, or a certificate or the login is refused.
    pub async fn connect_within(self, connect_timeout: Duration) -> Result<Admin> {
        let mut admin = Admin::start(self)?;
        // The first call that needs an advertised address connects again.
        admin.connect_timeout = admin.connect_timeout.max(connect_timeout);
        admin.host.find(BootstrapGoal::Cluster, connect_timeout).await?;
        Ok(admin)
    }
}

impl Admin {
    /// Creates a client. It connects at the first call, which waits up to 2.5 seconds for a broker that is just
    /// starting. Must be called inside a tokio runtime.
    ///
    /// For TLS or a login, see [`Security::secure`](crate::Security::secure).
    ///
    /// # Errors
    /// The configuration is invalid. If the cluster cannot be reached, the first call returns that error.
    pub async fn connect(config: ClientConfig) -> Result<Self> {
        Secured::plain(config).connect().await
    }

    /// Creates a client, and waits up to `connect_timeout` until it has reached the cluster.
    ///
    /// # Errors
    /// The configuration is invalid, or the cluster cannot be reached. The error says why, for example that the
    /// connection was refused or that the server does not speak the Kafka protocol.
    pub async fn connect_within(config: ClientConfig, connect_timeout: Duration) -> Result<Self> {
        Secured::plain(config).connect_within(connect_timeout).await
    }

    fn start(Secured { config, security, .. }: Secured<ClientConfig>) -> Result<Self> {
        let core = AdminCore::new(config.clone(), Random::new(seed()))?;
        let failed_changes = Labels::new(&config.client_id, None).counter(FAILED_CHANGES);
        let front = AdminFront { failed_changes, core, calls: BTreeMap::new(), lookups: BTreeMap::new() };
        let connect_timeout = CONNECT_TIMEOUT.min(config.api_timeout);
        let own_mechanism = security.sasl().and_then(|sasl| sasl.mechanism().scram());
        Ok(Self {
            host: Host::start(front, &config, &security)?,
            timeout: config.request_timeout,
            connect_timeout,
            own_mechanism,
        })
    }

    /// Creates a topic.
    ///
    /// # Errors
    /// The broker has refused it, or has not responded in time. If the topic exists, the error's
    /// [`code`](ClientError::code) is `TopicAlreadyExists`.
    pub async fn create_topic(&self, topic: NewTopic) -> Result<()> {
        only(read::topics(self.call(Target::Any, AdminRequest::CreateTopics(&[topic], false)).await?)?)
    }

    /// Deletes a topic.
    ///
    /// # Errors
    /// The topic does not exist, or the broker has refused the request or has not responded in time.
    pub async fn delete_topic(&self, topic: &str) -> Result<()> {
        only(read::topics(self.call(Target::Any, AdminRequest::DeleteTopics(&[topic])).await?)?)
    }

    /// Creates topics. With `validate_only`, the broker checks the request and changes nothing.
    ///
    /// # Errors
    /// No broker has responded in time. Per-topic errors are returned in the outcomes.
    pub async fn create_topics(&self, topics: &[NewTopic], validate_only: bool) -> Result<Outcomes<String, ()>> {
        let response = self.call(Target::Any, AdminRequest::CreateTopics(topics, validate_only)).await?;
        Ok(self.reported(read::topics(response)?))
    }

    /// Deletes topics.
    ///
    /// # Errors
    /// No broker has responded in time. Per-topic errors are returned in the outcomes.
    pub async fn delete_topics(&self, topics: &[&str]) -> Result<Outcomes<String, ()>> {
        Ok(self.reported(read::topics(self.call(Target::Any, AdminRequest::DeleteTopics(topics)).await?)?))
    }

    /// Returns all topics, sorted by name.
    ///
    /// # Errors
    /// No broker has responded in time.
    pub async fn list_topics(&self) -> Result<Vec<TopicDescription>> {
        let (_, topics) = read::metadata(self.call(Target::Any, AdminRequest::Metadata(None)).await?)?;
        Ok(topics.into_iter().filter_map(|(_, topic)| topic.ok()).collect())
    }

    /// Describes these topics.
    ///
    /// # Errors
    /// No broker has responded in time. Per-topic errors are returned in the outcomes.
    pub async fn describe_topics(&self, topics: &[&str]) -> Result<Outcomes<String, TopicDescription>> {
        Ok(read::metadata(self.call(Target::Any, AdminRequest::Metadata(Some(topics))).await?)?.1)
    }

    /// Adds partitions to topics. Each item is a topic and its new total number of partitions.
    ///
    /// # Errors
    /// No broker has responded in time. Per-topic errors are returned in the outcomes.
    pub async fn create_partitions(&self, topics: &[(&str, i32)], validate_only: bool) -> Result<Outcomes<String, ()>> {
        let response = self.call(Target::Any, AdminRequest::CreatePartitions(topics, validate_only)).await?;
        Ok(self.reported(read::topics(response)?))
    }

    /// In each partition, deletes the records below the given offset. The offset -1 deletes all records. Returns the
    /// new log start offsets.
    ///
    /// # Errors
    /// The client is closed, or the cluster cannot be reached. Per-partition errors are returned in the outcomes.
    pub async fn delete_records(
        &self,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<Outcomes<TopicPartition, Offset>> {
        let told = self.lookup(|core, now| core.delete_records(now, offsets)).await?;
        Ok(self
            .reported(told.into_iter().map(|(partition, told)| (partition, told.map(|found| found.offset))).collect()))
    }

    /// Returns the id and the brokers of the cluster.
    ///
    /// # Errors
    /// No broker has responded in time.
    pub async fn describe_cluster(&self) -> Result<ClusterDescription> {
        Ok(read::metadata(self.call(Target::Any, AdminRequest::Metadata(Some(&[]))).await?)?.0)
    }

    /// Sends any broker a DescribeCluster request with a tagged field, and returns the same field of the response. The
    /// command line of Millrace uses this; it is no stable interface.
    #[doc(hidden)]
    pub async fn exchange_tag(&self, tag: i32, value: Bytes) -> Result<Option<Bytes>> {
        self.exchange_tag_with(None, tag, value).await
    }

    /// Like [`Self::exchange_tag`], with this `broker` if one is given.
    #[doc(hidden)]
    pub async fn exchange_tag_with(&self, broker: Option<i32>, tag: i32, value: Bytes) -> Result<Option<Bytes>> {
        const API: &str = "DescribeCluster";
        let request = DescribeClusterRequest::default().with_unknown_tagged_field(tag, value);
        let ResponseKind::DescribeCluster(mut response) =
            self.send(broker.map_or(Target::Any, Target::Broker), RequestKind::DescribeCluster(request)).await?
        else {
            return Err(ClientError::protocol(API, "a response to another request"));
        };
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => Ok(response.unknown_tagged_fields.remove(&tag)),
            code => Err(ClientError::broker(API, code)),
        }
    }

    /// Returns the configuration of each resource. The request for a broker's configuration goes to that broker.
    ///
    /// # Errors
    /// No broker has responded in time. Per-resource errors are returned in the outcomes.
    pub async fn describe_configs(&self, resources: &[Resource]) -> Result<Outcomes<Resource, Vec<ConfigEntry>>> {
        let mut outcomes = Vec::with_capacity(resources.len());
        for (target, resources) in self.by_target(resources.iter().map(|resource| (resource, resource.clone()))).await?
        {
            let response = self.call(target, AdminRequest::DescribeConfigs(&resources)).await?;
            outcomes.extend(read::configs(&resources, response)?);
        }
        Ok(outcomes)
    }

    /// Changes the configuration of resources. The request for a broker's configuration goes to that broker.
    ///
    /// # Errors
    /// No broker has responded in time. Per-resource errors are returned in the outcomes.
    pub async fn alter_configs(
        &self,
        changes: &[(Resource, Vec<ConfigChange>)],
        validate_only: bool,
    ) -> Result<Outcomes<Resource, ()>> {
        let mut outcomes = Vec::with_capacity(changes.len());
        for (target, changes) in self.by_target(changes.iter().map(|change| (&change.0, change.clone()))).await? {
            let response = self.call(target, AdminRequest::AlterConfigs(&changes, validate_only)).await?;
            let resources: Vec<Resource> = changes.into_iter().map(|(resource, _)| resource).collect();
            outcomes.extend(read::altered(&resources, response)?);
        }
        Ok(self.reported(outcomes))
    }

    /// Returns the groups of all brokers, sorted by id.
    ///
    /// # Errors
    /// A broker has not responded in time. If a broker cannot be reached, the code is `COORDINATOR_NOT_AVAILABLE`, and
    /// the message contains the broker's id.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>> {
        let brokers = self.brokers().await?;
        let mut groups = Vec::new();
        for broker in brokers {
            let listed = self.call(Target::Broker(broker), AdminRequest::ListGroups).await;
            // `NoBroker` would suggest that the whole cluster is down, but the metadata request above has just
            // succeeded. So report that only `broker` is unreachable, and that the groups it coordinates are unknown.
            let listed = listed.map_err(|error| match error {
                ClientError::NoBroker { reason, .. } => {
                    let message = format!(
                        "broker {broker} cannot be reached, so the groups that it coordinates are unknown: {reason}"
                    );
                    ClientError::broker_with("ListGroups", ErrorCode::CoordinatorNotAvailable, Some(&message))
                }
                other => other,
            });
            groups.extend(read::groups(listed?)?);
        }
        groups.sort_by(|a, b| a.group.cmp(&b.group));
        groups.dedup_by(|a, b| a.group == b.group);
        Ok(groups)
    }

    /// Describes these groups, of any protocol. A group that does not exist is `Dead`.
    ///
    /// # Errors
    /// Never fails as a whole. All errors, including an unreachable cluster, are returned per group in the outcomes.
    pub async fn describe_groups(&self, groups: &[&str]) -> Result<Outcomes<String, GroupDescription>> {
        let mut outcomes = Vec::with_capacity(groups.len());
        for group in groups {
            let outcome = self.describe_group(group).await;
            outcomes.push(((*group).to_owned(), outcome.map_err(|error| error.on_group(group))));
        }
        Ok(outcomes)
    }

    async fn describe_group(&self, group: &str) -> Result<GroupDescription> {
        let response = self.call(coordinator_of(group), AdminRequest::DescribeGroup(group)).await?;
        let coordinator = self.host.peek(|front, _| front.core.coordinator(group)).unwrap_or(-1);
        let classic = read::group(response, coordinator)?;
        if classic.state == "Dead" {
            for request in newer_groups::describe(group) {
                if let Some(newer) = newer_groups::described(self.send(coordinator_of(group), request).await)? {
                    return Ok(GroupDescription { coordinator, ..newer });
                }
            }
        }
        Ok(classic)
    }

    /// Describes a streams group (KIP-1071). Returns `None` if there is no such group, or the cluster is too old for
    /// one. The command line of Millrace uses this; it is no stable interface.
    #[doc(hidden)]
    pub async fn describe_streams_group(&self, group: &str) -> Result<Option<DescribedGroup>> {
        match self.call(coordinator_of(group), AdminRequest::DescribeStreamsGroup(group)).await {
            Err(ClientError::UnsupportedVersion { .. }) => Ok(None),
            response => response.and_then(read::streams_group).map_err(|error| error.on_group(group)),
        }
    }

    /// Deletes these groups. A group can only be deleted if it has no members.
    ///
    /// # Errors
    /// Never fails as a whole. All errors, including an unreachable cluster, are returned per group in the outcomes.
    pub async fn delete_groups(&self, groups: &[&str]) -> Result<Outcomes<String, ()>> {
        let mut outcomes = Vec::with_capacity(groups.len());
        for group in groups {
            let response = self.call(coordinator_of(group), AdminRequest::DeleteGroup(group)).await;
            outcomes.push((
                (*group).to_owned(),
                response.and_then(read::deleted_group).map_err(|error| error.on_group(group)),
            ));
        }
        Ok(self.reported(outcomes))
    }

    /// Returns the committed offsets of a group, or the start offsets of a share group.
    ///
    /// # Errors
    /// The coordinator has refused the request, or has not responded in time.
    pub async fn group_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, OffsetAndMetadata>> {
        let response = self.call(coordinator_of(group), AdminRequest::GroupOffsets(group)).await?;
        let committed = read::committed(response).map_err(|error| error.on_group(group))?;
        if !committed.is_empty() {
            return Ok(committed);
        }
        let response = self.send(coordinator_of(group), newer_groups::share_offsets(group)).await;
        newer_groups::start_offsets(response).map_err(|error| error.on_group(group))
    }

    /// Overwrites the committed offsets of a group. The group must have no members.
    ///
    /// # Errors
    /// The coordinator has not responded in time. Per-partition errors are returned in the outcomes.
    pub async fn alter_group_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, OffsetAndMetadata>,
    ) -> Result<Outcomes<TopicPartition, ()>> {
        self.change_offsets(group, AdminRequest::AlterGroupOffsets(group, offsets)).await
    }

    /// Deletes the group's committed offsets for `partitions`. The coordinator refuses a partition while a member of
    /// the group subscribes to its topic.
    ///
    /// # Errors
    /// The coordinator has refused the request, or has not responded in time. Per-partition errors are returned in the
    /// outcomes.
    pub async fn delete_group_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Outcomes<TopicPartition, ()>> {
        self.change_offsets(group, AdminRequest::DeleteGroupOffsets(group, partitions)).await
    }

    async fn change_offsets(&self, group: &str, request: AdminRequest<'_>) -> Result<Outcomes<TopicPartition, ()>> {
        let name = |error: ClientError| error.on_group(group);
        let outcomes = read::partitions(self.call(coordinator_of(group), request).await?).map_err(name)?;
        Ok(self.reported(outcomes.into_iter().map(|(partition, outcome)| (partition, outcome.map_err(name))).collect()))
    }

    /// Looks up one offset per partition. `specs` says which offset, for example the earliest or the latest.
    ///
    /// # Errors
    /// The client is closed, or the cluster cannot be reached. Per-partition errors are returned in the outcomes.
    pub async fn offsets(
        &self,
        specs: &BTreeMap<TopicPartition, OffsetSpec>,
    ) -> Result<Outcomes<TopicPartition, FoundOffset>> {
        Ok(self.lookup(|core, now| core.offsets(now, specs)).await?.into_iter().collect())
    }

    /// Connects to the leaders of `partitions`, waiting up to `connect_timeout`. Returns the partitions that then still
    /// have no leader or no connection to it, each with the error that explains why.
    pub async fn reach_leaders(
        &self,
        partitions: &[TopicPartition],
        connect_timeout: Duration,
    ) -> BTreeMap<TopicPartition, ClientError> {
        self.host.reach_leaders(partitions, connect_timeout).await
    }

    /// Waits up to `timeout` until every partition of `topic` has a leader.
    ///
    /// # Errors
    /// After `timeout`, the topic does not exist or a partition has no leader.
    pub async fn wait_for_topic(&self, topic: &str, timeout: Duration) -> Result<TopicDescription> {
        let end = tokio::time::Instant::now() + timeout.min(MAX_WAIT);
        let pauses = Doubling { first: Duration::from_millis(10), longest: Duration::from_millis(500) };
        let mut pause = pauses.first;
        loop {
            let described = self.describe_topics(&[topic]).await?.into_iter().next().map(|(_, described)| described);
            let missing = match described {
                Some(Ok(described)) if described.partitions.iter().all(|partition| partition.leader >= 0) => {
                    return Ok(described);
                }
                Some(Err(error)) if !error.is_retriable() => return Err(error),
                Some(Err(error)) => Some(error),
                Some(Ok(_)) | None => None,
            };
            if tokio::time::Instant::now() + pause >= end {
                return Err(ClientError::timeout("waiting for the topic's leaders", missing));
            }
            tokio::time::sleep(pause).await;
            pause = pauses.after(pause);
        }
    }

    /// Closes the connections. Pending calls fail.
    #[expect(clippy::unused_async, reason = "closing may have to wait for brokers in a later version of the protocol")]
    pub async fn close(self) {
        self.host.with(|front, now| front.core.close(now));
        self.host.shut();
    }

    /// Logs and counts the failed items of a change. The compiler does not warn a caller that ignores them.
    fn reported<K: std::fmt::Debug, T>(&self, outcomes: Outcomes<K, T>) -> Outcomes<K, T> {
        let mut failed = outcomes.iter().filter_map(|(item, outcome)| Some((item, outcome.as_ref().err()?)));
        if let Some((item, error)) = failed.next() {
            let items = 1 + failed.count() as u64;
            tracing::warn!(items, first = ?item, %error, "items of a change have failed");
            self.host.peek(|front, _| front.failed_changes.increment(items));
        }
        outcomes
    }

    /// Fetches the list of brokers and returns their ids. Also caches their addresses, so that later requests can
    /// target a specific broker.
    async fn brokers(&self) -> Result<BTreeSet<i32>> {
        let cluster = self.describe_cluster().await?;
        self.host.peek(|front, _| front.core.learn_brokers(&cluster.brokers));
        Ok(cluster.brokers.iter().map(|broker| broker.id).collect())
    }

    /// Groups items by request target: a resource that names a broker goes to that broker, all others to any broker.
    async fn by_target<'a, T>(&self, items: impl Iterator<Item = (&'a Resource, T)>) -> Result<Vec<(Target, Vec<T>)>> {
        let mut any = Vec::new();
        let mut brokers: BTreeMap<i32, Vec<T>> = BTreeMap::new();
        for (resource, item) in items {
            match resource {
                Resource::Broker(Some(broker)) => brokers.entry(*broker).or_default().push(item),
                _ => any.push(item),
            }
        }
        if !brokers.is_empty() {
            let known = self.brokers().await?;
            if let Some(missing) = brokers.keys().find(|broker| !known.contains(broker)) {
                return Err(ClientError::config(format!("the cluster has no broker {missing}")));
            }
        }
        let brokers = brokers.into_iter().map(|(broker, items)| (Target::Broker(broker), items));
        Ok([(Target::Any, any)].into_iter().chain(brokers).filter(|(_, items)| !items.is_empty()).collect())
    }

    async fn call(&self, target: Target, request: AdminRequest<'_>) -> Result<ResponseKind> {
        self.send(target, build(request, self.timeout)).await
    }

    async fn send(&self, target: Target, request: RequestKind) -> Result<ResponseKind> {
        // A request to a specific broker needs the address that the cluster advertises for it.
        let goal = if target == Target::Any { BootstrapGoal::Cluster } else { BootstrapGoal::Broker };
        self.host.find(goal, self.connect_timeout).await?;
        let (send, receive) = oneshot::channel();
        self.host.with(|front, now| {
            let id = front.core.call(now, target, request);
            front.calls.insert(id, send);
        });
        receive.await.unwrap_or(Err(ClientError::Closed))
    }

    async fn lookup(
        &self,
        begin: impl FnOnce(&mut AdminCore, millrace_types::Now) -> LookupKey,
    ) -> Result<LookupResults> {
        self.host.find(BootstrapGoal::Broker, self.connect_timeout).await?;
        let (send, receive) = oneshot::channel();
        self.host.with(|front, now| {
            let id = begin(&mut front.core, now);
            front.lookups.insert(id, send);
        });
        receive.await.map_err(|_| ClientError::Closed)
    }
}

/// Returns the outcome of a request for one topic.
fn only(mut outcomes: Outcomes<String, ()>) -> Result<()> {
    outcomes.pop().ok_or_else(|| ClientError::protocol("response", "the topic is missing"))?.1
}
