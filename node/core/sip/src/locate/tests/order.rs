//! Tests of server ordering (RFC 2782).

use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

use super::super::{LocatedServer, Location};
use super::*;

fn server(name: &str, weight: u16, last: u8) -> LocatedServer {
    let addresses = vec![[192, 0, 2, last].into()];
    LocatedServer {
        name: name.to_owned(),
        transport: Transport::Udp,
        port: 5060,
        weight,
        addresses,
    }
}

fn rng(seed: u64) -> impl FnMut(u32) -> u32 {
    let mut rng = SplitMix64::seed_from_u64(seed);
    move |most| rng.random_range(0..=most)
}

fn lasts(location: &Location, rng: &mut impl FnMut(u32) -> u32) -> Vec<u8> {
    let addresses = location.draw(16, rng).into_iter();
    addresses
        .map(|target| target.address.to_string().split([':', '.']).nth(3).unwrap().parse().unwrap())
        .collect()
}

#[test]
fn the_same_seed_gives_the_same_order() {
    let group = vec![server("a", 1, 1), server("b", 1, 2), server("c", 5, 3)];
    let location = Location { groups: vec![group, vec![server("d", 0, 4)]] };
    let orders = |seed| {
        let mut rng = rng(seed);
        (0..20).map(|_| lasts(&location, &mut rng)).collect::<Vec<_>>()
    };
    assert_eq!(orders(7), orders(7));
    assert_ne!(orders(7), orders(8));
    // A server in a later group is never tried before one in an earlier group.
    assert!(orders(7).iter().all(|order| order.last() == Some(&4) && order.len() == 4));
}

#[test]
fn the_first_server_is_selected_in_proportion_to_its_weight() {
    let group = vec![server("a", 1, 1), server("b", 3, 2), server("c", 6, 3)];
    let location = Location { groups: vec![group] };
    let mut rng = rng(1);
    let mut firsts = [0_u32; 4];
    for _ in 0..10_000 {
        firsts[usize::from(lasts(&location, &mut rng)[0])] += 1;
    }
    // RFC 2782 draws from 0 to the sum inclusive. That is 11 values, of which the first server gets
    // two.
    let share = |last: usize, of_eleven: u32| {
        let expected = 10_000 * of_eleven / 11;
        assert!(firsts[last].abs_diff(expected) < 200, "{firsts:?}");
    };
    share(1, 2);
    share(2, 3);
    share(3, 6);
}

#[test]
fn a_server_with_weight_zero_is_tried_first_only_if_the_random_number_is_zero() {
    let group = vec![server("a", 10, 1), server("b", 0, 2)];
    let location = Location { groups: vec![group] };
    assert_eq!(lasts(&location, &mut |_| 0), [2, 1]);
    assert_eq!(lasts(&location, &mut |most| most.min(1)), [1, 2]);
    assert_eq!(lasts(&location, &mut |most| most), [1, 2]);
}

#[test]
fn the_addresses_of_a_server_are_rotated_to_a_random_start() {
    let mut one = server("a", 0, 1);
    one.addresses = vec![[192, 0, 2, 1].into(), [192, 0, 2, 2].into(), [192, 0, 2, 3].into()];
    let location = Location { groups: vec![vec![one]] };
    assert_eq!(lasts(&location, &mut |most| most.min(1)), [2, 3, 1]);
    assert_eq!(location.draw(2, &mut |_| 0).len(), 2);
    assert!(location.has("::ffff:192.0.2.3".parse().unwrap()));
    assert!(!location.has("192.0.2.4".parse().unwrap()));
}
