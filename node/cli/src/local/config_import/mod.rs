//! Translates the dispatcher and address lists of Kamailio and OpenSIPS into resources of the cluster
//! configuration. Whatever cannot be translated exactly is reported by line.

mod dispatcher;
mod permissions;
mod resource;
mod rows;

use std::path::{Path, PathBuf};

use holdline_config::{ConfigSection, EditError};

use self::dispatcher::{AlgorithmError, SetAlgorithm};
use self::resource::{Resource, Translated};
use self::rows::Loss;
use crate::error::{CliError, USAGE};
use crate::output::Console;

#[derive(Debug, clap::Args)]
pub(crate) struct SourceArgs {
    /// Destinations of the dispatcher module: dispatcher.list, a db_text table, or the database
    /// table as CSV or XLSX
    #[arg(long, value_name = "FILE", required_unless_present = "permissions")]
    dispatcher: Option<PathBuf>,
    /// Algorithm that your script passes to ds_select_dst, for all sets or for one. May be repeated
    #[arg(long, value_name = "[SET=]NUMBER", value_parser = SetAlgorithm::parse)]
    #[arg(requires = "dispatcher")]
    algorithm: Vec<SetAlgorithm>,
    /// Addresses of the permissions module: an address file, a db_text table, or the database
    /// table as CSV or XLSX
    #[arg(long, value_name = "FILE")]
    permissions: Option<PathBuf>,
    /// Tenant of the addresses, which makes them a customer's trunks. It is created if necessary
    #[arg(long, value_name = "NAME", requires = "permissions")]
    tenant: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Translation {
    resources: Vec<Resource>,
    /// The number of warnings about what is not translated exactly.
    pub(crate) losses: usize,
}

#[derive(Debug, thiserror::Error)]
enum ImportError {
    #[error(transparent)]
    Algorithm(#[from] AlgorithmError),
    #[error("{} has no line that can be imported; nothing was changed", .0.display())]
    Empty(PathBuf),
    #[error(
        "{0} \"{1}\" already exists with other settings; nothing was changed. Remove it first, or \
         merge the output of --print by hand"
    )]
    Conflict(&'static str, String),
    #[error(transparent)]
    Edit(EditError),
}

impl From<ImportError> for CliError {
    fn from(error: ImportError) -> Self {
        Self::Command { exit_code: USAGE, error: error.into() }
    }
}

fn read(path: &Path, columns: &[rows::Column], key: &'static str) -> Result<rows::Rows, CliError> {
    const MAX_BYTES: usize = 16 << 20;
    rows::Rows::parse(&crate::file::read(path, MAX_BYTES)?, columns, key).map_err(|error| {
        CliError::Command { exit_code: USAGE, error: format!("{}: {error}", path.display()).into() }
    })
}

/// Reads the lists, and prints a warning for each loss.
pub(crate) fn translate(args: &SourceArgs, output: &mut Console) -> Result<Translation, CliError> {
    let mut resources = Vec::new();
    let mut losses = 0;
    let mut add = |file: &Path, translated: Translated| {
        for Loss { line, text } in &translated.losses {
            output.error(&format!("warning: {}:{line}: {text}", file.display()));
        }
        if translated.resources.is_empty() {
            return Err(ImportError::Empty(file.to_owned()));
        }
        losses += translated.losses.len();
        resources.extend(translated.resources);
        Ok(())
    };
    if let Some(file) = &args.dispatcher {
        let translated = dispatcher::translate(
            read(file, &dispatcher::COLUMNS, dispatcher::KEY)?,
            &args.algorithm,
        );
        add(file, translated.map_err(ImportError::from)?)?;
    }
    if let Some(file) = &args.permissions {
        let mut translated =
            permissions::translate(read(file, &permissions::COLUMNS, permissions::KEY)?);
        if let Some(tenant) = &args.tenant {
            translated.resources.iter_mut().for_each(|trunk| trunk.set("tenant", tenant.as_str()));
        }
        add(file, translated)?;
    }
    if let Some(tenant) = &args.tenant {
        resources.push(Resource::new(ConfigSection::Tenant, tenant));
    }
    Ok(Translation { resources, losses })
}

impl Translation {
    /// Returns a cluster configuration with the resources added.
    pub(crate) fn merge(&self, text: String) -> Result<String, CliError> {
        let merged = self.resources.iter().try_fold(text, |text, resource| resource.add_to(text));
        merged.map_err(|error| match error {
            EditError::Exists(kind, name) => ImportError::Conflict(kind, name).into(),
            other => ImportError::Edit(other).into(),
        })
    }
}
