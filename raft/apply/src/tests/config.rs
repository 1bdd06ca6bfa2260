use std::assert_matches;

use holdline_model::limit::LimitConfig;
use holdline_model::{ConfigVersion, ConfirmConfig, Rejection, SetConfig, State as _, limits};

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
    cluster.run(&Command::SetConfig(Box::new(command(config))))
}

pub(super) fn command(config: ConfigVersion) -> SetConfig {
    SetConfig {
        tenants: holdline_model::access::DefinedTenants::default(),
        customers: holdline_model::limit::CustomerLimits::default(),
        config,
        limits: LimitConfig::default(),
        trunks: Vec::new(),
        spend_limits: std::collections::BTreeMap::new(),
        cdr_keep_ms: limits::DEFAULT_CDR_KEEP_MS,
        sinks: Vec::new(),
        webhooks: Vec::new(),
        profiles: std::collections::BTreeMap::new(),
        deck_currencies: std::collections::BTreeMap::new(),
        tenant_revision: None,
        if_unconfirmed: false,
        at: Millis(1_000),
    }
}

#[test]
fn text_limits_and_retention_change_atomically() {
    let mut cluster = Cluster::new();
    let limits = |status| LimitConfig { status, ..LimitConfig::default() };
    let mut after = |command: Command| {
        cluster.run(&command);
        let state = &mut cluster.state;
        let status =
            holdline_limit::LimitState::limits(state, |table| table.settings().config.status);
        (state.configs.len(), status.unwrap(), state.cdr_retention().unwrap().keep_ms)
    };
    let good = SetConfig { limits: limits(429), cdr_keep_ms: 0, ..command(version(1)) };
    for bad in [
        SetConfig { limits: limits(200), ..good.clone() },
        SetConfig { cdr_keep_ms: 1, ..good.clone() },
        SetConfig { config: version(2), ..good.clone() },
    ] {
        assert_eq!(after(Command::SetConfig(Box::new(bad))), (0, 503, limits::DEFAULT_CDR_KEEP_MS));
    }
    assert_eq!(after(Command::SetConfig(Box::new(good))), (1, 429, 0));
}

#[test]
fn a_version_confirmed_at_the_last_moment_is_not_rolled_back() {
    let mut cluster = Cluster::new();
    set(&mut cluster, version(1));
    let back = |number| {
        Command::SetConfig(Box::new(SetConfig { if_unconfirmed: true, ..command(version(number)) }))
    };
    assert_matches!(cluster.run(&back(2)), Reply::At(_));
    cluster.run(&Command::ConfirmConfig(ConfirmConfig { version: 2, at: Millis(99) }));
    assert_matches!(cluster.run(&back(3)), Reply::Rejected(_));
}

#[test]
fn the_first_of_two_conflicting_changes_wins() {
    let mut cluster = Cluster::new();
    assert_matches!(set(&mut cluster, version(1)), Reply::At(_));
    let late = set(&mut cluster, ConfigVersion { text: "late".to_owned(), ..version(1) });
    assert_eq!(late, Reply::Rejected(Rejection::ConfigVersion { proposed: 1, current: 1 }));
    assert_eq!(cluster.state.configs[&1].text, "# 1");
    let early = set(&mut cluster, version(3));
    assert_eq!(early, Reply::Rejected(Rejection::ConfigVersion { proposed: 3, current: 1 }));
}

#[test]
fn only_the_newest_version_can_be_confirmed() {
    let mut cluster = Cluster::new();
    let confirm = |cluster: &mut Cluster, version| {
        cluster.run(&Command::ConfirmConfig(ConfirmConfig { version, at: Millis(20) }))
    };
    let none = Reply::Rejected(Rejection::ConfigVersion { proposed: 1, current: 0 });
    assert_eq!(confirm(&mut cluster, 1), none);
    set(&mut cluster, version(1));
    set(&mut cluster, version(2));
    let old = Reply::Rejected(Rejection::ConfigVersion { proposed: 1, current: 2 });
    assert_eq!(confirm(&mut cluster, 1), old);
    assert_matches!(confirm(&mut cluster, 2), Reply::At(_));
    assert_eq!(cluster.state.configs[&2].confirm_by, None);
}

#[test]
fn the_size_and_number_of_versions_are_bounded() {
    let mut cluster = Cluster::new();
    let is_over_limit =
        |reply: &Reply| matches!(reply, Reply::Rejected(Rejection::OverLimit { .. }));
    let text = "x".repeat(limits::MAX_CONFIG_BYTES + 1);
    assert!(is_over_limit(&set(&mut cluster, ConfigVersion { text, ..version(1) })));
    let comment = "x".repeat(limits::MAX_CONFIG_NOTE_BYTES + 1);
    assert!(is_over_limit(&set(&mut cluster, ConfigVersion { comment, ..version(1) })));
    for number in 1..=limits::MAX_CONFIG_VERSIONS + 3 {
        assert_matches!(set(&mut cluster, version(number)), Reply::At(_));
    }
    let kept: Vec<u64> = cluster.state.configs.keys().copied().collect();
    assert_eq!(kept, (4..=limits::MAX_CONFIG_VERSIONS + 3).collect::<Vec<_>>());
}
