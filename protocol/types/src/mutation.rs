//! Lets a test switch on a deliberate bug (a mutation), to prove that the test would notice it.

/// Defines the functions that switch deliberate bugs on and off. `$mutation` is the calling crate's enum of these bugs.
///
/// - `with_broken` switches one bug on for this thread while a closure runs.
/// - `broken` tells the affected code whether its bug is on. `any_broken` tells invariant checks whether any is.
///
/// The crate declares a feature `mutations`. Without it, and outside the crate's own tests, `broken` is always false
/// and `with_broken` does not exist.
#[macro_export]
macro_rules! mutation_switch {
    ($mutation:ty) => {
        #[cfg(any(test, feature = "mutations"))]
        thread_local! {
            static BROKEN: std::cell::Cell<Option<$mutation>> = const { std::cell::Cell::new(None) };
        }

        /// Activates `mutation` on this thread while `body` runs, and deactivates it afterwards, even if `body` panics.
        #[cfg(any(test, feature = "mutations"))]
        pub fn with_broken<T>(mutation: Option<$mutation>, body: impl FnOnce() -> T) -> T {
            struct Reset;
            impl Drop for Reset {
                fn drop(&mut self) {
                    BROKEN.set(None);
                }
            }
            let _reset = Reset;
            BROKEN.set(mutation);
            body()
        }

        /// Runs each scenario with its mutation active, and asserts that the scenario panics.
        ///
        /// `finder` is the calling test's name. It is printed, so that a report can list which test catches which
        /// mutation.
        #[cfg(any(test, feature = "mutations"))]
        #[allow(clippy::print_stdout, reason = "only tests call it")]
        #[allow(dead_code, reason = "not every crate tests its mutations with scenarios")]
        pub fn assert_noticed(finder: &str, scenarios: &[($mutation, fn())]) {
            for (mutation, scenario) in scenarios {
                let noticed = with_broken(Some(*mutation), || std::panic::catch_unwind(*scenario));
                assert!(noticed.is_err(), "{mutation:?} goes unnoticed");
                println!("noticed {mutation:?}: {finder}");
            }
        }

        /// Whether `mutation` is active on this thread.
        #[cfg(any(test, feature = "mutations"))]
        pub(crate) fn broken(mutation: $mutation) -> bool {
            BROKEN.get() == Some(mutation)
        }

        /// Whether `mutation` is active: always false outside tests.
        #[cfg(not(any(test, feature = "mutations")))]
        #[allow(dead_code, reason = "rules with an attribute do not call it")]
        pub(crate) const fn broken(_mutation: $mutation) -> bool {
            false
        }

        /// Whether any rule is broken on this thread. If so, invariants may not hold.
        #[cfg(any(test, feature = "mutations"))]
        #[allow(dead_code, reason = "not every crate checks invariants that a broken rule breaks")]
        pub(crate) fn any_broken() -> bool {
            BROKEN.get().is_some()
        }

        /// Whether any rule is broken: never outside tests.
        #[cfg(not(any(test, feature = "mutations")))]
        #[allow(dead_code, reason = "not every crate checks invariants that a broken rule breaks")]
        pub(crate) const fn any_broken() -> bool {
            false
        }
    };
}
