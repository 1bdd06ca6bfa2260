//! Tests of `holdline user import`.

use super::*;

/// Imports users with one password. Returns the result and the standard error.
fn import(cluster: &TestCluster, text: &str, options: &[&str]) -> (Ran, String) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.replace('*', "correct horse").as_bytes()).unwrap();
    let command = ["user", "import", file.path().to_str().unwrap(), "--url", &cluster.url];
    let err = Buffer::default();
    let console = Console::plain(Box::new(Buffer::default()), Box::new(err.clone()));
    (run_with(&[&command, options].concat(), |_| console), err.text())
}

#[test]
fn an_import_that_stops_names_the_line_and_counts_the_saved_users() {
    let cluster = TestCluster::of(1);
    let text = "# users\nb@example.com,*\nc@exmple.com,*\nd@example.com,*\n";
    let (ran, notes) = import(&cluster, text, &[]);
    has(&ran.error().1, &["domain \"exmple.com\" is not in the configuration"]);
    has(&notes, &["line 3 (c@exmple.com)", "2 of 3 users"]);
}

#[test]
fn an_import_saves_batches_of_users_and_starts_none_after_a_failure() {
    let cluster = TestCluster::of(1);
    let domain = |line| if line == 14 { "exmple.com" } else { "example.com" };
    let lines: Vec<_> = (1..=30).map(|line| format!("u{line}@{},*", domain(line))).collect();
    let (_, notes) = import(&cluster, &lines.join("\n"), &[]);
    has(&notes, &["line 14 (u14@exmple.com)", "23 of 30 users"]);
    let listed = shown(&cluster, &["user", "list"]);
    assert!(listed.contains("u13@") && !listed.contains("u25@"), "{listed}");
}

#[test]
fn a_user_on_two_lines_is_rejected_before_any_is_saved() {
    let cluster = TestCluster::of(1);
    let (ran, _) = import(&cluster, "b@example.com,*\nb@example.com,*,acme\n", &["--replace"]);
    has(&ran.error().1, &["line 2: b@example.com is already on line 1"]);
    assert!(!shown(&cluster, &["user", "list"]).contains("b@example.com"));
}

#[test]
fn the_confirmation_counts_the_users_that_change_their_tenant() {
    let cluster = TestCluster::of(1);
    // Spreadsheets start the file with a byte order mark.
    let text = "\u{feff}b@example.com,*,acme\nc@example.com,*,acme\n";
    import(&cluster, text, &[]).0.assert_success();
    let (ran, _) = import(&cluster, "b@example.com,*\nc@example.com,*,default\n", &["--replace"]);
    has(&ran.error().1, &["of 2 existing users, and move 1 to another tenant"]);
}
