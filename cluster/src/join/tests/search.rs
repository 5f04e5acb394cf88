//! A breadth-first search over all orders of knocks, decisions and crashes, with one replaced directory (I24, I25).
//!
//! The replaced directory lives on elsewhere: it still knocks and decides, and no seed leads to it. That includes the
//! case that it is destroyed, since it may as well take no further step.

use std::collections::{HashMap, HashSet, VecDeque};

use millrace_types::DirectoryId;

use super::super::{Answer, Knock};
use super::address;
use super::model::{Node, open_clusters};

/// The ids of a replacement: below, between and above those of the first directories.
const REPLACEMENTS: [u128; 3] = [5, 15, 45];

/// The brokers by place, as indexes into [`Steps::nodes`]. The last place holds the replaced directory.
type State = [u32; 4];

const NOBODY: u32 = u32::MAX;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Step {
    Decide,
    Crash,
    /// A knock at this place, where that node answers.
    Knock(usize, u32),
}

/// The distinct states of single brokers, and the steps between them. Each step is computed once.
#[derive(Default)]
struct Steps {
    nodes: Vec<Node>,
    known: HashMap<String, u32>,
    answers: HashMap<(u32, String), (u32, Answer)>,
    answer_ids: HashMap<String, u32>,
    /// The result of an answer, by the asking node, the place and the id of the answer.
    noted: HashMap<(u32, usize, u32), u32>,
    taken: HashMap<(u32, Step), u32>,
}

impl Steps {
    fn add(&mut self, mut node: Node) -> u32 {
        // A broker's knock at itself has one possible result, so it is no step of its own.
        if let Some(rules) = node.rules() {
            let knock = rules.knock();
            let own = rules.answer(&knock);
            rules.note(knock.address, Ok(vec![vague(own, true)]));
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
            Step::Knock(place, other) => self.knock(from, node, place, other),
        };
        self.taken.insert((from, step), to);
        to
    }

    fn knock(&mut self, from: u32, mut node: Node, place: usize, other: u32) -> u32 {
        let Some(rules) = node.rules() else { return from };
        let (id, answer) = self.answer(other, &rules.knock());
        if let Some(known) = self.noted.get(&(from, place, id)) {
            return *known;
        }
        rules.note(address(place), Ok(vec![answer]));
        let to = self.add(node);
        self.noted.insert((from, place, id), to);
        to
    }

    fn answer(&mut self, by: u32, knock: &Knock) -> (u32, Answer) {
        let answer = self.answers.entry((by, format!("{:?}", knock.purpose))).or_insert_with(|| {
            let answer = vague(self.nodes[by as usize].clone().answer(knock), false);
            let next = u32::try_from(self.answer_ids.len()).unwrap();
            (*self.answer_ids.entry(format!("{answer:?}")).or_insert(next), answer)
        });
        answer.clone()
    }
}

/// Merges answers that no decision tells apart: a broker's own, and those of a broker with an unanswered seed.
fn vague(mut answer: Answer, is_own: bool) -> Answer {
    if let Answer::Blank(blank) = &mut answer
        && (is_own || blank.seeds.iter().any(|seed| seed.leads_to.is_none()))
    {
        blank.names = None;
        blank.seeds.iter_mut().for_each(|seed| seed.leads_to = None);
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
        // The replaced directory no longer knocks at its own place, where it has found itself.
        let own = steps.nodes[state[at] as usize].place();
        let knocks = (0..size).filter(|place| Some(*place) != own).map(|place| Step::Knock(place, state[place]));
        for step in [Step::Decide, Step::Crash].into_iter().chain(knocks) {
            let mut after = state;
            after[at] = steps.take(state[at], step);
            next.push(after);
        }
        for spare in spares.get(at).into_iter().flatten().filter(|_| state[3] == NOBODY) {
            let mut after = state;
            (after[at], after[3]) = (*spare, state[at]);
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
    let (mut seen, mut queue) = (HashSet::from([first]), VecDeque::from([first]));
    let (mut open_after_replacement, mut united) = (0, 0);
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
    let (states, all) = (found.states, found.is_exhaustive);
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
