//! `holdline subscription list`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{SubscriptionQuery, SubscriptionView};

use super::options::PageArgs;
use super::paged;
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum SubscriptionCommand {
    /// List active subscriptions
    List {
        /// Only subscriptions that this user holds or is watched by: user@domain
        #[arg(long, value_name = "AOR")]
        aor: Option<String>,
        #[command(flatten)]
        page: PageArgs,
    },
}

pub(crate) fn run(
    target: &ClusterTarget,
    SubscriptionCommand::List { aor, page }: &SubscriptionCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let query = SubscriptionQuery {
        user: aor.clone(),
        limit: Some(page.limit),
        cursor: page.cursor.clone(),
    };
    let Some(page) = target.fetch(api::list_subscriptions(&query), output)? else { return Ok(()) };
    let rows = |it: &SubscriptionView| {
        let (lamp, expires) = (human::dash(it.lamp.clone()), human::time(&it.expires_at));
        vec![vec![
            it.subscriber.clone(),
            it.event.clone(),
            it.resource.clone(),
            lamp,
            it.peer.clone(),
            expires,
        ]]
    };
    let header = ["SUBSCRIBER", "EVENT", "RESOURCE", "LAMP", "ADDRESS", "EXPIRES"];
    paged::print(&page, (&header, &[]), rows, output)
}
