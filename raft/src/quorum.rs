//! Arithmetic of majorities.

use millrace_types::Offset;

/// The size of a majority of `voters` voters. Any two majorities overlap.
pub(crate) const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns the `nth` largest offset in `acknowledged`, counting from 1: at least `nth` replicas have reached it.
/// Returns `None` if fewer than `nth` entries hold an offset.
pub(crate) fn nth_largest(mut acknowledged: Vec<Option<Offset>>, nth: usize) -> Option<Offset> {
    acknowledged.sort_unstable_by(|a, b| b.cmp(a));
    acknowledged.get(nth.checked_sub(1)?).copied().flatten()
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
        let acknowledged = vec![Some(3), None, Some(7)];
        assert_eq!(nth_largest(acknowledged.clone(), 1), Some(7));
        assert_eq!(nth_largest(acknowledged.clone(), 2), Some(3));
        assert_eq!(nth_largest(acknowledged.clone(), 3), None);
        assert_eq!(nth_largest(acknowledged.clone(), 4), None);
        assert_eq!(nth_largest(acknowledged, 0), None);
    }
}
