//! Checks the command lines quoted in the documentation. Every command and option must exist, and
//! `status` and the `list` commands must also run.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Command;

use super::*;

/// Returns the Markdown files at the top level and anywhere under `docs/` and `deploy/`.
fn documents() -> Vec<PathBuf> {
    fn entries(dir: &Path, recursive: bool) -> Vec<PathBuf> {
        let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        paths
            .flat_map(
                |path| if recursive && path.is_dir() { entries(&path, true) } else { vec![path] },
            )
            .collect()
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut paths = entries(&root, false);
    paths.extend(["docs", "deploy"].iter().flat_map(|dir| entries(&root.join(dir), true)));
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    paths
}

/// Returns the `holdline` command lines in a document's code blocks and code spans.
fn command_lines(text: &str) -> Vec<String> {
    let mut code = Vec::new();
    for (index, part) in text.split("```").enumerate() {
        if index % 2 == 1 {
            code.extend(part.replace("\\\n", " ").lines().map(str::to_owned));
        } else {
            // Every second piece is a code span, which may be wrapped over several lines.
            code.extend(part.split('`').skip(1).step_by(2).map(|span| span.replace('\n', " ")));
        }
    }
    code.iter()
        .flat_map(|line| line.split(" #").next().unwrap().split(['|', ';', '&', '<', '>', '(']))
        .map(|part| part.trim().trim_start_matches("$ ").trim_end_matches([')', '\\', '…']).trim())
        .filter(|part| part.starts_with("holdline "))
        .map(str::to_owned)
        .collect()
}

/// Returns whether a word stands for something that the reader fills in, such as `NAME`.
fn is_placeholder(word: &str) -> bool {
    word.starts_with(['[', '$'])
        || word.chars().all(|letter| letter.is_ascii_uppercase() || letter == '_')
}

/// Reports the first unknown command or option in a line. Arguments may be missing or be
/// placeholders, because prose often names a command without them.
fn unknown_word(line: &str) -> Option<String> {
    static ROOT: LazyLock<Command> = LazyLock::new(|| {
        let mut root = crate::command::tree();
        root.build();
        root
    });
    let mut command = &*ROOT;
    let mut words = grammar::words(line).into_iter().skip(1);
    while let Some(word) = words.next() {
        let name = word.split('=').next().unwrap().trim_start_matches('-');
        if word.starts_with('-') && !name.is_empty() {
            let Some(option) = command.get_arguments().find(|option| {
                option.get_long() == Some(name)
                    || option.get_short().is_some_and(|short| name == short.to_string())
            }) else {
                return Some(format!("unknown option {word}"));
            };
            let takes_next = option.get_action().takes_values() && !option.is_require_equals_set();
            if takes_next && !word.contains('=') {
                words.next();
            }
        } else if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
        } else if command.has_subcommands()
            && command.get_positionals().next().is_none()
            && !is_placeholder(word)
        {
            return Some(format!("unknown command {word}"));
        }
    }
    None
}

#[test]
fn documented_commands_and_options_exist() {
    let mut count = 0;
    let mut errors = Vec::new();
    for path in documents() {
        for line in command_lines(&fs::read_to_string(&path).unwrap()) {
            count += 1;
            errors.extend(
                unknown_word(&line).map(|word| format!("{}: {line}: {word}", path.display())),
            );
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(count > 60, "found only {count} command lines");
}

#[test]
fn unknown_commands_and_options_are_detected() {
    let text = "Run `holdline cluster\nhealth`.\n```sh\n$ holdline status \\\n  --all\n\
                holdline --url URL stats --by pop | less\n```\n";
    let errors: Vec<_> = command_lines(text).iter().map(|line| unknown_word(line)).collect();
    let errors: Vec<_> = errors.iter().map(Option::as_deref).collect();
    assert_eq!(errors, [Some("unknown command health"), Some("unknown option --all"), None]);
}

#[test]
fn documented_read_only_commands_run() {
    let cluster = TestCluster::of(3);
    let mut count = 0;
    for path in documents() {
        for line in command_lines(&fs::read_to_string(&path).unwrap()) {
            let words = &grammar::words(&line)[1..];
            let is_read_only = matches!(words, ["status", ..] | [_, "list", ..]);
            // These need a CA directory, another cluster, or files on the reader's host.
            let needs_setup = |word: &&str| {
                [
                    "ca",
                    "--url",
                    "--context",
                    "--clusters",
                    "--token-file",
                    "--ca-file",
                    "--client-cert",
                ]
                .contains(word)
            };
            if is_read_only && !words.iter().any(|word| needs_setup(word) || is_placeholder(word)) {
                count += 1;
                shown(&cluster, words);
            }
        }
    }
    assert!(count > 15, "ran only {count} commands");
}
