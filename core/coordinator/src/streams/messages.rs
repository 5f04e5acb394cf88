//! The requests and responses of streams groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{InternalTopic, Topology};

/// What a member does with a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The member processes the task's partitions.
    Active,
    /// The member keeps a copy of the task's state, so that it can take over quickly.
    Standby,
}

/// The work of one subtopology on one partition of each of its sources, in one role.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Task {
    /// The role.
    pub role: Role,
    /// The id of the subtopology.
    pub subtopology: Arc<str>,
    /// The partition.
    pub partition: i32,
}

impl Task {
    /// The same task in the given role.
    pub(crate) fn with_role(&self, role: Role) -> Self {
        Self { role, ..self.clone() }
    }
}

/// The address at which a process answers interactive queries: its `application.server`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The host.
    pub host: Arc<str>,
    /// The port.
    pub port: u16,
}

/// A heartbeat of a streams group. An optional field is `None` if it has not changed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StreamsHeartbeat {
    /// The group id.
    pub group: Arc<str>,
    /// The member id, which the member chooses.
    pub member_id: Arc<str>,
    /// The member epoch: 0 to join, -1 to leave, and -2 for a static member that will come back.
    pub epoch: i32,
    /// The endpoint epoch of the last response.
    pub endpoint_epoch: i32,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// `client.rack` of the member.
    pub rack: Option<Arc<str>>,
    /// `client.id` of the member.
    pub client_id: Arc<str>,
    /// Address of the member.
    pub client_host: Arc<str>,
    /// How long the member may take to give up tasks.
    pub rebalance_timeout: Option<Duration>,
    /// The topology. Only a joining member sends it.
    pub topology: Option<Topology>,
    /// The tasks that the member is running.
    pub owned: Option<BTreeSet<Task>>,
    /// The process of which the member is one thread.
    pub process_id: Option<Arc<str>>,
    /// The endpoint of the process.
    pub endpoint: Option<Endpoint>,
    /// The `client.tag.*` settings of the process.
    pub tags: Option<BTreeMap<Arc<str>, Arc<str>>>,
    /// Whether the member asks all members to shut down.
    pub shuts_down: bool,
}

/// The settings of a member, Kafka's `StreamsGroupMemberMetadataValue`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StreamsMember {
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// `client.rack` of the member.
    pub rack: Option<Arc<str>>,
    /// `client.id` of the member.
    pub client_id: Arc<str>,
    /// Address of the member.
    pub client_host: Arc<str>,
    /// How long the member may take to give up tasks.
    pub rebalance_timeout_ms: i32,
    /// The epoch of the topology with which the member has joined.
    pub topology_epoch: i32,
    /// The process of which the member is one thread.
    pub process_id: Arc<str>,
    /// The endpoint of the process.
    pub endpoint: Option<Endpoint>,
    /// The `client.tag.*` settings of the process.
    pub tags: BTreeMap<Arc<str>, Arc<str>>,
}

/// The kind of a [`Status`], with its number on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatusCode {
    /// The member's topology is older than the group's.
    StaleTopology = 0,
    /// A source topic does not exist.
    MissingSourceTopics = 1,
    /// The partition counts of the topics do not fit the topology.
    IncorrectlyPartitionedTopics = 2,
    /// An internal topic does not exist yet.
    MissingInternalTopics = 3,
    /// A member has asked all members to shut down.
    ShutdownApplication = 4,
    /// The next assignment waits for more members.
    AssignmentDelayed = 5,
}

/// A condition that a member must know about. It does not end the membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The kind of condition.
    pub code: StatusCode,
    /// The explanation for the user.
    pub detail: String,
}

/// The source partitions of the tasks that run behind one endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointPartitions {
    /// The endpoint.
    pub endpoint: Endpoint,
    /// The partitions of the active tasks, by topic.
    pub active: Vec<(Arc<str>, Vec<i32>)>,
    /// The partitions of the standby tasks, by topic.
    pub standby: Vec<(Arc<str>, Vec<i32>)>,
}

/// The response to a heartbeat of a streams group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StreamsHeartbeatResult {
    /// The member id.
    pub member_id: Arc<str>,
    /// The member epoch.
    pub epoch: i32,
    /// The time until the member's next heartbeat.
    pub interval: Duration,
    /// All conditions that hold now.
    pub statuses: Vec<Status>,
    /// The sorted tasks that the member may run; `None` if they have not changed.
    pub tasks: Option<Vec<Task>>,
    /// The version of the endpoints' partitions.
    pub endpoint_epoch: i32,
    /// The partitions behind each endpoint; `None` if the member has them already.
    pub endpoints: Option<Vec<EndpointPartitions>>,
    /// The internal topics that the host must create with the member's rights, each with its partition count.
    pub missing_topics: Vec<InternalTopic>,
}

/// The state of a streams group. It is derived from the group's epochs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamsState {
    /// The group has no members, but may have committed offsets.
    Empty,
    /// A topic of the topology is missing, or has the wrong number of partitions.
    NotReady,
    /// The members or the topics have changed, and the new target assignment is not computed yet.
    Assigning,
    /// Some members do not have their target assignment yet.
    Reconciling,
    /// All members have their target assignment.
    Stable,
}

impl StreamsState {
    /// The name on the wire.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::NotReady => "NotReady",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
            Self::Stable => "Stable",
        }
    }
}

/// A group, as `StreamsGroupDescribe` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedStreamsGroup {
    /// The group's state.
    pub state: StreamsState,
    /// The group epoch.
    pub epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    /// The topology. Its internal topics have their partition counts, if these can be derived.
    pub topology: Topology,
    /// The group's members, ordered by member id.
    pub members: Vec<DescribedStreamsMember>,
}

/// A member, as `StreamsGroupDescribe` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedStreamsMember {
    /// The member id.
    pub member_id: Arc<str>,
    /// The member epoch.
    pub epoch: i32,
    /// The member's settings.
    pub settings: StreamsMember,
    /// The tasks that the member may run now.
    pub assignment: BTreeSet<Task>,
    /// The tasks that the member is meant to get.
    pub target: BTreeSet<Task>,
}
