//! The limits that all client connections share.

use std::sync::Arc;

use millrace_node::command::ClientCommand;
use millrace_node::{FrontState, Settings};
use millrace_pools::{Charge, Full, Kind, Owner, Pool};
use millrace_types::schema::SchemaUse;

use crate::calls::ServiceQueue;
use crate::descriptors::DescriptorBudget;
use crate::net::client_counts::ClientCounts;
use crate::net::hang_up::HangUps;
use crate::net::in_flight::InFlight;
use crate::net::limits::Limits;
use crate::net::memory::ClientMemory;
use crate::net::unauthenticated_clients::UnauthenticatedConnections;

/// The most commands that wait or run, and the most validations.
const COMMANDS_MAX: usize = 64;
const VALIDATIONS_MAX: usize = 1_024;

/// The limits that all client connections share.
#[derive(Debug)]
pub struct ClientState {
    /// The number of client connections, and its limits.
    pub limits: Arc<Limits>,
    /// The connections that have logged in, or need no login.
    places: Pool,
    /// The connections that have not finished their TLS handshake and login, and their limits.
    pub unauthenticated_clients: Arc<UnauthenticatedConnections>,
    /// How the process's file descriptors are divided between connections and files. This also limits the connections.
    pub descriptors: DescriptorBudget,
    /// Lets another thread close the client connections when their arbiters hang.
    pub(crate) hang_ups: Arc<HangUps>,
    /// The memory for connections, requests and responses.
    pub memory: Arc<ClientMemory>,
    /// Limits the bytes of each user's unanswered Produce requests.
    pub in_flight: Arc<InFlight>,
    /// The connections by client.
    pub client_counts: Arc<ClientCounts>,
    /// The commands that wait for the HTTP thread.
    pub commands: ServiceQueue<ClientCommand>,
    /// The schemas of batches that wait for the registry.
    pub validations: ServiceQueue<Vec<SchemaUse>>,
}

impl ClientState {
    pub(super) fn new(node: &FrontState, unauthenticated_clients: Arc<UnauthenticatedConnections>) -> Self {
        let settings = &node.settings;
        let clients = Self {
            places: node.pools.get(Kind::Connections).clone(),
            limits: Arc::default(),
            unauthenticated_clients,
            client_counts: Arc::default(),
            commands: ServiceQueue::new(COMMANDS_MAX),
            validations: ServiceQueue::new(VALIDATIONS_MAX),
            descriptors: DescriptorBudget::of_process(),
            memory: ClientMemory::new(settings, &node.pools),
            hang_ups: Arc::default(),
            in_flight: InFlight::new(settings.principal_max_in_flight_bytes),
        };
        clients.places(settings);
        clients
    }

    /// The pool of connections, at the size that the limits allow now.
    pub(crate) fn places(&self, settings: &Settings) -> Pool {
        self.places
            .sized(settings.limits.max_connections().min(self.memory.connections()).min(self.descriptors.clients))
    }

    /// Charges a connection to `owner`. As in Kafka, clients without a login may take all of `max.connections`.
    pub(crate) fn take_place(&self, settings: &Settings, owner: &Owner) -> Result<Charge, Full> {
        let account = self.places.account(owner);
        let size = self.places.size();
        match owner {
            Owner::Address(_) if size == settings.limits.max_connections() => Ok(account.charge(1)),
            Owner::Broker => Ok(account.charge(1)),
            _ if size == self.descriptors.clients => account.take(1).inspect_err(|_| self.descriptors.report_refusal()),
            _ => account.take(1),
        }
    }
}
