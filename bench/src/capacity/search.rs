//! Chooses the rates at which a cluster is tried.

/// The search ends when the rate that has failed is within this factor of the one that has passed.
const PRECISION: f64 = 1.1;

/// A search for the highest rate that passes. It doubles or halves the rate until one has passed and one has failed,
/// and then narrows the gap. A single run can be lucky, so the result must pass twice.
#[derive(Debug)]
pub(super) struct Search {
    first: f64,
    least: f64,
    most: f64,
    /// The rates that have passed, once for each run. All are below `failed`.
    passed: Vec<f64>,
    /// The lowest rate that has failed.
    failed: Option<f64>,
}

impl Search {
    /// Begins with `first`, and stays between `least` and `most`.
    pub(super) fn new(first: f64, least: f64, most: f64) -> Self {
        Self { first: first.min(most).max(least), least, most, passed: Vec::new(), failed: None }
    }

    /// The highest rate that has passed.
    pub(super) fn best(&self) -> Option<f64> {
        self.passed.iter().copied().reduce(f64::max)
    }

    /// The lowest rate that has failed.
    pub(super) const fn failed(&self) -> Option<f64> {
        self.failed
    }

    /// Returns the rate of the next run, or `None` at the end.
    pub(super) fn next_rate(&self) -> Option<f64> {
        match (self.best(), self.failed) {
            (None, None) => Some(self.first),
            (None, Some(failed)) => (failed > self.least).then(|| (failed / 2.0).round().max(self.least)),
            (Some(best), None) if best < self.most => Some((best * 2.0).min(self.most)),
            (Some(best), Some(failed)) if failed > (best * PRECISION).max(best + 2.0) => {
                Some((best * failed).sqrt().round())
            }
            (Some(best), _) => (self.passed.iter().filter(|rate| **rate == best).count() < 2).then_some(best),
        }
    }

    /// Takes the outcome of a run.
    pub(super) fn record(&mut self, rate: f64, has_passed: bool) {
        if has_passed {
            self.passed.push(rate);
        } else {
            self.failed = Some(rate);
            self.passed.retain(|passed| *passed < rate);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(mut passes: impl FnMut(f64) -> bool) -> (Option<f64>, usize) {
        let mut search = Search::new(1_000.0, 20.0, 1e6);
        let mut runs = 0;
        while let Some(rate) = search.next_rate() {
            search.record(rate, passes(rate));
            runs += 1;
            assert!(runs < 50, "{search:?}");
        }
        (search.best(), runs)
    }

    #[test]
    fn the_limit_is_found_within_a_tenth_in_few_runs() {
        for limit in [20.0, 21.0, 333.0, 1_000.0, 47_000.0, 999_999.0] {
            let (best, runs) = search(|rate| rate <= limit);
            assert!((limit / PRECISION..=limit).contains(&best.unwrap()) && runs <= 15, "{limit}: {best:?}, {runs}");
        }
        assert_eq!([search(|_| false).0, search(|_| true).0], [None, Some(1e6)]);
    }

    #[test]
    fn a_lucky_run_is_no_result() {
        let mut has_luck = true;
        let (best, _) = search(|rate| rate <= 3_000.0 || (rate == 4_000.0 && std::mem::take(&mut has_luck)));
        assert!((2_700.0..=3_000.0).contains(&best.unwrap()), "{best:?}");
    }
}
