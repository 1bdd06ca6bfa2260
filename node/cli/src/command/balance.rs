//! `holdline tenant balance`, `top-up` and `top-ups`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{BalanceView, TopUpBody, TopUpView};
use holdline_model::Money;

use super::options::PageArgs;
use super::paged;
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum BalanceCommand {
    /// Show a tenant's balance, spend and reservations
    Balance {
        /// Tenant name
        name: String,
    },
    /// Add money to a tenant's balance
    ///
    /// The top-up takes effect at once, also for active calls. Running the command again with the
    /// same --key adds nothing.
    #[command(allow_negative_numbers = true)]
    TopUp {
        /// Tenant name
        name: String,
        /// Amount in the tenant's currency, such as 50 or 12.50; negative for a correction
        amount: Money,
        /// Identifies the payment, such as an invoice number [default: a random key]
        #[arg(long, visible_alias = "idempotency-key")]
        key: Option<String>,
        /// Note for other operators
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    /// List a tenant's top-ups, newest first
    TopUps {
        /// Tenant name
        name: String,
        #[command(flatten)]
        page: PageArgs,
    },
}

pub(super) fn run(
    target: &ClusterTarget,
    command: &BalanceCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        BalanceCommand::Balance { name } => {
            let Some(balance) = target.fetch(api::get_balance(name), output)? else {
                return Ok(());
            };
            for (label, value) in summary(&balance) {
                output.line(&format!("{label:<10} {value}"))?;
            }
            Ok(())
        }
        BalanceCommand::TopUp { name, amount, key, note } => {
            let (key, note) =
                (key.clone().unwrap_or_else(human::random_key), note.clone().unwrap_or_default());
            top_up(
                target,
                name,
                &TopUpBody { amount: amount.to_string(), key: Some(key), note },
                output,
            )
        }
        BalanceCommand::TopUps { name, page } => {
            let request = api::list_top_ups(name, &page.query());
            let Some(page) = target.fetch(request, output)? else { return Ok(()) };
            let row = |it: &TopUpView| {
                let TopUpView { number, at, key, amount, balance, actor, note } = it.clone();
                vec![vec![number.to_string(), human::time(&at), amount, balance, key, actor, note]]
            };
            let header = ["NUMBER", "TIME", "AMOUNT", "BALANCE", "KEY", "BY", "NOTE"];
            paged::print(&page, (&header, &[0, 2, 3]), row, output)
        }
    }
}

fn top_up(
    target: &ClusterTarget,
    name: &str,
    body: &TopUpBody,
    output: &mut Console,
) -> Result<(), CliError> {
    let (client, key) = (target.client()?, body.key.as_deref().unwrap_or_default());
    let response = client.send(api::top_up(name, body)).inspect_err(|error| {
        if error.is_transient() {
            output.note(&format!("the top-up may have taken effect: retry with --key {key}"));
        }
    })?;
    let Some(made) = target.view(&response, output)? else { return Ok(()) };
    let TopUpView { amount, balance, at, .. } = made;
    output.line(&match response.status.as_u16() {
        201 => format!("added {amount} to tenant {name} (key {key}); the balance is {balance}"),
        _ => {
            format!("top-up {key} of {amount} was made at {}; nothing was added", human::time(&at))
        }
    })?;
    if client.fetch(api::get_balance(name)).is_ok_and(|it| it.credit_limit.is_none()) {
        output.note(&format!(
            "the balance does not limit calls: run `holdline tenant set {name} prepaid=true`"
        ));
    }
    Ok(())
}

/// Returns the labeled lines that describe a balance.
pub(super) fn summary(it: &BalanceView) -> Vec<(&'static str, String)> {
    let currency = it.currency.as_ref().map(|code| format!(" {code}")).unwrap_or_default();
    let credit = match &it.credit_limit {
        _ if it.prepaid => "prepaid".to_owned(),
        Some(limit) => format!("credit limit {limit}"),
        None => "no credit limit".to_owned(),
    };
    let daily = it.daily_limit.as_ref().map(|limit| format!(" of {limit}")).unwrap_or_default();
    let mut lines = vec![
        ("balance", format!("{}{currency} ({credit})", it.balance)),
        ("spend", format!("{}{daily} today, {} in total", it.spent_today, it.charged)),
    ];
    if let Some(available) = &it.available {
        let calls = human::active_calls(it.reserving_calls);
        lines.push(("available", format!("{available}; {} reserved by {calls}", it.reserved)));
    }
    if it.overrun.parse::<Money>() != Ok(Money::ZERO) {
        lines.push(("overrun", format!("{} billed beyond the limits", it.overrun)));
    }
    lines.extend(it.limit_reached.as_deref().map(|limit| match limit {
        "balance" => ("blocked", "calls were rejected or ended for lack of money".to_owned()),
        _ => ("blocked", "calls were rejected or ended by the daily limit".to_owned()),
    }));
    lines
}
