//! Validating, replacing and resetting limits.

use std::assert_matches;

use holdline_model::limit::{
    ClassConfig, Dimension, LimitAction, LimitConfigError, Match, Rate, Tokens,
};
use holdline_model::{Millis, Name, Rejection};

use super::{World, class, concurrent, config, per_key, tenant};
use crate::check;

fn error(classes: Vec<ClassConfig>) -> String {
    check(&config(classes)).expect_err("the configuration is invalid").to_string()
}

#[test]
fn errors_name_the_conflicting_values() {
    let all = || class("all", None, 100, 40);
    for (classes, words) in [
        (vec![all(), all()], ["\"all\"", "two limits"]),
        (vec![class("a", Some("b"), 1, 1)], ["\"a\"", "\"b\""]),
        (vec![class("a", Some("b"), 1, 1), class("b", Some("a"), 1, 1)], ["\"a\"", "\"b\""]),
        (
            vec![all(), class("a", Some("all"), 60, 9), class("b", Some("all"), 60, 9)],
            ["120/s", "100/s"],
        ),
        (vec![all(), class("a", Some("all"), 10, 50)], ["50", "40"]),
        (vec![all(), class("a", Some("all"), 10, 40)], ["its burst of 40", "children's 40"]),
        (
            vec![ClassConfig { ceiling: Some(Rate::per_second(9)), ..class("all", None, 10, 1) }],
            ["9/s", "10/s"],
        ),
        (vec![class("all", None, 10, 0)], ["10/s", "burst is 0"]),
        (vec![class("all", None, 0, 10)], ["0/s", "1000000/s"]),
        (vec![ClassConfig { assured: Rate::Share(2_500), ..all() }], ["25%", "requires a parent"]),
        (vec![ClassConfig { weight: 0, ..all() }], ["weight 0", "1000000"]),
        (vec![ClassConfig { status: Some(404), ..all() }], ["404", "503"]),
        (vec![ClassConfig { action: LimitAction::Delay, ..all() }], ["delay", "max_wait_ms"]),
        (
            vec![ClassConfig { mark: Some("X-A: b\r\nX-C: d".into()), ..all() }],
            ["X-A: b\\r\\nX-C", "header"],
        ),
        (vec![ClassConfig { mark: Some("Via: b".into()), ..all() }], ["Via: b", "header"]),
        (
            vec![ClassConfig {
                matches: Match { source: vec!["1.2.3.4/99".into()], ..Match::default() },
                ..all()
            }],
            ["1.2.3.4/99", "\"all\""],
        ),
        (
            vec![ClassConfig {
                matches: Match { trunk_out: vec!["x".into()], ..Match::default() },
                ..all()
            }],
            ["trunk_out", "\"all\""],
        ),
        (
            vec![ClassConfig {
                ceiling: Some(Rate::per_second(200)),
                ceiling_burst: Some(Tokens::whole(40)),
                ..all()
            }],
            ["ceiling_burst of 40", "its burst of 40"],
        ),
        (vec![class("", None, 1, 1)], ["0 bytes", "64"]),
    ] {
        let text = error(classes);
        for word in words {
            assert!(text.contains(word), "{word:?} is not in: {text}");
        }
    }
    let many = (0..1_025).map(|n| class(&n.to_string(), None, 1, 1)).collect();
    assert!(error(many).contains("1025"));
}

#[test]
fn an_invalid_configuration_changes_nothing() {
    let mut world = World::new(&config(vec![class("all", None, 10, 5)]));
    world.admitted("acme", 3);
    let before = world.table.clone();
    let invalid = config(vec![class("all", None, 10, 0)]);
    assert_matches!(world.table.set(&invalid, Millis(0)), Err(Rejection::Limits(_)));
    assert_eq!(world.table, before);
}

#[test]
fn a_new_configuration_keeps_existing_tokens_and_creates_none() {
    let mut world = World::new(&config(vec![class("all", None, 10, 20)]));
    assert_eq!(world.admitted("acme", 15), 15);
    let wider = config(vec![class("all", None, 10, 100), tenant("acme", "all", 5, 10)]);
    world.table.set(&wider, Millis(0)).unwrap();
    assert_eq!(world.admitted("acme", 100), 5, "the tokens that were left");
    world.pass(2_000);
    assert_eq!(world.admitted("acme", 100), 20, "the rate is unchanged");
    world.table.set(&config(vec![class("all", None, 10, 3)]), Millis(0)).unwrap();
    world.pass(5_000);
    assert_eq!(world.admitted("acme", 100), 3);
}

#[test]
fn a_reset_refills_a_class_and_its_descendants() {
    let mut limits = config(vec![
        class("all", None, 10, 20),
        tenant("a", "all", 2, 4),
        tenant("b", "all", 2, 4),
    ]);
    limits.per_key.push(per_key("source", Dimension::Source, 1, 50));
    limits.concurrent.push(concurrent("cap", None, 100));
    let mut world = World::new(&limits);
    world.admitted("a", 100);
    world.admitted("b", 100);
    world.table.reset(Some(&"a".into())).unwrap();
    assert_eq!((world.admitted("a", 100), world.admitted("b", 100)), (4, 0));
    world.table.reset(Some(&"all".into())).unwrap();
    assert_eq!(world.admitted("a", 100), 16);
    assert_eq!(world.table.view().per_key[0].count, 1);
    world.table.reset(Some(&"source".into())).unwrap();
    assert_eq!(world.table.view().per_key[0].count, 0);
    let unknown: Name = "c".into();
    let error = LimitConfigError::UnknownClass { class: unknown.clone() };
    assert_eq!(world.table.reset(Some(&unknown)), Err(Rejection::Limits(Box::new(error))));
}
