//! Arithmetic of majorities.

use smallvec::SmallVec;

/// The size of a majority of `voters` voters. Any two majorities overlap.
pub(crate) const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns the `nth` largest of `values`, counting from 1: at least `nth` replicas have reached it. Returns `None` if
/// there are fewer.
pub(crate) fn nth_largest<T: Ord + Copy>(values: impl Iterator<Item = T>, nth: usize) -> Option<T> {
    let mut sorted = SmallVec::<[T; 8]>::new();
    for value in values {
        sorted.push(value);
    }
    sorted.sort_unstable();
    sorted.get(sorted.len().checked_sub(nth)?).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_majorities_meet() {
        for voters in 1..9 {
            assert!(2 * majority(voters) > voters);
        }
    }

    #[test]
    fn the_nth_largest_is_reached_by_n() {
        let nth = |nth| nth_largest([3, 7, 5].into_iter(), nth);
        assert_eq!([0, 1, 2, 3, 4].map(nth), [None, Some(7), Some(5), Some(3), None]);
    }
}
