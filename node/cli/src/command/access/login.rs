//! `holdline login`, `logout`, `context list` and `context use`.

use std::io;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::View;
use serde::Serialize;
use serde_json::json;

use super::describe;
use crate::contexts::{ClusterContext, Contexts};
use crate::credentials::{CredentialsError, TokenFile};
use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// List contexts
    List,
    /// Switch to another context
    Use {
        /// Context name
        name: String,
    },
}

#[derive(Serialize, View)]
struct ContextRow {
    #[view(column = "Current", cell = Self::marker)]
    current: bool,
    #[view(column = "Name")]
    name: String,
    #[view(column = "URLs")]
    urls: Vec<String>,
}

impl ContextRow {
    const fn marker(&self) -> &'static str {
        if self.current { "*" } else { " " }
    }
}

/// Verifies the credentials and saves the context. Settings that are not given are taken from an
/// existing context of that name, except for the token.
pub(super) fn login(
    target: &ClusterTarget,
    name: &str,
    output: &mut Console,
) -> Result<(), CliError> {
    let mut contexts = Contexts::load()?;
    let before = contexts.context.remove(name).unwrap_or_default();
    let mut context = ClusterContext { token: None, ..before }.overridden_by(target)?;
    if context.urls.is_empty() {
        return Err(CredentialsError::NoUrl.into());
    }
    if context.token.is_none() && context.client_cert.is_none() {
        let typed = match output.is_interactive() {
            true => rpassword::prompt_password("Token: ")?,
            false => io::stdin().lines().next().transpose()?.unwrap_or_default(),
        };
        context.token = Some(TokenFile(typed.trim().to_owned()));
    }
    let identity = describe(&target.client_for(context.clone())?.fetch(api::whoami())?);
    contexts.context.insert(name.to_owned(), context);
    contexts.current = Some(name.to_owned());
    let path = contexts.save()?;
    output.line(&format!("logged in as {identity}"))?;
    Ok(output.line(&format!("switched to context {name}, saved in {}", path.display()))?)
}

pub(super) fn logout(name: Option<&String>, output: &mut Console) -> Result<(), CliError> {
    let mut contexts = Contexts::load()?;
    let Some(name) = name.or(contexts.current.as_ref()).cloned() else {
        return Ok(output.line("not logged in: there is no current context")?);
    };
    contexts.named(&name)?;
    contexts.context.remove(&name);
    contexts.current.take_if(|current| *current == name);
    contexts.save()?;
    Ok(output
        .line(&format!("context {name} deleted; its token stays valid until it is revoked"))?)
}

pub(super) fn context(
    target: &ClusterTarget,
    command: &ContextCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let mut contexts = Contexts::load()?;
    match command {
        ContextCommand::List => {
            let rows = contexts.context.iter().map(|(name, context)| ContextRow {
                current: contexts.current.as_ref() == Some(name),
                name: name.clone(),
                urls: context.urls.clone(),
            });
            let rows: Vec<_> = rows.collect();
            match target.is_json() {
                true => output.line(&json!({ "items": rows }).to_string())?,
                false => output.table(&rows)?,
            }
        }
        ContextCommand::Use { name } => {
            contexts.named(name)?;
            contexts.current = Some(name.clone());
            contexts.save()?;
            output.line(&format!("switched to context {name}"))?;
        }
    }
    Ok(())
}
