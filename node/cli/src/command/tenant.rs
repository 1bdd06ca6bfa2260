//! `holdline tenant show`, `suspend`, `resume`, `auth-token` and `top-up`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{
    Cell, Money, SuspendBody, SuspensionView, TenantDetailView, ToCell as _, TopUpBody, TopUpView,
};

use super::resource::{self, ResourceCommand};
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum TenantCommand {
    /// Show a tenant's trunks, users, numbers, limits, usage and spend
    Show {
        /// Tenant name
        name: String,
    },
    /// Reject a tenant's new calls, except emergency calls
    ///
    /// The suspension takes effect at once on all nodes, and includes the transfers and forwarded
    /// calls that the tenant would pay for. It lasts until the tenant is resumed.
    Suspend {
        /// Tenant name
        name: String,
        #[command(flatten)]
        options: SuspendArgs,
    },
    /// End the suspension of a tenant
    Resume {
        /// Tenant name
        name: String,
    },
    /// Show the credentials of a tenant's programmable calls
    ///
    /// The auth token is the password of the Twilio-compatible API, and signs the requests to the
    /// tenant's applications and status callbacks. It is created on first use.
    AuthToken {
        /// Tenant name
        name: String,
        /// Replace the auth token and the webhook secret; the previous ones stop working at once
        #[arg(long)]
        rotate: bool,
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
        #[arg(long)]
        key: Option<String>,
        /// Note for other operators
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    #[command(flatten)]
    Change(ResourceCommand),
}

#[derive(Debug, clap::Args)]
pub(crate) struct SuspendArgs {
    /// Also end the active calls, except emergency calls
    #[arg(long)]
    hang_up: bool,
    /// Note for other operators
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

pub(crate) fn run(
    target: &ClusterTarget,
    command: &TenantCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        TenantCommand::Show { name } => show(target, name, output),
        TenantCommand::Suspend { name, options } => {
            suspend(target, options, |body| api::suspend_tenant(name, body), output)
        }
        TenantCommand::Resume { name } => {
            target.perform(api::resume_tenant(name), &format!("tenant {name} is active"), output)
        }
        TenantCommand::AuthToken { name, rotate } => auth_token(target, name, *rotate, output),
        TenantCommand::TopUp { name, amount, key, note } => {
            let key = Some(key.clone().unwrap_or_else(human::random_key));
            let note = note.clone().unwrap_or_default();
            top_up(target, name, &TopUpBody { amount: *amount, key, note }, output)
        }
        TenantCommand::Change(change) => {
            resource::change(target, resource::TENANTS, change, output)
        }
    }
}

/// Suspends a tenant or a user.
pub(super) fn suspend(
    target: &ClusterTarget,
    SuspendArgs { hang_up, reason }: &SuspendArgs,
    request: impl FnOnce(&SuspendBody) -> api::Request<SuspensionView>,
    output: &mut Console,
) -> Result<(), CliError> {
    let body = SuspendBody { hang_up: *hang_up, reason: reason.clone().unwrap_or_default() };
    let Some(suspension) = target.fetch(request(&body), output)? else { return Ok(()) };
    let account = match &suspension.user {
        Some(user) => format!("user {user}"),
        None => format!("tenant {}", suspension.tenant),
    };
    let active = if suspension.hang_up { "are being ended" } else { "continue" };
    Ok(output.line(&format!(
        "{account} is suspended: new calls are rejected, and active calls {active}; emergency calls are not affected"
    ))?)
}

fn auth_token(
    target: &ClusterTarget,
    name: &str,
    rotate: bool,
    output: &mut Console,
) -> Result<(), CliError> {
    let request = |yes| match rotate {
        true => api::rotate_auth_token(name, &api::YesQuery { yes }),
        false => api::get_auth_token(name),
    };
    let Some(credentials) = target.fetch_confirmed(request, output)? else { return Ok(()) };
    Ok(output.details(&credentials)?)
}

fn top_up(
    target: &ClusterTarget,
    name: &str,
    body: &TopUpBody,
    output: &mut Console,
) -> Result<(), CliError> {
    let client = target.client()?;
    let key = body.key.as_deref().unwrap_or_default();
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
            format!("top-up {key} of {amount} was made at {}; nothing was added", at.to_cell())
        }
    })?;
    if client.fetch(api::get_balance(name)).is_ok_and(|account| account.credit_limit.is_none()) {
        output.note(&format!(
            "the balance does not limit calls: run `holdline tenant set {name} prepaid=true`"
        ));
    }
    Ok(())
}

fn show(target: &ClusterTarget, name: &str, output: &mut Console) -> Result<(), CliError> {
    let Some(detail) = target.fetch(api::get_tenant(name), output)? else { return Ok(()) };
    for (label, value) in summary(&detail) {
        output.line(&format!("{label:<10} {value}"))?;
    }
    if !detail.tenant.config.is_empty() {
        output.line("")?;
    }
    Ok(resource::show(&detail.tenant.config, output)?)
}

/// Returns the labeled lines of `tenant show`.
fn summary(detail: &TenantDetailView) -> Vec<(&'static str, String)> {
    let tenant = &detail.tenant;
    let state = match &tenant.suspension {
        Some(suspension) => format!("{} {}", tenant.state, suspension.summary()),
        None => tenant.health().to_string(),
    };
    let mut lines = vec![
        ("tenant", tenant.name.to_string()),
        ("state", state),
        ("usage", usage(tenant.calls, tenant.channels, tenant.cps)),
    ];
    if let Some(account) = &tenant.balance {
        let optional = |label: &str, amount: Option<Money>| {
            amount.map(|amount| format!(", {label} {amount}")).unwrap_or_default()
        };
        let today = Cell::Money(account.spent_today, account.currency);
        let daily = optional("daily limit", account.daily_limit);
        lines.push(("spend", format!("{today} today{daily}, {} in total", account.charged)));
        let balance = Cell::Money(account.balance, account.currency);
        let credit = optional("credit limit", account.credit_limit);
        let available = optional("available", account.available);
        lines.push(("balance", format!("{balance}{credit}{available}")));
    }
    lines.extend(detail.other_limits.iter().map(|limit| ("limit", limit.clone())));
    if let Some(quota) = &detail.quota {
        let commits = format!("{} of {}", quota.commits_per_second, quota.max_commits_per_second);
        let kib = quota.call_bytes.div_ceil(1_024);
        let limited = if quota.limited { ", limited in the last minute" } else { "" };
        lines.push(("quota", format!("{commits} commits/s per node, {kib} KiB of calls{limited}")));
    }
    if detail.binding_bytes > 0 {
        let kib = detail.binding_bytes.div_ceil(1_024);
        lines.push(("bindings", format!("{kib} of {} KiB", detail.max_binding_bytes / 1_024)));
    }
    for trunk in &tenant.trunks {
        let usage = usage(trunk.calls, trunk.channels, trunk.cps);
        lines.push(("trunk", format!("{}: {usage}", trunk.name)));
    }
    lines.extend(tenant.domains.iter().map(|domain| ("domain", domain.clone())));
    lines.push(("users", counted(detail.user_count, &detail.users)));
    if tenant.suspended_users > 0 {
        lines.push(("suspended", format!("{} of the users", tenant.suspended_users)));
    }
    lines.push(("numbers", counted(detail.number_count, &detail.numbers)));
    lines
}

fn usage(calls: u32, channels: Option<u32>, cps: Option<u32>) -> String {
    let calls = match channels {
        Some(channels) => format!("{calls} of {channels} channels"),
        None => format!("{}, no channel limit", human::active_calls(calls)),
    };
    let cps = cps.map_or_else(|| "no CPS limit".to_owned(), |cps| format!("at most {cps} CPS"));
    format!("{calls}, {cps}")
}

/// Formats a count with the first items.
fn counted(count: u64, first: &[impl ToString]) -> String {
    let listed = first.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match first.len() {
        0 => count.to_string(),
        TenantDetailView::LISTED.. => format!("{count}, starting with {listed}"),
        _ => format!("{count}: {listed}"),
    }
}
