//! Tests for creating, reopening and rejecting data directories.

use std::assert_matches;
use std::fs;

use holdline_model::NodeId;
use tempfile::TempDir;

use crate::data_dir::{DataDir, DataDirError, DataDirIdentity};
use crate::engine::RocksOptions;

fn identity(cluster: &str, node: u64) -> DataDirIdentity {
    DataDirIdentity { cluster: cluster.to_owned(), node: NodeId(node) }
}

#[test]
fn a_directory_is_created_and_reopened() {
    let parent = TempDir::new().unwrap();
    let path = parent.path().join("deep/data");
    let dir = DataDir::open(&path, &identity("prod east", 2)).unwrap();
    let text = fs::read_to_string(path.join("IDENTITY")).unwrap();
    assert_eq!(text, "format 1\nnode 2\ncluster prod east\n");
    assert!(dir.free_bytes().unwrap() > 0);
    drop(dir.open_engine(&RocksOptions::default()).unwrap());
    drop(dir);
    DataDir::open(&path, &identity("prod east", 2)).unwrap();
}

#[test]
fn an_interrupted_first_start_is_resumed() {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("IDENTITY.tmp"), "form").unwrap();
    fs::write(dir.path().join("LOCK"), "17\n").unwrap();
    DataDir::open(dir.path(), &identity("c", 1)).unwrap();
}

#[test]
fn a_mismatched_identity_is_rejected_and_nothing_is_changed() {
    let dir = TempDir::new().unwrap();
    drop(DataDir::open(dir.path(), &identity("ours", 1)).unwrap());
    fs::remove_file(dir.path().join("LOCK")).unwrap();
    let path = dir.path().display().to_string();
    for (wanted, words) in
        [(identity("theirs", 1), ["ours", "theirs"]), (identity("ours", 4), ["node 1", "node 4"])]
    {
        let text = DataDir::open(dir.path(), &wanted).unwrap_err().to_string();
        for word in words.into_iter().chain([path.as_str()]) {
            assert!(text.contains(word), "{word} is not in: {text}");
        }
    }
    assert!(!dir.path().join("LOCK").exists());
    let text = "format 9\nnode 1\ncluster ours\n";
    fs::write(dir.path().join("IDENTITY"), text).unwrap();
    let rejected = DataDir::open(dir.path(), &identity("ours", 1));
    assert_matches!(rejected, Err(DataDirError::OtherFormat { found: 9, .. }));
    assert_eq!(fs::read_to_string(dir.path().join("IDENTITY")).unwrap(), text);
}

#[test]
fn a_malformed_identity_is_rejected() {
    let dir = TempDir::new().unwrap();
    for text in [
        "",
        "format 1\n",
        "format x\nnode 1\ncluster c\n",
        "node 1\n",
        "format 1\nnode 1\ncluster c\nmore\n",
    ] {
        fs::write(dir.path().join("IDENTITY"), text).unwrap();
        let rejected = DataDir::open(dir.path(), &identity("c", 1));
        assert_matches!(rejected, Err(DataDirError::Malformed { .. }), "{text:?}");
    }
}

#[test]
fn a_locked_directory_is_rejected_with_the_holders_pid() {
    let dir = TempDir::new().unwrap();
    let held = DataDir::open(dir.path(), &identity("c", 1)).unwrap();
    let rejected = DataDir::open(dir.path(), &identity("c", 1));
    let holder = Some(std::process::id());
    assert_matches!(&rejected, Err(DataDirError::InUse { holder: h, .. }) if *h == holder);
    drop(held);
    DataDir::open(dir.path(), &identity("c", 1)).unwrap();
}

#[test]
fn a_directory_with_unrelated_files_is_left_untouched() {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("thesis.tex"), "x").unwrap();
    let rejected = DataDir::open(dir.path(), &identity("c", 1));
    assert_matches!(&rejected, Err(DataDirError::MissingIdentity { found, .. }) if found == "thesis.tex");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn an_invalid_cluster_name_is_rejected() {
    let dir = TempDir::new().unwrap();
    for name in ["", "a\nnode 7", &"x".repeat(256)] {
        let rejected = DataDir::open(dir.path(), &identity(name, 1));
        assert_matches!(rejected, Err(DataDirError::BadName { .. }), "{name:?}");
    }
}

#[test]
fn permissions_are_restricted_only_on_the_nodes_own_directory() {
    use std::os::unix::fs::PermissionsExt as _;
    let parent = TempDir::new().unwrap();
    let mode = |path: &std::path::Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let open = |name: &str, owner| {
        let path = parent.path().join(name);
        fs::create_dir_all(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        let opened = DataDir::open(&path, &identity(owner, 1)).map(drop);
        (mode(&path), opened)
    };
    assert_matches!(open("data", "ours"), (0o700, Ok(())));
    assert_matches!(
        open("data", "theirs"),
        (0o755, Err(_)),
        "a foreign directory must keep its mode"
    );
    fs::create_dir(parent.path().join("home")).unwrap();
    fs::write(parent.path().join("home/letters"), "dear").unwrap();
    assert_matches!(open("home", "ours"), (0o755, Err(_)));
}

#[test]
fn a_restore_leaves_its_files_to_the_owner_of_the_directory() {
    use std::os::unix::fs::{MetadataExt as _, chown};
    let parent = TempDir::new().unwrap();
    // Only root can give files away. For any other user, the owner is that user.
    let other = (fs::metadata(parent.path()).unwrap().uid() == 0).then_some(4711);
    chown(parent.path(), other, other).unwrap();
    let path = parent.path().join("data");
    let format = holdline_model::Format::newest();
    let dir = crate::data_dir::NewDataDir::begin(&path, &identity("c", 1), format).unwrap();
    fs::create_dir(path.join("db")).unwrap();
    fs::write(path.join("db/CURRENT"), "").unwrap();
    dir.finish().unwrap();
    for name in [".", "IDENTITY", "LOCK", "db", "db/CURRENT"] {
        let [is, expected] =
            [&path.join(name), parent.path()].map(|path| fs::metadata(path).unwrap());
        assert_eq!((is.uid(), is.gid()), (expected.uid(), expected.gid()), "{name}");
    }
}

#[test]
fn an_emptied_or_replaced_directory_is_noticed_and_its_leftovers_do_not_prevent_a_start() {
    let parent = TempDir::new().unwrap();
    let path = parent.path().join("data");
    let open = || {
        let dir = DataDir::open(&path, &identity("test", 1)).unwrap();
        drop(dir.open_engine(&RocksOptions::default()).unwrap());
        assert_eq!(dir.space().vanished_file(), None);
        dir
    };
    let first = open();
    fs::remove_dir_all(path.join("db")).unwrap();
    assert_eq!(first.space().vanished_file(), Some(path.join("db/CURRENT")));
    fs::remove_dir_all(&path).unwrap();
    assert_eq!(first.space().vanished_file(), Some(path.join("IDENTITY")));
    fs::create_dir_all(path.join("traces")).unwrap();
    for name in ["RESERVE", "TIME", "LEASE.tmp"] {
        fs::write(path.join(name), "").unwrap();
    }
    let _second = open();
    assert_eq!(first.space().vanished_file(), Some(path.join("LOCK")));
}
