//! Tests of `holdline user import`.

use super::files::import;
use super::*;

fn users(cluster: &TestCluster, text: &str, options: &[&str]) -> Ran {
    import(cluster, "user", text.replace('*', "correct horse").as_bytes(), options)
}

#[test]
fn a_bad_line_is_named_and_no_user_is_saved() {
    let cluster = TestCluster::of(1);
    for (line, cause) in [
        ("c@exmple.com,*", "line 3: domain \"exmple.com\" is not in the configuration"),
        ("c@example.com,*,acne", "line 3: its tenant does not exist"),
        ("b@example.com,*,acme", "line 3: b@example.com is already on line 2"),
        ("c@example.com,", "line 3, column \"2\": c@example.com has no password"),
        ("c@example.com,top,secret,acme", "line 3: expected user@domain,password,tenant"),
        ("c@example.com,1.23457E+11", "a spreadsheet has turned"),
        ("alice@example.com,*", "pass --replace"),
    ] {
        let (_, error) =
            users(&cluster, &format!("# users\nb@example.com,*\n{line}\n"), &[]).error();
        has(&error, &[cause]);
        assert!(!error.contains("horse") && !error.contains("secret"), "{error}");
    }
    assert!(!shown(&cluster, &["user", "list"]).contains("b@example.com"));
}

#[test]
fn many_users_are_imported_at_once_and_the_weak_ones_are_counted() {
    let cluster = TestCluster::of(1);
    let text: String = (0..1_200)
        .map(|n| format!("u{n}@example.com,{}\n", if n < 7 { "1234" } else { "*" }))
        .collect();
    has(
        &users(&cluster, &text, &["--dry-run"]).out,
        &[
            "line 1: u0@example.com of tenant default, with a password of 4",
            "1200 added",
            "7 with a weak",
        ],
    );
    assert!(!shown(&cluster, &["user", "list"]).contains("u0@"));
    has(&users(&cluster, &text, &[]).out, &["1200 users imported"]);
    has(&shown(&cluster, &["user", "show", "u1199@example.com"]), &["u1199@example.com"]);
    has(&users(&cluster, &text, &[]).out, &["0 added, 0 replaced, 1200 unchanged"]);
}

#[test]
fn the_confirmation_counts_the_users_that_change_their_tenant() {
    let cluster = TestCluster::of(1);
    users(&cluster, "b@example.com,*,acme\nc@example.com,*,acme\n", &[]).assert_success();
    let ran = users(&cluster, "b@example.com,*!\nc@example.com,*,default\n", &["--replace"]);
    has(&ran.error().1, &["of 2 existing users, and moves 1 to another tenant"]);
}

#[test]
fn a_tenant_imports_only_into_its_own_domains() {
    let cluster = TestCluster::of(1);
    let mut token = tempfile::NamedTempFile::new().unwrap();
    token
        .write_all(
            cluster.grant("own", holdline_api::AccessRole::Operator, Some("acme")).as_bytes(),
        )
        .unwrap();
    let own = ["--token-file", token.path().to_str().unwrap()];
    shown(&cluster, &["domain", "add", "acme.example", "tenant=acme"]);
    for line in ["b@example.com,*", "b@example.com,*,acme", "b@acme.example,*,default"] {
        has(&users(&cluster, line, &own).error().1, &["is not a user of your tenant"]);
    }
    users(&cluster, "b@acme.example,*", &own).assert_success();
}
