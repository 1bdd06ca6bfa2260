//! Tests of loading, from the text of a file to its values or its complete error messages.

mod announcements;
mod applications;
mod cluster_config;
mod environment;
mod media;
mod node_file;
mod overlay;
mod rating;
mod reference;
mod rows;
mod rules;

use std::fmt::Write as _;
use std::path::Path;

use crate::{ConfigKey, SharedConfig};

fn load_cluster(text: &str) -> Result<(SharedConfig, Vec<String>), String> {
    SharedConfig::from_toml(text, Path::new("cluster.toml")).map_err(|error| error.to_string())
}

/// Returns a TOML section that sets each key to its documented default, if that is a literal.
pub(crate) fn with_defaults(path: &str, keys: &[ConfigKey]) -> String {
    let mut text = format!("[{path}]\n");
    for key in keys {
        let literal = key.default.strip_prefix('`').and_then(|rest| rest.strip_suffix('`'));
        if let Some(literal) = literal.filter(|literal| literal.parse::<toml::Value>().is_ok()) {
            writeln!(text, "{} = {literal}", key.name).unwrap();
        }
    }
    text
}

#[test]
fn fuzzed_node_and_cluster_files_cause_no_panic() {
    let node = "[node]\nid = 1\ndata_dir = 'data'\nthreads = 2\n[sip]\naddresses = ['192.0.2.1:5060']\n\
                [media]\nports = '20000-30000'\n[admin]\nlisten = '127.0.0.1:8060'\n";
    let without_comments = |example: &str| {
        let lines = example.lines().filter(|line| !line.starts_with('#'));
        lines.collect::<Vec<_>>().join("\n")
    };
    let samples = [without_comments(crate::EXAMPLE), without_comments(crate::CLUSTER_EXAMPLE)];
    holdline_fuzz::text(&[samples[0].as_str(), samples[1].as_str(), node], 200, |text| {
        let path = Path::new("fuzz.toml");
        _ = crate::hide_secrets(text);
        _ = crate::Config::from_toml(text, path).map_err(|error| error.to_string());
        _ = SharedConfig::from_toml(text, path).map_err(|error| error.to_string());
        // A node file names secrets and files that a test lacks. Its values are validated anyway.
        text.parse::<toml::Table>().is_ok()
    });
}
