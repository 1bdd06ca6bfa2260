//! `holdline config import`: translates the dispatcher and address lists of Kamailio and OpenSIPS.
//!
//! The import only adds resources, as one new version of the configuration. Whatever it cannot
//! translate exactly is reported by line and must be confirmed.

mod dispatcher;
mod permissions;
mod resource;
mod rows;

use std::path::{Path, PathBuf};

use holdline_api as api;
use holdline_api::{ConfigBody, ConfigView};
use holdline_config::{ConfigSection, EditError};

use self::dispatcher::{AlgorithmError, SetAlgorithm};
use self::resource::Resource;
use self::rows::Loss;
use super::config::{self, ApplyArgs};
use crate::error::{CliError, USAGE};
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, clap::Args)]
pub(crate) struct ImportArgs {
    /// Destinations of the dispatcher module: dispatcher.list, a db_text table, or a tab-separated
    /// export with a header line
    #[arg(long, value_name = "FILE", required_unless_present = "permissions")]
    dispatcher: Option<PathBuf>,
    /// Algorithm that your script passes to ds_select_dst, for all sets or for one. May be repeated
    #[arg(long, value_name = "[SET=]NUMBER", value_parser = SetAlgorithm::parse)]
    #[arg(requires = "dispatcher")]
    algorithm: Vec<SetAlgorithm>,
    /// Addresses of the permissions module: an address file, a db_text table, or a tab-separated
    /// export with a header line
    #[arg(long, value_name = "FILE")]
    permissions: Option<PathBuf>,
    /// Tenant of the new trunks
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Print the translation as TOML instead of applying it. Needs no cluster
    #[arg(long, conflicts_with_all = ["dry_run", "confirm", "if_version"])]
    print: bool,
    #[command(flatten)]
    options: ApplyArgs,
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

pub(super) fn run(
    target: &ClusterTarget,
    args: &ImportArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let (mut resources, mut losses) = (Vec::new(), 0);
    let mut add = |file: &Path, (found, lost): (Vec<Resource>, Vec<Loss>)| {
        for Loss { line, text } in &lost {
            output.error(&format!("warning: {}:{line}: {text}", file.display()));
        }
        if found.is_empty() {
            return Err(ImportError::Empty(file.to_owned()));
        }
        losses += lost.len();
        resources.extend(found);
        Ok(())
    };
    if let Some(file) = &args.dispatcher {
        let translated = dispatcher::translate(&config::read(file)?, &args.algorithm);
        add(file, translated.map_err(ImportError::from)?)?;
    }
    if let Some(file) = &args.permissions {
        add(file, permissions::translate(&config::read(file)?))?;
    }
    if let Some(tenant) = &args.tenant {
        let trunks = resources.iter_mut().filter(|it| it.section == ConfigSection::Trunk);
        trunks.for_each(|trunk| trunk.set("tenant", tenant.as_str()));
    }
    if args.print {
        return Ok(output.document(&merge(String::new(), &resources)?)?);
    }

    let ConfigView { version, text, .. } = target.client()?.fetch(api::get_config())?;
    let merged = merge(text.clone(), &resources)?;
    let is_unchanged = merged == text;
    if losses > 0 && !args.options.dry_run && !is_unchanged {
        let question =
            format!("The translation is not exact (warnings above: {losses}). Continue?");
        target.confirm(&question, output)?;
    }
    let options = ApplyArgs {
        if_version: args.options.if_version.or(Some(version)),
        // A repeated import creates no version.
        dry_run: args.options.dry_run || is_unchanged,
        ..args.options.clone()
    };
    let body = ConfigBody { text: Some(merged), ..ConfigBody::default() };
    config::change(target, &options, output, |query| api::set_config(query, &body))
}

fn merge(text: String, resources: &[Resource]) -> Result<String, ImportError> {
    resources.iter().try_fold(text, |text, it| it.add_to(text)).map_err(|error| match error {
        EditError::Exists(kind, name) => ImportError::Conflict(kind, name),
        other => ImportError::Edit(other),
    })
}
