//! `holdline config import`: adds the dispatcher and address lists of Kamailio and OpenSIPS.
//!
//! The import only adds resources, as one new version of the configuration. A translation that is
//! not exact must be confirmed.

use holdline_api as api;
use holdline_api::{ConfigBody, ConfigView};

use super::config::{self, ApplyArgs};
use crate::error::CliError;
use crate::local::config_import::{SourceArgs, translate};
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, clap::Args)]
pub(crate) struct ImportArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Print the translation as TOML instead of applying it. Needs no cluster
    #[arg(long, conflicts_with_all = ["dry_run", "confirm", "if_version"])]
    print: bool,
    #[command(flatten)]
    options: ApplyArgs,
}

pub(super) fn run(
    target: &ClusterTarget,
    args: &ImportArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let translation = translate(&args.source, output)?;
    if args.print {
        return Ok(output.document(&translation.merge(String::new())?)?);
    }

    let ConfigView { version, text, .. } = target.client()?.fetch(api::get_config())?;
    let merged = translation.merge(text.clone())?;
    let is_unchanged = merged == text;
    let losses = translation.losses;
    if losses > 0 && !args.options.dry_run && !is_unchanged {
        let question =
            format!("The translation is not exact (warnings above: {losses}). Continue?");
        target.confirm(&question, output)?;
    }
    let mut options = args.options.based_on(version);
    // A repeated import creates no version.
    options.dry_run |= is_unchanged;
    let body = ConfigBody { text: Some(merged), ..ConfigBody::default() };
    config::send(target, &body, &options, output)
}
