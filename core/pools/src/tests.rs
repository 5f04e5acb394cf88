//! Tests of the rule that divides a pool.

use millrace_types::Random;

use crate::{Account, Charge, Kind, Owner, Pool};

fn user(pool: &Pool, name: impl ToString) -> Account {
    pool.account(&Owner::User(name.to_string().into()))
}

fn fill(account: &Account) -> Charge {
    let room = account.room();
    let mut charge = account.charge(0);
    while charge.grow(1).is_ok() {}
    assert_eq!(charge.amount(), room, "small steps get as much as one large step");
    charge
}

#[test]
fn a_lone_owner_gets_nearly_all_and_a_later_one_still_gets_its_part() {
    let pool = Pool::new(Kind::Disk, 6_400);
    pool.set_shared(false);
    let held = fill(&user(&pool, "red"));
    assert_eq!(held.amount(), 6_252);
    pool.set_shared(true);
    assert_eq!([user(&pool, "red").room(), user(&pool, "blue").room()], [0, 543]);
}

#[test]
fn each_owner_leaves_room_for_the_next_and_all_for_the_administrator() {
    let pool = Pool::new(Kind::Connections, 6_400);
    let held: Vec<_> = (0..6).map(|name| fill(&user(&pool, name))).collect();
    assert_eq!(held.iter().map(Charge::amount).collect::<Vec<_>>(), [5_600, 622, 69, 8, 1, 0]);
    assert_eq!(pool.account(&Owner::Administrator("a".into())).room(), 89);
    let usage = pool.usage();
    assert_eq!((usage.is_full, usage.refusals, usage.largest), (true, 6, Some((Owner::User("0".into()), 5_600))));
    drop(held);
    assert_eq!((pool.used(), pool.usage().is_full), (0, false));
    assert!(!format!("{pool:?}").contains("User"), "closed accounts are forgotten");
}

#[test]
fn three_places_suffice_for_two_users_and_the_broker() {
    for size in 3..200 {
        let pool = Pool::new(Kind::Tails, size);
        let held = [user(&pool, "red"), user(&pool, "blue"), pool.account(&Owner::Broker)].map(|one| fill(&one));
        assert!(held.iter().all(|charge| charge.amount() > 0) && pool.used() <= size, "{size}");
    }
}

#[test]
fn owners_that_keep_asking_end_with_equal_parts() {
    let pool = Pool::new(Kind::Requests, 1_000);
    let mut random = Random::new(1);
    let mut held = [0, 1, 2].map(|name| fill(&user(&pool, name)));
    for _ in 0..10_000 {
        let charge = &mut held[random.below(3)];
        charge.set(charge.amount() - 1);
        while charge.grow(1).is_ok() {}
    }
    assert!(held.iter().all(|charge| (300..330).contains(&charge.amount())), "{held:?}");
}

#[test]
fn stored_data_is_counted_above_the_size_and_follows_its_owner() {
    let pool = Pool::new(Kind::Keys, 100);
    let red = user(&pool, "red");
    let blue = user(&pool, "blue");
    let mut stored = red.charge(500);
    assert_eq!(red.take(1).unwrap_err().held, 500);
    assert_eq!(blue.room(), 8, "the others keep their reserve");
    stored.move_to(blue.owner());
    assert_eq!((red.held(), blue.held(), pool.used()), (0, 500, 500));
}

#[test]
fn generated_names_have_one_owner() {
    for (letters, names) in [("sink", ["sink-3-17", "_sink.a", "sink42"]), ("", ["fadecafe-1b", "xK3pq9Zt", "17"])] {
        assert!(names.iter().all(|name| Owner::of_name(name) == Owner::Prefix(letters.into())), "{names:?}");
    }
}

#[test]
fn invented_names_leave_room_for_users_and_stored_data_for_the_administrator() {
    let pool = Pool::new(Kind::Keys, 6_400);
    for owner in [Owner::Topic, Owner::Prefix] {
        let _held: Vec<_> = (0..20).map(|name| fill(&pool.account(&owner(name.to_string().into())))).collect();
        assert_eq!(user(&pool, "blue").room(), 266);
    }
    let _stored = ["red", "blue"].map(|name| user(&pool, name).charge(5_000));
    assert_eq!(fill(&pool.account(&Owner::Administrator("a".into()))).amount(), 100);
}
