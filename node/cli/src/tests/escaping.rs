//! Tests that control characters from the network never reach the terminal.

use std::path::Path;

use holdline_api::HealthStatus;

use super::*;

const HOSTILE: &str = "a\u{9b}2J\u{1b}[H\r\u{202e}\u{7f}\nforged";

#[track_caller]
fn assert_harmless(text: &str) {
    assert!(text.contains("2J"), "the hostile text is missing from {text:?}");
    assert!(
        !text.contains(|it: char| it.is_control() && it != '\n' || it == '\u{202e}'),
        "{text:?}"
    );
    assert!(!text.lines().any(|line| line.starts_with("forged")), "{text:?}");
}

#[test]
fn commands_escape_what_callers_sent() {
    let cdrs = vec![holdline_model::Cdr { from: HOSTILE.into(), ..records::cdr(0) }];
    let cluster = Setup { cdrs, ..Setup::default() }.start();
    for command in ["cdr list", "cdr list -o json", "cdr export -o json"] {
        assert_harmless(&shown(&cluster, &command.split(' ').collect::<Vec<_>>()));
    }
}

#[test]
fn every_way_to_write_escapes_and_only_our_colors_remain() {
    let buffer = Buffer::default();
    let mut console = Console::plain(Box::new(buffer.clone()), Box::new(buffer.clone()))
        .on_terminal()
        .with_input(Box::new(&b"y\n"[..]));
    let writes: [fn(&mut Console); 9] = [
        |it| it.line(HOSTILE).unwrap(),
        |it| assert!(it.record(HOSTILE).unwrap()),
        |it| assert!(it.data(HOSTILE.as_bytes()).unwrap()),
        |it| it.document(&HOSTILE.replace('\n', "")).unwrap(),
        |it| it.table(&["A"], &[], vec![vec![HOSTILE.to_owned()]]).unwrap(),
        |it| it.status(HOSTILE, HealthStatus::Red, HOSTILE).unwrap(),
        |it| it.note(HOSTILE),
        |it| it.error(HOSTILE),
        |it| drop(it.confirm(HOSTILE)),
    ];
    let mut colored = 0;
    for write in writes {
        write(&mut console);
        let text = String::from_utf8(std::mem::take(&mut *buffer.0.lock())).unwrap();
        colored += text.matches("\x1b[1;31mred\x1b[0m").count();
        assert_harmless(&text.replace("\x1b[1;31mred\x1b[0m", ""));
    }
    assert_eq!(colored, 1);
}

#[test]
fn no_command_bypasses_the_console() {
    fn check(path: &Path) {
        let name = path.file_name().unwrap().to_str().unwrap();
        if ["tests", "output.rs", "monitor", "progress.rs"].contains(&name) {
            return;
        }
        if path.is_dir() {
            return path.read_dir().unwrap().for_each(|entry| check(&entry.unwrap().path()));
        }
        let text = std::fs::read_to_string(path).unwrap();
        for bypass in ["::stdout", "::stderr", "print!", "println!"] {
            assert!(!text.contains(bypass), "{} uses {bypass}: use Console", path.display());
        }
    }
    check(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
}
