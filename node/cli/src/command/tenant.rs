//! `holdline tenant list`, `show`, `suspend`, `resume` and `auth-token`.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{SuspendBody, SuspensionView, TenantDetailView, TenantView};

use super::resource::{self, ResourceCommand};
use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum TenantCommand {
    /// List tenants with their state, limits and active calls
    List,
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
    #[command(flatten)]
    Money(super::balance::BalanceCommand),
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
        TenantCommand::List => list(target, output),
        TenantCommand::Show { name } => show(target, name, output),
        TenantCommand::Suspend { name, options } => {
            suspend(target, options, |body| api::suspend_tenant(name, body), output)
        }
        TenantCommand::Resume { name } => {
            target.perform(api::resume_tenant(name), &format!("tenant {name} is active"), output)
        }
        TenantCommand::AuthToken { name, rotate } => auth_token(target, name, *rotate, output),
        TenantCommand::Money(it) => super::balance::run(target, it, output),
        TenantCommand::Change(it) => resource::change(target, resource::TENANTS, it, output),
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

/// Returns who caused a suspension and why, as far as the caller may see it.
pub(super) fn cause(suspension: &SuspensionView) -> Option<String> {
    let rule = suspension.rule.as_ref().map(|rule| format!("fraud rule {rule}"));
    let author = rule.or_else(|| suspension.by.clone())?;
    Some(match suspension.reason.as_deref() {
        None | Some("") => author,
        Some(reason) => format!("{author}: {reason}"),
    })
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
    let Some(it) = target.fetch_confirmed(request, output)? else { return Ok(()) };
    for (label, value) in [
        ("account SID", it.account_sid),
        ("auth token", it.auth_token),
        ("webhook secret", it.webhook_secret),
    ] {
        output.line(&format!("{label:<15} {value}"))?;
    }
    Ok(())
}

fn list(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(page) = target.fetch(api::list_tenants(), output)? else { return Ok(()) };
    let row = |tenant: &TenantView| {
        vec![
            tenant.name.clone(),
            tenant.state.clone(),
            tenant.calls.to_string(),
            human::dash(tenant.channels),
            human::dash(tenant.cps),
            tenant.trunks.len().to_string(),
            human::dash(tenant.config.get("description").and_then(toml::Value::as_str)),
        ]
    };
    let header = ["NAME", "STATE", "CALLS", "CHANNELS", "CPS", "TRUNKS", "DESCRIPTION"];
    Ok(output.table(&header, &[2, 3, 4, 5], page.items.iter().map(row).collect())?)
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
    let suspension = tenant.suspension.as_ref().map(|it| {
        let by = cause(it).map(|cause| format!(" by {cause}")).unwrap_or_default();
        format!(" since {}{by}", human::time(&it.since))
    });
    let mut lines = vec![
        ("tenant", tenant.name.clone()),
        ("state", format!("{}{}", tenant.state, suspension.unwrap_or_default())),
        ("usage", usage(tenant.calls, tenant.channels, tenant.cps)),
    ];
    if let Some(it) = &detail.tenant.balance {
        let unit = it.currency.as_ref().map(|code| format!(" {code}")).unwrap_or_default();
        let of = |text: &str, limit: Option<&String>| {
            limit.map(|limit| format!(", {text} {limit}")).unwrap_or_default()
        };
        let daily = of("daily limit", it.daily_limit.as_ref());
        let credit = of("credit limit", it.credit_limit.as_ref());
        let available = of("available", it.available.as_ref());
        lines.push((
            "spend",
            format!("{}{unit} today{daily}, {} in total", it.spent_today, it.charged),
        ));
        lines.push(("balance", format!("{}{unit}{credit}{available}", it.balance)));
    }
    lines.extend(detail.other_limits.iter().map(|limit| ("limit", limit.clone())));
    for it in &tenant.trunks {
        lines.push(("trunk", format!("{}: {}", it.name, usage(it.calls, it.channels, it.cps))));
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
fn counted(count: u64, first: &[String]) -> String {
    match first {
        [] => count.to_string(),
        _ if first.len() < TenantDetailView::LISTED => format!("{count}: {}", first.join(", ")),
        _ => format!("{count}, starting with {}", first.join(", ")),
    }
}
