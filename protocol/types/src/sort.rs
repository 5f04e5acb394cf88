//! One compiled sort for all slices that are short or rarely sorted.

use std::cmp::Ordering;

/// Stable sorts that share their code.
///
/// The standard library compiles about 6 kB for each comparison. Its sorts remain the better choice on the data path,
/// because these allocate, and call the comparison through a pointer.
pub trait SortSmall<T> {
    /// Gives the same order as `sort_by`.
    fn sort_small_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// Gives the same order as `sort_by_key`.
    fn sort_small_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.sort_small_by(|one, other| key(one).cmp(&key(other)));
    }

    /// Gives the same order as `sort`.
    fn sort_small(&mut self)
    where
        T: Ord,
    {
        self.sort_small_by(T::cmp);
    }
}

impl<T> SortSmall<T> for [T] {
    fn sort_small_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        let by_index = |one: usize, other: usize| {
            self.get(one).zip(self.get(other)).map_or(Ordering::Equal, |(one, other)| compare(one, other))
        };
        for (at, other) in swaps(self.len(), &by_index).into_iter().enumerate() {
            self.swap(at, other);
        }
    }
}

/// Returns for each index, from 0 on, the index with which to swap it.
fn swaps(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..len).collect();
    order.sort_by(|one, other| compare(*one, *other));
    let mut swaps = Vec::with_capacity(len);
    for mut at in order {
        // An earlier swap has moved the item that was there.
        while let Some(moved) = swaps.get(at) {
            at = *moved;
        }
        swaps.push(at);
    }
    swaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_slice_gets_the_order_of_the_stable_sort() {
        for len in 0..=5 {
            for digits in 0..5_u32.pow(len) {
                let mut items: Vec<_> = (0..len).map(|at| (digits / 5_u32.pow(at) % 5, at)).collect();
                let mut expected = items.clone();
                expected.sort_by_key(|item| item.0);
                items.sort_small_by_key(|item| item.0);
                assert_eq!(items, expected);
            }
        }
    }
}
