//! Collects into a B-tree without sorting.

/// An alternative to `collect` for a `BTreeMap` or `BTreeSet` that is small or rarely built.
///
/// Their `collect` and `from` compile a stable sort of about 5 kB for each type of iterator. They remain the better
/// choice for a large tree that is kept, because they fill its nodes completely.
pub trait CollectSmall: Iterator + Sized {
    /// Inserts the items one by one. Of equal keys the last value is kept, as with `collect`. The bound
    /// `FromIterator` only guides type inference, since a set also extends by references.
    fn collect_small<C: Default + Extend<Self::Item> + FromIterator<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> CollectSmall for I {}
