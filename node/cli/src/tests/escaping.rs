//! Tests that control characters from the network never reach the terminal.

use std::path::Path;

use holdline_api::{Cell, Grid, HealthStatus};

use super::*;

const HOSTILE: &str = "a\u{9b}2J\u{1b}[H\r\u{202e}\u{7f}\nforged";

fn hostile_grid() -> Grid {
    Grid { columns: vec!["A".to_owned()], rows: vec![vec![Cell::Text(HOSTILE.to_owned())]] }
}

#[track_caller]
fn assert_harmless(text: &str) {
    assert!(text.contains("2J"), "the hostile text is missing from {text:?}");
    assert!(
        !text.contains(|character: char| character.is_control() && character != '\n'
            || character == '\u{202e}'),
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
    let writes: [fn(&mut Console); 10] = [
        |output| output.line(HOSTILE).unwrap(),
        |output| assert!(output.record(HOSTILE).unwrap()),
        |output| assert!(output.data(HOSTILE.as_bytes()).unwrap()),
        |output| output.document(&HOSTILE.replace('\n', "")).unwrap(),
        |output| output.grid(&hostile_grid()).unwrap(),
        |output| output.pairs(&hostile_grid()).unwrap(),
        |output| output.status(HOSTILE, HealthStatus::Red, HOSTILE).unwrap(),
        |output| output.note(HOSTILE),
        |output| output.error(HOSTILE),
        |output| drop(output.confirm(HOSTILE)),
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
        if ["tests", "output.rs", "monitor", "progress.rs", "entry_counter.rs"].contains(&name) {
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
