//! Whether two subschemas are the same apart from their annotations, also behind each `$ref`.
//!
//! An unchanged part needs no reasoning, so a schema may keep keywords whose changes cannot be decided.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Node, NodeId};
use crate::format::error::SchemaError;
use crate::format::limits::Budget;

const BYTES_PER_STEP: usize = 256;

pub(super) struct SchemaEquality<'a> {
    first: &'a [Node],
    second: &'a [Node],
    known: BTreeMap<(NodeId, NodeId), bool>,
}

impl<'a> SchemaEquality<'a> {
    pub(super) fn new(first: &'a [Node], second: &'a [Node]) -> Self {
        Self { first, second, known: BTreeMap::new() }
    }

    pub(super) fn same(&mut self, start: (NodeId, NodeId), budget: &mut Budget) -> Result<bool, SchemaError> {
        // Each pair has the index of the pair that leads to it.
        let mut pairs = vec![(start, None)];
        let mut seen = BTreeSet::new();
        let mut next = 0;
        while let Some(&(pair, parent)) = pairs.get(next) {
            let first = &self.first[pair.0];
            let second = &self.second[pair.1];
            let known = self.known.get(&pair).copied();
            let is_read = known.is_none() && first.shape.len() == second.shape.len();
            let reading = if is_read { first.shape.len() / BYTES_PER_STEP } else { 0 };
            budget.spend(1 + reading)?;
            if !known.unwrap_or_else(|| first.shape == second.shape) {
                // Each value of a large enum asks about the same pair again.
                self.known.extend((reading > 0).then_some((pair, false)));
                for index in std::iter::successors(parent, |&index: &usize| pairs[index].1) {
                    self.known.insert(pairs[index].0, false);
                }
                return Ok(false);
            }
            if known.is_none() && seen.insert(pair) {
                let children = first.children.values().flatten().zip(second.children.values().flatten());
                let before = pairs.len();
                pairs.extend(children.map(|((_, first), (_, second))| ((*first, *second), Some(next))));
                budget.spend(pairs.len() - before)?;
            }
            next += 1;
        }
        self.known.extend(seen.into_iter().map(|pair| (pair, true)));
        Ok(true)
    }
}
