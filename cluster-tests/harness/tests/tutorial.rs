//! Runs the commands of the tutorials, and checks the output that the pages show.

use std::path::Path;
use std::process::Command;

use holdline_cluster_tests::cluster::{Site, holdline_binary};

#[test]
fn the_tutorial_works_as_written() {
    run(None);
}

#[test]
fn the_call_api_tutorial_and_its_examples_work_as_written() {
    run(Some("tutorial-call-api.md"));
}

#[test]
fn the_voice_menu_tutorial_works_as_written() {
    run(Some("tutorial-voice-menu.md"));
}

fn run(continuation: Option<&str>) {
    let site = Site::claim(3).unwrap();
    let status = Command::new("bash")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/tutorial.sh"))
        .arg(holdline_binary().unwrap())
        .arg(site.address(0, 0).ip().to_string())
        .args(continuation)
        .status()
        .unwrap();
    assert!(status.success(), "the tutorial failed; see the output above");
}
