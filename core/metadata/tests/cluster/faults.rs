//! Injects faults and client commands into the simulated cluster, and checks the cluster after the faults end.

use millrace_metadata::{
    Acceptor, Command, ConfigOperation, ConfigResource, CreateTopics, DeleteTopics, NewTopic, ResourceChange,
    SetConfigs, TopicRef,
};

use millrace_metadata::log::Event;
use millrace_types::DirectoryId;

use crate::world::World;

const NAMES: [&str; 3] = ["a", "b", "c"];

impl World {
    /// A client sends a random command to a random broker.
    pub(crate) fn command(&mut self) {
        let host = self.rng.index(self.hosts.len());
        if self.hosts[host].log.is_some() {
            self.commit(host);
        }
    }

    pub(crate) fn commit(&mut self, host: usize) {
        let ticket = self.history.next_ticket();
        let name = self.rng.pick(&NAMES).to_owned();
        let mark = vec![("retention.ms".to_owned(), Some(ticket.to_string()))];
        let command = if self.rng.per_mille(self.plan.acceptors) {
            self.set_acceptors()
        } else {
            match self.rng.index(10) {
                0..5 => create(&name, ticket),
                5..8 => Command::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Name(name.clone())] }),
                _ => {
                    let resource = ConfigResource::Topic(name.clone());
                    let change = ResourceChange { resource, operation: ConfigOperation::Replace(mark) };
                    Command::SetConfigs(SetConfigs { resources: vec![change], validate_only: false })
                }
            }
        };
        self.ask(host, ticket, name, command);
    }

    /// A client creates a topic.
    pub(crate) fn create(&mut self, host: usize, name: &str) {
        let ticket = self.history.next_ticket();
        self.ask(host, ticket, name.to_owned(), create(name, ticket));
    }

    pub(crate) fn ask(&mut self, host: usize, ticket: u64, name: String, command: Command) {
        self.trace(|| format!("{} is asked {ticket}: {command:?}", host + 1));
        self.history.asked(self.now, ticket, host, name, command.clone());
        self.step(host, Event::Commit { ticket, command });
    }

    /// Builds a command that makes a random set of brokers the acceptors.
    fn set_acceptors(&mut self) -> Command {
        let wanted = self.rng.pick(&[1, 3, 3, 3, 5]).min(self.hosts.len());
        let mut chosen: Vec<usize> = (0..self.hosts.len()).collect();
        while chosen.len() > wanted {
            let out = self.rng.index(chosen.len());
            chosen.remove(out);
        }
        let acceptor = |host: usize| Acceptor {
            broker: self.hosts[host].id,
            directory: DirectoryId::from_u128(self.hosts[host].directory),
        };
        Command::SetAcceptors { acceptors: chosen.into_iter().map(acceptor).collect() }
    }

    pub(crate) fn fault(&mut self) {
        let host = self.rng.index(self.hosts.len());
        if self.rng.per_mille(self.plan.blocks) {
            self.block_links(host);
        }
        if self.rng.per_mille(self.plan.crashes) {
            self.crash(host);
        }
        if self.rng.per_mille(self.plan.wipes) && self.may_wipe(host) {
            self.wipe(host);
        }
    }

    /// Blocks links between a broker and some others, in one direction or in both.
    fn block_links(&mut self, host: usize) {
        let both = self.rng.per_mille(500);
        for other in 0..self.hosts.len() {
            if other == host || !self.rng.per_mille(500) {
                continue;
            }
            let heal = self.rng.between(1_000, 600_000);
            let links = if both { vec![(host, other), (other, host)] } else { vec![(host, other)] };
            for link in links {
                self.network.block_at(link, self.now);
                self.heal_later(link, heal);
            }
            self.trace(|| format!("block {} -> {}, both ways: {both}", host + 1, other + 1));
        }
    }

    pub(crate) fn crash(&mut self, host: usize) {
        if self.hosts[host].log.is_none() {
            return;
        }
        let mut rng = self.rng.clone();
        self.hosts[host].crash(&mut rng);
        self.rng = rng;
        self.trace(|| format!("{} crashes", host + 1));
        let after = self.rng.between(1_000, 300_000);
        self.start_later(host, after);
    }

    /// Whether a disk may be wiped without losing chosen entries. All brokers must be running. Before the cluster is
    /// founded, only one wipe is allowed.
    ///
    /// After the founding, all brokers must be caught up, and there must be at least three acceptors. No acceptor may
    /// have been wiped since it became an acceptor.
    fn may_wipe(&self, host: usize) -> bool {
        let epoch = self.history.last();
        if self.hosts.iter().any(|one| one.log.is_none()) {
            return false;
        }
        if epoch == 0 {
            return self.wipes == 0 && host < 3;
        }
        let state = self.history.state(epoch).expect("it was applied");
        let current = |acceptor: &Acceptor| self.hosts.iter().any(|one| one.process().acceptor() == *acceptor);
        let caught_up = self.hosts.iter().all(|one| one.log.as_ref().is_some_and(|log| log.image().epoch() == epoch));
        state.acceptors().len() >= 3 && state.acceptors().iter().all(current) && caught_up
    }

    pub(crate) fn wipe(&mut self, host: usize) {
        self.crash(host);
        self.hosts[host].wipe();
        self.wipes += 1;
        self.seen.insert("wiped");
        self.trace(|| format!("the disk of {} is wiped", host + 1));
    }

    /// Ends all faults and starts every broker.
    pub(crate) fn end_faults(&mut self) {
        self.trace(|| "faults end".to_owned());
        self.network.heal();
        for host in 0..self.hosts.len() {
            self.start(host);
        }
    }

    /// Eight clients send a command at the same time, to different brokers.
    pub(crate) fn contend(&mut self) {
        self.history.begin_rest(self.now);
        for client in 0..8 {
            if self.violation.is_none() {
                self.commit(client % self.hosts.len());
            }
        }
    }

    /// Checks liveness (L2): each command sent after the faults have ended is answered within two seconds.
    pub(crate) fn check_answered(&mut self) {
        if let Some(late) = self.history.late() {
            self.violate("L2", late);
        }
    }

    pub(crate) fn check_end(&mut self) {
        if self.violation.is_some() {
            return;
        }
        let heads: Vec<(u64, String)> = self
            .hosts
            .iter()
            .filter_map(|host| host.log.as_ref())
            .map(|log| (log.image().epoch(), log.image().hash().to_string()))
            .collect();
        if heads.iter().any(|head| *head != heads[0]) {
            self.violate("L3", format!("the brokers are at {heads:?}"));
        }
        if let Err(violated) = self.history.check() {
            self.violate(violated.invariant, violated.text);
        }
    }
}

/// Builds a command that creates a topic with `ticket` as its `retention.ms`, so that the change can be traced back to
/// the command.
fn create(name: &str, ticket: u64) -> Command {
    let configs = vec![("retention.ms".to_owned(), Some(ticket.to_string()))];
    let topic = NewTopic { partitions: 1, replication_factor: 1, configs, ..NewTopic::with_defaults(name) };
    Command::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false })
}
