//! Checks that every key is used by a guide. A value that no guide has a reason to change should be a
//! constant.
//!
//! A page uses a key if its code names both the key and its table. The second condition keeps a key
//! such as `max` from passing by accident.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::ConfigKey;
use crate::load::{CLUSTER_KEYS, NODE_KEYS};

/// The words in the code blocks and code spans of one page.
type CodeWords = BTreeSet<String>;

/// A key that is not a table.
struct Leaf<'a> {
    path: String,
    table: &'a str,
    key: &'a ConfigKey,
}

fn code_words(page: &str) -> CodeWords {
    // A fence has three backticks, so code is at the odd positions in blocks and spans alike.
    let code = page.split('`').skip(1).step_by(2);
    let is_separator = |character: char| !character.is_ascii_alphanumeric() && character != '_';
    code.flat_map(|text| text.split(is_separator)).map(str::to_owned).collect()
}

/// Reads the tutorials, the how-to guides and the concept pages, without the internals.
fn guides() -> Vec<CodeWords> {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let directories = [docs.join("how-to"), docs.join("concepts"), docs];
    let entries = directories.iter().flat_map(|directory| fs::read_dir(directory).unwrap());
    let pages = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file());
    pages.map(|path| code_words(&fs::read_to_string(path).unwrap())).collect()
}

fn collect_leaves<'a>(parent: &str, table: &'a ConfigKey, leaves: &mut Vec<Leaf<'a>>) {
    let path = format!("{parent}{}.", table.name);
    for key in &table.keys {
        if key.keys.is_empty() {
            leaves.push(Leaf { path: format!("{path}{}", key.name), table: table.name, key });
        } else {
            collect_leaves(&path, key, leaves);
        }
    }
}

/// Returns the paths of the keys that no page uses. A declaration that several tables share needs to
/// be used in only one of them.
fn unused_keys(sections: &[ConfigKey], pages: &[CodeWords]) -> Vec<String> {
    let mut leaves = Vec::new();
    for section in sections {
        collect_leaves("", section, &mut leaves);
    }
    let is_used = |leaf: &&Leaf<'_>| {
        pages.iter().any(|words| words.contains(leaf.table) && words.contains(leaf.key.name))
    };
    let used: Vec<&ConfigKey> = leaves.iter().filter(is_used).map(|leaf| leaf.key).collect();
    leaves.iter().filter(|leaf| !used.contains(&leaf.key)).map(|leaf| leaf.path.clone()).collect()
}

#[test]
fn every_key_is_used_by_a_guide() {
    let pages = guides();
    let unused = [unused_keys(&NODE_KEYS, &pages), unused_keys(&CLUSTER_KEYS, &pages)].concat();
    assert!(
        unused.is_empty(),
        "no guide uses {}: show in docs/how-to when to set each key, or make it a constant",
        unused.join(", ")
    );
}

#[test]
fn a_key_counts_only_in_code_and_together_with_its_table() {
    let is_used = |page: &str| {
        let unused = unused_keys(&NODE_KEYS, &[code_words(page)]);
        !unused.iter().any(|path| path == "dns.retries")
    };
    assert!(is_used("Set `dns.retries`."));
    assert!(is_used("```toml\n[dns]\nretries = 2\n```"));
    assert!(!is_used("`[dns]` limits the retries."));
    assert!(!is_used("Set `retries`."));
}
