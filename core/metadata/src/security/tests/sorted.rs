//! Compares the sorted list with a `BTreeSet`.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_types::Random;

use crate::security::sorted::Sorted;

#[test]
fn the_list_behaves_like_a_set_while_it_grows_and_shrinks() {
    let mut random = Random::new(21);
    let mut list = Sorted::default();
    let mut model = BTreeSet::new();
    let mut kept = Vec::new();
    for step in 0..30_000 {
        let number = random.below(3_000);
        if random.below(50) < if step < 8_000 { 45 } else { 1 } {
            assert_eq!(list.put(Arc::new(number), |known| known.cmp(&number)), model.insert(number));
        } else {
            assert_eq!(list.remove(|known| known.cmp(&number)), model.remove(&number));
        }
        let sought = random.below(3_000);
        assert_eq!(list.floor(|known| known.cmp(&sought)), model.range(..=sought).next_back());
        let first = sought / 10 * 10;
        assert!(list.range(|known| (known / 10).cmp(&(sought / 10))).eq(model.range(first..first + 10)));
        if step % 1_000 == 0 {
            kept.push((list.clone(), model.clone()));
        }
    }
    assert_eq!(list.chunks_apart_from(&list).0, 1, "small chunks are joined");
    for (list, model) in kept {
        assert!(list.len() == model.len() && list.iter().eq(&model), "a clone does not see later changes");
    }
}

#[test]
fn a_change_copies_one_chunk_and_a_search_compares_few_items() {
    let mut list = Sorted::default();
    for number in (0..40_000).step_by(2) {
        list.put(Arc::new(number), |known: &u32| known.cmp(&number));
    }
    let before = list.clone();
    list.put(Arc::new(777), |known| known.cmp(&777));
    assert!(matches!(list.chunks_apart_from(&before), (50.., 1)));
    let compared = std::cell::Cell::new(0);
    let found = list.get(|known| {
        compared.set(compared.get() + 1);
        known.cmp(&30_000)
    });
    assert!(found.is_some() && compared.get() < 25, "{compared:?}");
}
