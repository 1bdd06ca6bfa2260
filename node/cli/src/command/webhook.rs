//! `holdline webhook`: webhooks, the status callbacks of tenants, and their dead letters.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{DeadLetterQuery, DeadLetterSelection, WebhookView};

use super::options::{ListArgs, PageArgs};
use super::resource::{self, ResourceCommand};
use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum WebhookCommand {
    /// List the webhooks and the tenants' status callbacks, with their state and lag
    List(ListArgs),
    /// Show the settings of a webhook
    Show {
        /// Name of the webhook
        name: String,
    },
    /// List the events that are no longer retried
    DeadLetters {
        #[command(flatten)]
        queue: QueueArgs,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Queue dead letters again, for another day of retries
    Replay(SelectionArgs),
    /// Delete dead letters
    Discard(SelectionArgs),
    #[command(flatten)]
    Change(ResourceCommand),
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct QueueArgs {
    /// Only those of this webhook
    name: Option<String>,
    /// Only those of this tenant's status callbacks, and of the webhooks in its row
    #[arg(long, value_name = "NAME", conflicts_with = "name")]
    tenant: Option<String>,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct SelectionArgs {
    #[command(flatten)]
    queue: QueueArgs,
    /// Only the dead letter with this ID
    #[arg(long, value_name = "ID")]
    id: Option<String>,
}

impl SelectionArgs {
    fn query(&self, yes: bool) -> DeadLetterSelection {
        let Self { queue: QueueArgs { name, tenant }, id } = self.clone();
        DeadLetterSelection { webhook: name, tenant, id, yes }
    }
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &WebhookCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let (verb, changed) = match command {
        WebhookCommand::List(filter) => return list(target, filter, output),
        WebhookCommand::Show { name } => {
            return resource::print(target, resource::WEBHOOKS, name, output);
        }
        WebhookCommand::Change(change) => {
            return resource::change(target, resource::WEBHOOKS, change, output);
        }
        WebhookCommand::DeadLetters { queue, page } => {
            return dead_letters(target, queue, page, output);
        }
        WebhookCommand::Replay(args) => {
            ("replayed", target.fetch(api::replay_dead_letters(&args.query(false)), output)?)
        }
        WebhookCommand::Discard(args) => {
            let request = |yes| api::delete_dead_letters(&args.query(yes));
            ("deleted", target.fetch_confirmed(request, output)?)
        }
    };
    let Some(changed) = changed else { return Ok(()) };
    output.line(&format!("dead letters {verb}: {}", changed.count))?;
    if changed.remaining > 0 {
        output.line(&format!("{} remain: run the command again", changed.remaining))?;
    }
    Ok(())
}

fn list(target: &ClusterTarget, filter: &ListArgs, output: &mut Console) -> Result<(), CliError> {
    let Some(page) = target.fetch(api::list_webhooks(&filter.query()), output)? else {
        return Ok(());
    };
    if page.items.is_empty() {
        return Ok(output.line("no webhooks: add one with `holdline webhook add`")?);
    }
    output.table(&page.items)?;
    for WebhookView { kind, name, error, .. } in &page.items {
        if let Some(error) = error {
            output.line(&format!("{kind} {name}: {error}"))?;
        }
    }
    Ok(output.next_page(page.next.as_deref())?)
}

fn dead_letters(
    target: &ClusterTarget,
    queue: &QueueArgs,
    page: &PageArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let query = DeadLetterQuery {
        webhook: queue.name.clone(),
        tenant: queue.tenant.clone(),
        cursor: page.cursor.clone(),
        limit: Some(page.limit),
    };
    let Some(page) = target.fetch(api::list_dead_letters(&query), output)? else { return Ok(()) };
    if page.items.is_empty() {
        return Ok(output.line("no dead letters")?);
    }
    output.table(&page.items)?;
    Ok(output.next_page(page.next.as_deref())?)
}
