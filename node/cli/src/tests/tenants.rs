//! Tests of the commands for tenants that are stored as rows.

use super::*;

#[test]
fn tenants_are_added_exported_removed_and_imported() {
    let cluster = TestCluster::of(1);
    let run = |line: &str| shown(&cluster, &grammar::words(line));
    has(&run("profile add small channels=10"), &["version 2 is active"]);
    for name in ["globex", "initech"] {
        let added = run(&format!("tenant add {name} profile=small"));
        assert!(added.ends_with(&format!("the change to tenant {name} is active\n")), "{added}");
    }
    has(&run("tenant show globex"), &["stored in its own row", "profile small", "of 10 channels"]);
    has(&run("profile show small"), &["tenants that use it: 2"]);
    has(&run("tenant list --profile small --limit 1"), &["next page: --cursor globex"]);

    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(run("tenant export").as_bytes()).unwrap();
    let path = file.path().display();
    has(&run("tenant remove globex initech --yes"), &["removes 1 tenant: \"globex\""]);
    has(&run(&format!("tenant import {path} --dry-run")), &["dry run, nothing was changed"]);
    assert!(!run("tenant list").contains("initech"));
    has(&run(&format!("tenant import {path}")), &["the change is active"]);
    has(&run(&format!("tenant import {path}")), &["no changes to any tenant"]);
    has(&run("tenant list --search INIT"), &["initech active small"]);

    std::fs::write(file.path(), "name,chanels\n").unwrap();
    let path = path.to_string();
    let (_, error) = holdline(&["tenant", "import", &path, "--url", &cluster.url]).error();
    has(&error, &[&format!("{path}:1:1: unknown column")]);
}

#[test]
fn an_overridden_row_comes_back_with_a_notice_or_is_removed_alone() {
    let cluster = TestCluster::of(1);
    let run = |line: &str| shown(&cluster, &grammar::words(line));
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"[[tenant]]\nname = 'acme'\n").unwrap();
    run(&format!("tenant import {}", file.path().display()));
    has(&run("tenant show acme"), &["overrides its row"]);
    has(&run("tenant remove acme --dry-run"), &["its overridden row takes effect"]);
    has(&run("tenant remove acme --row --yes"), &["which stays in the document"]);
    assert!(!run("tenant show acme").contains("overrides its row"));
}
