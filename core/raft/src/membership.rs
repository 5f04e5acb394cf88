//! Adopts new configurations from the leader, another replica or an operator. A configuration takes effect once it is
//! durable (rules R3, R15).

use millrace_mutation::mutation;

use crate::configuration::{Change, Configuration};
use crate::effect::{Effect, Record};
use crate::raft::Raft;
use crate::role::Role;
use crate::state::Continuation;

impl Raft {
    pub(crate) fn change_members(&mut self, change: Change, out: &mut Vec<Effect>) {
        match self.acting_leader().and_then(|leader| leader.after_change(change, &self.state)) {
            Some(next) => self.adopt(next, out),
            None => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.want_pause();
                }
                out.push(Effect::ChangeRefused(change));
            }
        }
    }

    /// Whether this replica leads, and a majority holds its newest configuration. Every later leader then begins with
    /// that configuration, or with a successor of it.
    #[must_use]
    pub fn is_configuration_held(&self) -> bool {
        !self.state.members.is_changing()
            && self.acting_leader().is_some_and(|leader| leader.is_configuration_held(&self.state))
    }

    /// Whether this leader may add the cut now (rule E11). Its whole log must be committed, or a former leader's
    /// records could return above the cut. The host must append nothing until a majority holds the cut.
    #[must_use]
    pub fn may_cut(&self) -> bool {
        let leader = self.role.as_leader().filter(|leader| leader.takes_records());
        let is_committed = leader.is_some_and(|leader| leader.commit() == Some(self.state.log.end()));
        is_committed && self.is_configuration_held() && self.state.configuration().cut.is_none()
    }

    pub(crate) fn cut(&mut self, out: &mut Vec<Effect>) {
        if self.may_cut() {
            let mut next = Configuration { cut: Some(self.state.log.end()), ..self.state.configuration().clone() };
            next.id.version += 1;
            self.adopt(next, out);
        }
    }

    /// Adopts a configuration that an operator has forced after the loss of a majority. It is ignored unless its
    /// generation number is higher than that of the current configuration.
    pub(crate) fn force(&mut self, configuration: Configuration, out: &mut Vec<Effect>) {
        if configuration.id.generation > self.state.configuration().id.generation {
            self.adopt(configuration, out);
        }
    }

    /// Adopts `configuration` if it is newer than every configuration that this replica has adopted so far.
    pub(crate) fn adopt(&mut self, mut configuration: Configuration, out: &mut Vec<Effect>) {
        // The operator may have asked a replica that is behind. The cut must be that of the log which wins the election.
        if configuration.id.is_forced() {
            configuration.cut = self.state.configuration().cut;
        }
        if self.state.members.adopt(configuration.id) {
            self.write_configuration(configuration, out);
        }
    }

    /// Like [`Raft::adopt`], for a configuration from an election, in which nobody compares the logs.
    pub(crate) fn adopt_from_voter(&mut self, configuration: Configuration, out: &mut Vec<Effect>) {
        if configuration.id > self.state.configuration().id {
            self.state.members.set_log_checked(false);
        }
        self.adopt(configuration, out);
    }

    /// Writes `configuration` to the write-ahead log. It takes effect only once the write is durable (rule R3).
    #[mutation(ConfigureBeforeWrite => {
        self.state.writes.write(vec![Record::Configuration(configuration.clone())], out);
        self.configured(configuration, out);
    })]
    fn write_configuration(&mut self, configuration: Configuration, out: &mut Vec<Effect>) {
        self.state.writes.write(vec![Record::Configuration(configuration.clone())], out);
        self.state.writes.then(Continuation::Configure(configuration));
    }

    /// Puts a configuration into effect once it has become durable.
    pub(crate) fn configured(&mut self, configuration: Configuration, out: &mut Vec<Effect>) {
        let Some(before) = self.state.members.install(configuration) else { return };
        let next = self.state.configuration();
        out.push(Effect::Configured(next.clone()));
        let is_forced = next.id.generation > before.id.generation;
        match &mut self.role {
            Role::Leader(_) if is_forced => self.become_unattached(None),
            Role::Leader(leader) => leader.members_changed(&before, next),
            _ => {}
        }
    }
}
