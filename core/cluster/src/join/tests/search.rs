//! A breadth-first search over all orders of discovery requests, decisions and crashes, with one replaced data
//! directory. It checks that at most one cluster opens, and that no directory joins twice (I24, I25).
//!
//! The broker on the replaced directory keeps running at another address: it still asks and decides, but no seed
//! leads to it. This also covers a destroyed disk, because the search includes the orders in which that broker takes no
//! further step.

use std::collections::{HashMap, HashSet, VecDeque};

use millrace_types::DirectoryId;

use super::super::{Answer, DiscoveryRequest};
use super::address;
use super::model::{Node, open_clusters};

/// The directory ids to try for the new disk: below, between and above the ids of the original directories.
const REPLACEMENTS: [u128; 3] = [5, 15, 45];

/// The state of each broker, as an index into [`Steps::nodes`]. A broker's position in the array is its address. The
/// last position holds the broker whose directory was replaced.
type State = [u32; 4];

const NOBODY: u32 = u32::MAX;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Step {
    Decide,
    Crash,
    /// A discovery request. The fields are the address (place) asked, and the index of the node that answers there.
    DiscoveryRequest(usize, u32),
}

/// The distinct states of single brokers, and the steps between them. Each step is computed once.
#[derive(Default)]
struct Steps {
    nodes: Vec<Node>,
    known: HashMap<String, u32>,
    answers: HashMap<(u32, String), (u32, Answer)>,
    answer_ids: HashMap<String, u32>,
    /// The asking node's state after an answer. The key is its state before, the place asked, and the answer's id.
    noted: HashMap<(u32, usize, u32), u32>,
    taken: HashMap<(u32, Step), u32>,
}

impl Steps {
    fn add(&mut self, mut node: Node) -> u32 {
        // A broker's discovery request to itself has only one possible result. Apply it here, instead of making it a
        // step of the search.
        if let Some(rules) = node.rules() {
            let discovery = rules.discovery();
            let own = rules.answer(&discovery);
            rules.note(discovery.address, Ok(vec![vague(own, true)]));
            // A discovery request can fail at any time, and a failure allows more than a pending discovery request. So
            // count each pending one as failed.
            let pending: Vec<_> = rules.targets().into_iter().filter(|to| !rules.has_result(to)).cloned().collect();
            pending.into_iter().for_each(|to| rules.note(to, Err(String::new())));
        }
        *self.known.entry(format!("{node:?}")).or_insert_with(|| {
            self.nodes.push(node);
            u32::try_from(self.nodes.len() - 1).unwrap()
        })
    }

    fn take(&mut self, from: u32, step: Step) -> u32 {
        if let Some(known) = self.taken.get(&(from, step)) {
            return *known;
        }
        let mut node = self.nodes[from as usize].clone();
        let to = match step {
            Step::Decide => {
                node.decide();
                self.add(node)
            }
            Step::Crash => {
                node.crash();
                self.add(node)
            }
            Step::DiscoveryRequest(place, other) => self.discovery(from, node, place, other),
        };
        self.taken.insert((from, step), to);
        to
    }

    fn discovery(&mut self, from: u32, mut node: Node, place: usize, other: u32) -> u32 {
        let Some(rules) = node.rules() else { return from };
        let (id, answer) = self.answer(other, &rules.discovery());
        if let Some(known) = self.noted.get(&(from, place, id)) {
            return *known;
        }
        rules.note(address(place), Ok(vec![answer]));
        let to = self.add(node);
        self.noted.insert((from, place, id), to);
        to
    }

    fn answer(&mut self, by: u32, discovery: &DiscoveryRequest) -> (u32, Answer) {
        let answer = self.answers.entry((by, format!("{:?}", discovery.purpose))).or_insert_with(|| {
            let answer = vague(self.nodes[by as usize].clone().answer(discovery), false);
            let next = u32::try_from(self.answer_ids.len()).unwrap();
            (*self.answer_ids.entry(format!("{answer:?}")).or_insert(next), answer)
        });
        answer.clone()
    }
}

/// Shrinks the search by erasing details of an answer that affect no decision. This applies to a broker's answer to
/// itself, and to the answer of a broker that has not reached all its seeds.
fn vague(mut answer: Answer, is_own: bool) -> Answer {
    if let Answer::Unformatted(unformatted) = &mut answer
        && (is_own || unformatted.seeds.iter().any(|seed| seed.leads_to.is_none()))
    {
        unformatted.names = None;
        unformatted.seeds.iter_mut().for_each(|seed| seed.leads_to = None);
    }
    answer
}

struct Found {
    states: usize,
    is_exhaustive: bool,
    /// The number of states with an open cluster and a replaced directory.
    open_after_replacement: usize,
    /// The number of states in which all brokers are in one cluster.
    united: usize,
}

fn successors(steps: &mut Steps, state: State, size: usize, spares: &[Vec<u32>]) -> Vec<State> {
    let mut next = Vec::new();
    for at in (0..state.len()).filter(|at| state[*at] != NOBODY) {
        // Skip a broker's discovery request to its own address. For the replaced broker, skip its original address: it
        // has already received its own answer from there.
        let own = steps.nodes[state[at] as usize].place();
        let discoveries =
            (0..size).filter(|place| Some(*place) != own).map(|place| Step::DiscoveryRequest(place, state[place]));
        for step in [Step::Decide, Step::Crash].into_iter().chain(discoveries) {
            let mut after = state;
            after[at] = steps.take(state[at], step);
            next.push(after);
        }
        for spare in spares.get(at).into_iter().flatten().filter(|_| state[3] == NOBODY) {
            let mut after = state;
            after[at] = *spare;
            after[3] = state[at];
            next.push(after);
        }
    }
    next
}

fn search(size: usize, replacements: &[u128], max_states: usize) -> Found {
    let mut steps = Steps::default();
    let mut first = [NOBODY; 4];
    let mut spares = Vec::new();
    for (place, id) in (0..size).zip([10, 20, 30]) {
        first[place] = steps.add(Node::new(place, id, 0..size));
        spares.push(replacements.iter().map(|id| steps.add(Node::new(place, *id, 0..size))).collect());
    }
    let mut seen = HashSet::from([first]);
    let mut queue = VecDeque::from([first]);
    let mut open_after_replacement = 0;
    let mut united = 0;
    while let Some(state) = queue.pop_front().filter(|_| seen.len() < max_states) {
        let nodes = || state.iter().filter_map(|id| steps.nodes.get(*id as usize));
        let founders: Vec<Option<DirectoryId>> = nodes().map(Node::founder).collect();
        let open = open_clusters(&founders, size);
        assert!(open <= 1, "I24: two open clusters: {:#?}", nodes().collect::<Vec<_>>());
        let is_replaced = state[3] != NOBODY;
        let clusters: HashSet<_> = founders.iter().flatten().collect();
        assert!(is_replaced || clusters.len() <= 1, "without a lost disk, not even a closed second cluster exists");
        open_after_replacement += usize::from(is_replaced && open == 1);
        united += usize::from(founders.iter().all(|one| one.is_some() && *one == founders[0]));
        queue.extend(successors(&mut steps, state, size, &spares).into_iter().filter(|next| seen.insert(*next)));
    }
    let found = Found { states: seen.len(), is_exhaustive: seen.len() < max_states, open_after_replacement, united };
    let states = found.states;
    let all = found.is_exhaustive;
    println!("{size} brokers, replacements {replacements:?}: {states} states, exhaustive: {all}");
    found
}

#[test]
fn two_brokers_never_open_two_clusters() {
    let found = search(2, &REPLACEMENTS, usize::MAX);
    assert!(found.united > 0 && found.open_after_replacement > 0, "in {} states", found.states);
}

#[test]
fn three_brokers_with_crashes_found_one_cluster() {
    let found = search(3, &[], usize::MAX);
    assert!(found.united > 0, "in {} states", found.states);
}

#[test]
#[ignore = "visits millions of states, in several minutes"]
fn three_brokers_with_a_replaced_directory_never_open_two_clusters() {
    for replacement in REPLACEMENTS.into_iter().chain([25]) {
        let found = search(3, &[replacement], 30_000_000);
        assert!(found.open_after_replacement > 0, "in {} states", found.states);
    }
}
