//! Runs the commands of `docs/tutorial.md` and checks the output that the page shows.

use std::path::Path;
use std::process::Command;

use holdline_cluster_tests::cluster::{Site, holdline_binary};

#[test]
fn the_tutorial_works_as_written() {
    let site = Site::claim(3).unwrap();
    let status = Command::new("bash")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/tutorial.sh"))
        .arg(holdline_binary().unwrap())
        .arg(site.address(0, 0).ip().to_string())
        .status()
        .unwrap();
    assert!(status.success(), "the tutorial failed; see the output above");
}
