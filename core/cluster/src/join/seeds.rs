//! The latest answers that a broker without a cluster has from its seeds, and from their seeds. They determine the
//! founding set: the brokers that found a cluster together (membership J5).

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::PeerAddress;
use millrace_mutation::mutation;
use millrace_types::DirectoryId;

use super::message::{Answer, Answers, BoundAnswer, MAX_SEEDS, Seed, UnformattedAnswer};
use super::wait::JoinBlocker;

/// The brokers that found a cluster together, by data directory.
pub(super) type FoundingSet<'a> = BTreeMap<DirectoryId, &'a UnformattedAnswer>;

/// The addresses that a broker without a cluster contacts, each with the latest answers from there.
#[derive(Debug, Clone)]
pub(super) struct Seeds {
    own: BTreeSet<PeerAddress>,
    answers: BTreeMap<PeerAddress, Answers>,
}

impl Seeds {
    pub(super) fn new(own: &[PeerAddress]) -> Self {
        Self { own: own.iter().take(MAX_SEEDS).cloned().collect(), answers: BTreeMap::new() }
    }

    /// Lists this broker's `--join` addresses, then the `--join` addresses of the brokers that answered there, and so
    /// on. The list ends after [`MAX_SEEDS`] + 1 addresses, which tells the caller that there are too many.
    pub(super) fn names(&self) -> Vec<&PeerAddress> {
        let mut names: Vec<&PeerAddress> = self.own.iter().collect();
        let mut at = 0;
        while let Some(name) = names.get(at).copied() {
            for seed in self.unformatted_at(name).flat_map(|unformatted| &unformatted.seeds) {
                if names.len() <= MAX_SEEDS && !names.contains(&&seed.name) {
                    names.push(&seed.name);
                }
            }
            at += 1;
        }
        names
    }

    /// Stores the latest answers from the address `name`. Drops the answers from addresses that are no longer seeds,
    /// either of this broker or of its seeds.
    pub(super) fn note(&mut self, name: PeerAddress, mut answers: Answers) {
        if let Ok(answers) = &mut answers {
            // A name may resolve to several addresses of one broker.
            answers.sort_by_key(Answer::directory);
            answers.dedup_by_key(|answer| answer.directory());
        }
        self.answers.insert(name, answers);
        let names: BTreeSet<PeerAddress> = self.names().into_iter().cloned().collect();
        self.answers.retain(|name, _| names.contains(name));
    }

    pub(super) fn forget_answers(&mut self) {
        self.answers.clear();
    }

    pub(super) fn has_result(&self, name: &PeerAddress) -> bool {
        self.answers.contains_key(name)
    }

    /// Whether the discovery request to each of this broker's own seeds has been answered or has failed.
    pub(super) fn have_all_results(&self) -> bool {
        self.own.iter().all(|name| self.has_result(name))
    }

    fn at(&self, name: &PeerAddress) -> &[Answer] {
        self.answers.get(name).and_then(|answers| answers.as_deref().ok()).unwrap_or_default()
    }

    fn unformatted_at(&self, name: &PeerAddress) -> impl Iterator<Item = &UnformattedAnswer> + use<'_> {
        self.at(name).iter().filter_map(|answer| match answer {
            Answer::Unformatted(unformatted) => Some(unformatted),
            Answer::Bound(_) => None,
        })
    }

    /// The answers of brokers that belong to a cluster, each with the address at which the broker answered.
    pub(super) fn bound(&self) -> impl Iterator<Item = (&PeerAddress, &BoundAnswer)> {
        let names = self.answers.keys();
        names.flat_map(|name| self.at(name).iter().filter_map(move |answer| Some((name, answer.bound()?))))
    }

    fn leads_to(&self, name: &PeerAddress) -> Option<DirectoryId> {
        match self.at(name) {
            [one] => Some(one.directory()),
            _ => None,
        }
    }

    /// The broker's own seeds, as it states them in its answers.
    pub(super) fn stated(&self) -> Vec<Seed> {
        self.own.iter().map(|name| Seed { name: name.clone(), leads_to: self.leads_to(name) }).collect()
    }

    /// Whether the only broker that answers at each seed address is the one with the data directory `me`.
    pub(super) fn lead_only_to(&self, me: DirectoryId) -> bool {
        self.own.iter().all(|name| self.leads_to(name) == Some(me))
    }

    /// Returns the founding set of the broker whose own answer is `me`. Call it only while no answer comes from a
    /// broker that belongs to a cluster.
    ///
    /// # Errors
    /// The reason why there is no such set, or not yet.
    pub(super) fn founding_set<'a>(&'a self, me: &'a UnformattedAnswer) -> Result<FoundingSet<'a>, JoinBlocker> {
        let names = self.names();
        if names.len() > MAX_SEEDS {
            return Err(JoinBlocker::TooMany);
        }
        if let Some(name) = names.iter().find(|name| self.at(name).len() > 1) {
            return Err(JoinBlocker::Ambiguous((*name).clone()));
        }
        let why = |name: &PeerAddress| self.answers.get(name).and_then(|answers| answers.clone().err());
        let silent = names.iter().filter(|name| self.at(name).is_empty());
        let silent: Vec<_> =
            silent.map(|name| ((*name).clone(), why(name).unwrap_or_else(|| "no answer yet".to_owned()))).collect();
        if !have_all_answered(silent.len(), names.len()) {
            return Err(JoinBlocker::Silent(silent));
        }
        let answers = names.iter().flat_map(|name| self.unformatted_at(name));
        let set: FoundingSet<'a> =
            answers.chain([me]).map(|unformatted| (unformatted.directory, unformatted)).collect();
        if is_alone(&set) {
            return Err(JoinBlocker::OnlyItself);
        }
        set.values().try_for_each(|member| self.check_same_view(member))?;
        match self.first_outsider(&set, me.directory) {
            Some(outsider) => Err(JoinBlocker::Outside(outsider.address.clone())),
            None => Ok(set),
        }
    }

    /// Checks that `member` and this broker reach the same data directory at each seed address of `member`.
    ///
    /// Otherwise brokers behind one load-balanced name could pair up and found several clusters (membership J5).
    #[mutation(FoundByAnyName => Ok(()))]
    fn check_same_view(&self, member: &UnformattedAnswer) -> Result<(), JoinBlocker> {
        match member.seeds.iter().find(|seed| seed.leads_to != self.leads_to(&seed.name)) {
            None => Ok(()),
            Some(seed) if seed.leads_to.is_none() => Err(JoinBlocker::Undecided(member.address.clone())),
            Some(seed) => Err(JoinBlocker::Ambiguous(seed.name.clone())),
        }
    }

    /// Returns a broker of `set` whose seeds do not lead to `me`, not even through other brokers.
    fn first_outsider<'a>(&self, set: &FoundingSet<'a>, me: DirectoryId) -> Option<&'a UnformattedAnswer> {
        let mut inside = BTreeSet::from([me]);
        loop {
            let leads_inside = |seed: &Seed| self.leads_to(&seed.name).is_some_and(|to| inside.contains(&to));
            let mut outside = set.values().copied().filter(|member| !inside.contains(&member.directory));
            match outside.clone().find(|member| member.seeds.iter().any(leads_inside)) {
                Some(member) => inside.insert(member.directory),
                None => return outside.next(),
            };
        }
    }
}

/// Whether every seed has answered. No cluster may be founded before that, because a silent seed may already belong to
/// a working cluster (membership J6).
#[mutation(FoundWithMostSeeds => silent * 2 < all)]
fn have_all_answered(silent: usize, all: usize) -> bool {
    debug_assert!(silent <= all, "the silent seeds are among all seeds");
    silent == 0
}

/// Whether the founding set holds only this broker. A broker with seeds never founds a cluster alone: it may be a wiped
/// member of a running cluster (membership J5).
#[mutation(FoundAsOwnSeed => false)]
fn is_alone(set: &FoundingSet<'_>) -> bool {
    set.len() == 1
}
