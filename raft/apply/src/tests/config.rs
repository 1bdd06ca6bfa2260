use holdline_model::{ConfigVersion, ConfirmConfig, Rejection, limits};

use super::*;

pub(super) fn version(version: u64) -> ConfigVersion {
    ConfigVersion {
        version,
        text: format!("# {version}"),
        at: Millis(10),
        author: "a".to_owned(),
        comment: String::new(),
        confirm_by: Some(Millis(99)),
    }
}

fn set(cluster: &mut Cluster, config: ConfigVersion) -> Reply {
    cluster.run(&Command::SetConfig(Box::new(config)))
}

#[test]
fn of_two_changes_of_one_version_the_first_counts() {
    let mut cluster = Cluster::new();
    assert!(matches!(set(&mut cluster, version(1)), Reply::At(_)));
    let late = set(&mut cluster, ConfigVersion { text: "late".to_owned(), ..version(1) });
    assert_eq!(late, Reply::Rejected(Rejection::ConfigVersion { named: 1, current: 1 }));
    assert_eq!(cluster.state.configs[&1].text, "# 1");
    let early = set(&mut cluster, version(3));
    assert_eq!(early, Reply::Rejected(Rejection::ConfigVersion { named: 3, current: 1 }));
}

#[test]
fn the_newest_version_is_confirmed_and_no_other() {
    let mut cluster = Cluster::new();
    let confirm = |cluster: &mut Cluster, version| {
        cluster.run(&Command::ConfirmConfig(ConfirmConfig { version, at: Millis(20) }))
    };
    let none = Reply::Rejected(Rejection::ConfigVersion { named: 1, current: 0 });
    assert_eq!(confirm(&mut cluster, 1), none);
    set(&mut cluster, version(1));
    set(&mut cluster, version(2));
    let old = Reply::Rejected(Rejection::ConfigVersion { named: 1, current: 2 });
    assert_eq!(confirm(&mut cluster, 1), old);
    assert!(matches!(confirm(&mut cluster, 2), Reply::At(_)));
    assert_eq!(cluster.state.configs[&2].confirm_by, None);
}

#[test]
fn neither_texts_nor_their_number_grow_without_bound() {
    let mut cluster = Cluster::new();
    let out_of_bounds =
        |reply: &Reply| matches!(reply, Reply::Rejected(Rejection::OutOfBounds { .. }));
    let text = "x".repeat(limits::MAX_CONFIG_BYTES + 1);
    assert!(out_of_bounds(&set(&mut cluster, ConfigVersion { text, ..version(1) })));
    let comment = "x".repeat(limits::MAX_CONFIG_NOTE_BYTES + 1);
    assert!(out_of_bounds(&set(&mut cluster, ConfigVersion { comment, ..version(1) })));
    for number in 1..=limits::MAX_CONFIG_VERSIONS + 3 {
        assert!(matches!(set(&mut cluster, version(number)), Reply::At(_)));
    }
    let kept: Vec<u64> = cluster.state.configs.keys().copied().collect();
    assert_eq!(kept, (4..=limits::MAX_CONFIG_VERSIONS + 3).collect::<Vec<_>>());
}
