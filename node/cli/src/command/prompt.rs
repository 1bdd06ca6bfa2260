//! `holdline prompt add` and `remove`.

use std::path::PathBuf;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{MAX_PROMPT_BYTES, PromptRemovalQuery, PromptUploadQuery, WIDE_CHANGE_TIMEOUT};

use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum PromptCommand {
    /// Upload a prompt, or replace its file
    Add {
        /// Name by which calls play it, as prompt:NAME
        name: String,
        /// WAV or MP3 file of up to 16 MiB, or - for standard input
        file: PathBuf,
        /// Tenant that owns it. Defaults to that of the token, or else to `default`, whose prompts
        /// every tenant can play
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        /// Check that the file can be played, without storing it
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove a prompt
    Remove {
        /// Name of the prompt
        name: String,
        /// Tenant that owns it. Defaults to that of the token, or else to `default`
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
}

pub(super) fn run(
    cluster: &ClusterTarget,
    command: PromptCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        PromptCommand::Add { name, file, tenant, dry_run } => {
            let file = crate::file::read(&file, MAX_PROMPT_BYTES)?;
            let request =
                api::put_prompt(&name, &PromptUploadQuery { tenant, dry_run }).binary(file);
            let client = cluster.client()?.with_timeout(WIDE_CHANGE_TIMEOUT);
            let response = crate::progress::send(&client, request)?;
            let Some(prompt) = cluster.view(&response, output)? else { return Ok(()) };
            if dry_run {
                return Ok(output.line("dry run: the file can be played, and was not stored")?);
            }
            let tenant = prompt.tenant;
            Ok(output
                .line(&format!("prompt {name} of tenant {tenant} stored: play prompt:{name}"))?)
        }
        PromptCommand::Remove { name, tenant } => {
            let query = |yes| PromptRemovalQuery { tenant: tenant.clone(), yes };
            let done = format!("prompt {name} removed");
            cluster.perform_confirmed(|yes| api::remove_prompt(&name, &query(yes)), &done, output)
        }
    }
}
