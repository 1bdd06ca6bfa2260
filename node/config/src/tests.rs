//! Tests of loading, from the text of a file to its values or its complete error messages.

mod announcements;
mod applications;
mod cluster_config;
mod environment;
mod guides;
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
