//! The parts of `holdline config` that work on files, with the node's own parser and without a cluster.

use std::io::Read as _;
use std::path::Path;

use holdline_api::counted;
use holdline_config::{
    CLUSTER_EXAMPLE, Config, EXAMPLE, Environment, is_node_file, read_cluster_file,
    validate_cluster_text,
};

use crate::error::CliError;
use crate::output::Console;

pub(crate) const fn example(is_for_cluster: bool) -> &'static str {
    if is_for_cluster { CLUSTER_EXAMPLE } else { EXAMPLE }
}

/// Reads a file, or standard input if the path is `-`.
pub(crate) fn read(path: &Path) -> Result<String, CliError> {
    let mut text = String::new();
    let read = match path.as_os_str() == "-" {
        true => std::io::stdin().read_to_string(&mut text),
        false => std::fs::File::open(path).and_then(|mut file| file.read_to_string(&mut text)),
    };
    read.map_err(|error| CliError::File { path: path.to_owned(), error })?;
    Ok(text)
}

/// Catches a node file before it is sent as the cluster configuration.
pub(crate) fn reject_node_file(text: &str) -> Result<(), CliError> {
    if is_node_file(text) { Err(CliError::NodeFile) } else { Ok(()) }
}

pub(crate) fn validate(file: Option<&Path>, output: &mut Console) -> Result<(), CliError> {
    let name = file.unwrap_or(Path::new("environment")).display();
    let warn = |output: &mut Console, warnings: &[String]| {
        for warning in warnings {
            output.error(&format!("{name}: warning: {warning}"));
        }
    };
    // A read error is reported by `Config::load_from` below.
    if let Some(file) = file
        && let Some(text) = std::fs::read_to_string(file).ok().filter(|text| !is_node_file(text))
    {
        let (shared, warnings) = validate_cluster_text(&text, file)?;
        warn(output, &warnings);
        let trunks = shared.trunks.len();
        let routes = shared.routes.len();
        output.line(&format!(
            "{name}: valid cluster configuration with {trunks} and {routes}; \
             apply it with: holdline config apply {name}",
            trunks = counted(trunks, "trunk"),
            routes = counted(routes, "route")
        ))?;
        return Ok(());
    }
    let config = Config::load_from(file, &Environment::of_process(), None)?;
    warn(output, &config.warnings);
    // Only a warning: a cluster that already has a configuration does not need the file.
    match config.cluster.initial_config.as_deref().map(read_cluster_file) {
        Some(Ok((_, warnings))) => warn(output, &warnings),
        Some(Err(error)) => {
            let warning =
                format!("a new cluster cannot start with cluster.initial_config:\n{error}");
            warn(output, &[warning]);
        }
        None => {}
    }
    let node = config.node.id;
    let cluster = &config.cluster;
    if !cluster.join.is_empty() {
        output.line(&format!("{name}: valid configuration for a node that joins a cluster"))?;
        return Ok(());
    }
    output.line(&format!(
        "{name}: valid configuration for node {node} of {} in cluster \"{}\"",
        cluster.members.len(),
        cluster.name,
    ))?;
    Ok(())
}
