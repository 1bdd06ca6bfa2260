use std::assert_matches;

use holdline_model::{DisabledTrunk, Rejection, SetTrunk, State as _, TrunkDirection, limits};

use super::*;

fn set(cluster: &mut Cluster, trunk: &str, enabled: bool, at: u64) -> Reply {
    let disabled = (!enabled).then_some(TrunkDirection::Both);
    let set = SetTrunk { trunk: Name::from(trunk), disabled, at: Millis(at) };
    cluster.run(&Command::SetTrunk(set))
}

fn disabled(cluster: &Cluster) -> Vec<DisabledTrunk> {
    cluster.state.disabled_trunks().expect("maps do not fail").trunks.to_vec()
}

#[test]
fn disabling_and_enabling_a_trunk_are_idempotent() {
    let mut cluster = Cluster::new();
    let before = cluster.index;
    assert_eq!(set(&mut cluster, "b", false, 10), Reply::At(before + 1));
    assert_eq!(set(&mut cluster, "a", false, 20), Reply::At(before + 2));
    assert_eq!(set(&mut cluster, "b", false, 30), Reply::At(before + 3));
    let of = |trunk: &str, since| DisabledTrunk {
        trunk: Name::from(trunk),
        since: Millis(since),
        direction: TrunkDirection::Both,
    };
    assert_eq!(
        disabled(&cluster),
        [of("a", 20), of("b", 10)],
        "sorted by name, with the original time"
    );
    set(&mut cluster, "b", true, 40);
    set(&mut cluster, "b", true, 50);
    assert_eq!(disabled(&cluster), [of("a", 20)]);
}

#[test]
fn the_names_and_number_of_disabled_trunks_are_bounded() {
    let mut cluster = Cluster::new();
    let out_of_bounds =
        |reply: &Reply| matches!(reply, Reply::Rejected(Rejection::OutOfBounds { .. }));
    assert!(out_of_bounds(&set(&mut cluster, "", false, 10)));
    let Reply::Rejected(long) = set(&mut cluster, &"x".repeat(65), false, 10) else { panic!() };
    assert_eq!(long.to_string(), "the limit of 64 bytes in a name would be exceeded");
    for n in 0..limits::MAX_DISABLED_TRUNKS {
        assert_matches!(set(&mut cluster, &n.to_string(), false, 10), Reply::At(_));
    }
    let full = set(&mut cluster, "one more", false, 10);
    assert_matches!(full, Reply::Rejected(Rejection::OverLimit { .. }));
    assert_matches!(set(&mut cluster, "7", false, 10), Reply::At(_), "already disabled");
    set(&mut cluster, "7", true, 10);
    assert_matches!(set(&mut cluster, "one more", false, 10), Reply::At(_));
}

#[test]
fn a_disabled_trunk_stays_disabled_when_it_is_renamed() {
    let mut cluster = Cluster::new();
    let configure = |cluster: &mut Cluster, version, name: &str| {
        let mut set = super::config::command(super::config::version(version));
        set.trunks = vec![holdline_model::TrunkIdentity { name: name.into(), address: "h".into() }];
        assert_matches!(cluster.run(&Command::SetConfig(Box::new(set))), Reply::At(_));
    };
    configure(&mut cluster, 1, "a");
    set(&mut cluster, "a", false, 10);
    configure(&mut cluster, 2, "b");
    assert_eq!(
        disabled(&cluster),
        [DisabledTrunk { trunk: "b".into(), since: Millis(10), direction: TrunkDirection::Both }]
    );
    set(&mut cluster, "b", true, 20);
    configure(&mut cluster, 3, "a");
    assert_eq!(disabled(&cluster), []);
}
