//! The commands that the documents name: each exists, with its options, and those that only look are run.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use clap::{Command, CommandFactory as _};

use super::*;

/// All documents of the project.
fn documents() -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let folders = ["", "docs", "docs/architecture", "docs/adr", "deploy"];
    let files = folders.iter().flat_map(|folder| fs::read_dir(root.join(folder)).unwrap());
    let files = files.map(|file| file.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|it| it == "md")).collect()
}

/// The command lines in a document: those in blocks, and those between backticks.
fn commands(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut is_block = false;
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            is_block = !is_block;
        } else if is_block {
            found.push(line.to_owned());
        }
    }
    // Odd pieces stand between backticks, which may span lines.
    let plain: String = text.split("```").step_by(2).collect();
    found.extend(plain.split('`').skip(1).step_by(2).map(|code| code.replace('\n', " ")));
    let parts = found
        .iter()
        .flat_map(|line| line.split(" #").next().unwrap().split(['|', ';', '&', '<', '>', '(']));
    let parts = parts
        .map(|part| part.trim().trim_start_matches("$ ").trim_end_matches([')', '\\', '…']).trim());
    parts.filter(|part| part.starts_with("holdline ")).map(str::to_owned).collect()
}

/// What is wrong with a command line, as far as commands and options go.
fn fault(line: &str) -> Option<String> {
    static ALL: LazyLock<Command> = LazyLock::new(|| {
        let mut all = Args::command();
        all.build();
        all
    });
    let mut known = &*ALL;
    for word in line.split_whitespace().skip(1) {
        let name = word.split('=').next().unwrap().trim_start_matches('-');
        let is_option = word.starts_with('-') && !name.is_empty();
        let has_option = known.get_arguments().any(|option| {
            option.get_long() == Some(name)
                || option.get_short().is_some_and(|it| name == it.to_string())
        });
        if is_option && !has_option && !["help", "version"].contains(&name) {
            return Some(format!("there is no option {word}"));
        }
        if is_option || word.starts_with('[') {
            continue;
        }
        match known.find_subcommand(word) {
            Some(next) => known = next,
            None if known.has_subcommands()
                && known.get_positionals().next().is_none()
                && !takes_value(known) =>
            {
                return Some(format!("there is no command {word}"));
            }
            None => {}
        }
    }
    None
}

/// Whether words may stand behind options of a command that has others beneath it.
fn takes_value(known: &Command) -> bool {
    ["node", "stats"].contains(&known.get_name())
}

#[test]
fn the_documents_name_no_command_that_is_not_there() {
    let mut count = 0;
    for path in documents() {
        let text = fs::read_to_string(&path).unwrap();
        for line in commands(&text) {
            count += 1;
            assert_eq!(fault(&line), None, "{}: {line}", path.display());
        }
    }
    assert!(count > 60, "only {count} were found");
    assert!(fault("holdline cluster health").is_some() && fault("holdline status --all").is_some());
}

#[test]
fn what_the_documents_say_to_look_with_works() {
    let served = serve(Fake::populated());
    let mut count = 0;
    for path in documents() {
        for line in commands(&fs::read_to_string(&path).unwrap()) {
            let words: Vec<&str> = line.split_whitespace().skip(1).collect();
            let looks = matches!(words.as_slice(), ["status", ..] | [_, "list", ..]);
            if looks && !line.contains("certs") && !line.contains("--url") {
                count += 1;
                shown(&served, &words);
            }
        }
    }
    assert!(count > 15, "only {count} were run");
}
