//! A function with mutations behaves as written until one of them is on.

use millrace_mutation::mutation;
use mutation::{Mutation, with_broken};

mod mutation {
    //! The mutations that this test can turn on.

    /// The mutations of the functions below.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub(crate) enum Mutation {
        DoubleIt,
        ForgetIt,
        KeepAll,
    }

    millrace_types::mutation_switch!(Mutation);
}

#[mutation(DoubleIt => number * 2)]
#[mutation(ForgetIt => 0)]
fn same(number: u32) -> u32 {
    number
}

#[mutation(KeepAll)]
fn clear(numbers: &mut Vec<u32>) {
    numbers.clear();
}

#[mutation(_ => true)]
fn is_whole() -> bool {
    false
}

#[test]
fn a_mutation_returns_its_value_in_place_of_the_function() {
    let with = |mutation| with_broken(mutation, || same(21));
    assert_eq!([with(None), with(Some(Mutation::DoubleIt)), with(Some(Mutation::ForgetIt))], [21, 42, 0]);
}

#[test]
fn a_step_without_a_result_is_left_out() {
    let cleared = |mutation| {
        let mut numbers = vec![1, 2];
        with_broken(mutation, || clear(&mut numbers));
        numbers.len()
    };
    assert_eq!([cleared(None), cleared(Some(Mutation::KeepAll))], [0, 2]);
}

#[test]
fn an_underscore_stands_for_every_mutation() {
    let with = |mutation| with_broken(mutation, is_whole);
    assert_eq!([with(None), with(Some(Mutation::KeepAll)), with(Some(Mutation::DoubleIt))], [false, true, true]);
}
