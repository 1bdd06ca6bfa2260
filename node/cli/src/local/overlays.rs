//! The files of a configuration for several clusters: a shared file, such as `cluster.toml`, and beside
//! it an overlay for each context, such as `cluster.eu.toml`.
//!
//! Invariant: neither file is sent alone. Each is a partial document, which would remove the rest.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

pub(crate) use holdline_config::MergedConfig;
use holdline_config::SourceFile;

use super::config_file;
use crate::clusters::Cluster;
use crate::contexts::Contexts;
use crate::error::{CliError, USAGE};
use crate::output::Console;

/// A shared file, and the overlays of the selected clusters.
pub(crate) struct ConfigFiles {
    path: PathBuf,
    text: String,
    /// The path and the text of each overlay, by cluster.
    overlays: BTreeMap<String, (PathBuf, String)>,
}

#[derive(Debug, thiserror::Error)]
enum OverlayError {
    #[error("--clusters cannot read standard input, because the overlays lie beside the file")]
    StandardInput,
    #[error(
        "the overlay {} does not exist; create it, and leave it empty if the cluster needs no settings of its own", .0.display()
    )]
    Missing(PathBuf),
    #[error(
        "the overlay {} belongs to no saved context, so `all` would skip it; log in to its cluster, rename the file, or name the clusters", .0.display()
    )]
    NoContext(PathBuf),
    #[error(
        "{} and the overlay {} form one configuration; pass the first, with --clusters {cluster}", .shared.display(), .overlay.display()
    )]
    Partial { shared: PathBuf, overlay: PathBuf, cluster: String },
}

impl From<OverlayError> for CliError {
    fn from(error: OverlayError) -> Self {
        Self::Command { exit_code: USAGE, error: error.into() }
    }
}

impl ConfigFiles {
    pub(crate) fn read(path: &Path, clusters: &[Cluster]) -> Result<Self, CliError> {
        if path.as_os_str() == "-" {
            return Err(OverlayError::StandardInput.into());
        }
        let text = config_file::read(path)?;
        config_file::reject_node_file(&text)?;
        let mut overlays = BTreeMap::new();
        for cluster in clusters {
            let overlay = overlay_path(path, &cluster.name);
            if !overlay.exists() {
                return Err(OverlayError::Missing(overlay).into());
            }
            let own = config_file::read(&overlay)?;
            overlays.insert(cluster.name.clone(), (overlay, own));
        }
        Ok(Self { path: path.to_owned(), text, overlays })
    }

    /// Returns the document of each cluster.
    pub(crate) fn merge(&self) -> Result<BTreeMap<&str, MergedConfig<'_>>, CliError> {
        let shared = SourceFile { path: &self.path, text: &self.text };
        let mut documents = BTreeMap::new();
        for (cluster, (path, text)) in &self.overlays {
            documents
                .insert(cluster.as_str(), MergedConfig::new(shared, SourceFile { path, text })?);
        }
        Ok(documents)
    }
}

/// Warns of the overlays that belong to no context. If all clusters are meant, that is an error.
pub(crate) fn check_unused(
    shared: &Path,
    is_all: bool,
    output: &mut Console,
) -> Result<(), CliError> {
    let contexts = Contexts::load()?;
    let start = format!("{}.", shared.file_stem().unwrap_or_default().display());
    // Only the last component is replaced, so this also works for a path without a directory.
    for entry in fs::read_dir(shared.with_file_name(".")).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let cluster = name.strip_prefix(&start).and_then(|rest| rest.strip_suffix(".toml"));
        if cluster.is_none_or(|cluster| contexts.context.contains_key(cluster)) {
            continue;
        }
        let path = shared.with_file_name(name);
        if is_all {
            return Err(OverlayError::NoContext(path).into());
        }
        output
            .error(&format!("warning: the overlay {} belongs to no saved context", path.display()));
    }
    Ok(())
}

/// Rejects a file that is given without `--clusters`, although it has an overlay or is one.
pub(crate) fn reject_partial(file: &Path) -> Result<(), CliError> {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    for cluster in Contexts::load()?.context.into_keys() {
        let shared = match name.strip_suffix(&format!(".{cluster}.toml")) {
            Some(stem) => file.with_file_name(format!("{stem}.toml")),
            None => file.to_owned(),
        };
        let overlay = overlay_path(&shared, &cluster);
        if shared.exists() && overlay.exists() {
            return Err(OverlayError::Partial { shared, overlay, cluster }.into());
        }
    }
    Ok(())
}

fn overlay_path(shared: &Path, cluster: &str) -> PathBuf {
    let stem = shared.file_stem().unwrap_or_default().display();
    shared.with_file_name(format!("{stem}.{cluster}.toml"))
}
