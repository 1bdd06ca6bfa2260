//! `holdline tenant`, except for its plain lists.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{
    Cell, ClientError, MAX_TENANT_FILE_BYTES, Money, Placement, Request, SuspendBody,
    SuspensionView, TenantDetailView, TenantExportQuery, TenantImportQuery, TenantNamesBody,
    TenantRemovalQuery, TenantView, TenantsChangedView, ToCell as _, TopUpBody, TopUpView,
};

use super::config::{self, ApplyArgs};
use super::number;
use super::resource::{self, ResourceArgs};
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
    /// Add a tenant
    Add(ResourceArgs),
    /// Change the settings of a tenant, or add it. KEY= with no value restores the default
    Set(ResourceArgs),
    /// Remove tenants with all that is in their rows, unless the configuration refers to them
    Remove {
        /// Tenant names. Several tenants are removed together, and must all be rows
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        /// Remove only the row. A tenant of that name in the configuration, which overrides the row,
        /// stays
        #[arg(long, conflicts_with_all = ["if_version", "comment", "confirm"])]
        row: bool,
        #[command(flatten)]
        options: ApplyArgs,
    },
    /// Add the tenants in a file, all or none
    ///
    /// Tenants that the file does not name stay as they are.
    Import {
        /// TOML file as `tenant export` writes it, CSV file with a tenant on each line, or - for
        /// standard input
        file: PathBuf,
        /// Replace the tenants that exist, with their trunks and all else in their rows
        #[arg(long)]
        replace: bool,
        /// Show what would change, without changing it
        #[arg(long)]
        dry_run: bool,
    },
    /// Print tenants as a file that can be imported again
    ///
    /// Secrets are redacted, and keep their values when the file is imported into the same cluster.
    /// Tenants that are managed in the configuration are printed by `config show` instead.
    Export {
        /// Tenant names. Defaults to all
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        /// Only tenants that use this profile
        #[arg(long, value_name = "NAME")]
        profile: Option<String>,
    },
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
        TenantCommand::Add(args) => resource::add(target, resource::TENANTS, args, output),
        TenantCommand::Set(args) => resource::set(target, resource::TENANTS, args, output),
        TenantCommand::Remove { names, row, options } => {
            remove(target, names, *row, options, output)
        }
        TenantCommand::Import { file, replace, dry_run } => {
            let query = TenantImportQuery { replace: *replace, dry_run: *dry_run, yes: false };
            import(target, file, query, output)
        }
        TenantCommand::Export { names, profile } => {
            let names = (!names.is_empty()).then(|| names.join(","));
            let request =
                api::export_tenants(&TenantExportQuery { names, profile: profile.clone() });
            number::download(target, request, "the exported tenants", output)
        }
    }
}

fn remove(
    target: &ClusterTarget,
    names: &[String],
    only_rows: bool,
    options: &ApplyArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    if !only_rows && let [name] = names {
        return config::change(target, options, output, |query| api::TENANTS.remove(name, query));
    }
    if options.if_version.is_some() || options.confirm.is_some() || !options.comment.is_empty() {
        return Err(CliError::SeveralTenants);
    }
    let dry_run = options.dry_run;
    let body = TenantNamesBody { names: names.to_vec() };
    let request = |yes| api::remove_tenants(&TenantRemovalQuery { dry_run, yes }, &body);
    change_in_bulk(target, dry_run, output, request)
}

fn import(
    target: &ClusterTarget,
    path: &Path,
    query: TenantImportQuery,
    output: &mut Console,
) -> Result<(), CliError> {
    let file = crate::file::read(path, MAX_TENANT_FILE_BYTES)?;
    // The node recognizes the format by the content.
    let request = |yes| api::import_tenants(&TenantImportQuery { yes, ..query }).csv(file.clone());
    let mut result = change_in_bulk(target, query.dry_run, output, request);
    if let Err(CliError::Client(ClientError::Rejected(problem))) = &mut result {
        problem.detail = with_file_name(&problem.detail, path);
    }
    result
}

/// Names the file in the positions of errors. The node does not know its name, and calls it `import`.
fn with_file_name(errors: &str, path: &Path) -> String {
    let name = if path == Path::new("-") { Path::new("standard input") } else { path };
    let renamed = |line: &str| match line.strip_prefix("import:") {
        Some(rest) => format!("{}:{rest}", name.display()),
        None => line.to_owned(),
    };
    errors.lines().map(renamed).collect::<Vec<_>>().join("\n")
}

/// Sends a change to several tenants, has its destructive effects confirmed, and prints the outcome.
fn change_in_bulk(
    target: &ClusterTarget,
    is_dry_run: bool,
    output: &mut Console,
    request: impl Fn(bool) -> Request<TenantsChangedView>,
) -> Result<(), CliError> {
    let client = target.client()?.with_timeout(number::TRANSFER_TIMEOUT);
    let response = target.send_confirmed(&client, output, |yes, _| request(yes))?;
    let Some(changed) = target.view(&response, output)? else { return Ok(()) };
    changed.understood.iter().try_for_each(|line| output.line(line))?;
    config::print_plan(&changed.warnings, &changed.changes, &changed.effects, is_dry_run, output)?;
    config::warn_of_nodes_behind(&changed.nodes_behind, output);
    Ok(output.line(match (changed.changes.is_empty(), is_dry_run) {
        (true, _) => "no changes to any tenant",
        (false, true) => "dry run, nothing was changed",
        (false, false) => "the change is active",
    })?)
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
    // The top-up has been made, so a failure to read the account must not fail the command.
    let account = client.fetch(api::get_balance(name)).ok();
    let currency = account.as_ref().and_then(|account| account.currency);
    let TopUpView { amount, balance, at, .. } = made;
    let amount = Cell::Money(amount, currency);
    let balance = Cell::Money(balance, currency);
    output.line(&match response.status.as_u16() {
        201 => format!("added {amount} to tenant {name} (key {key}); the balance is {balance}"),
        _ => {
            format!("top-up {key} of {amount} was made at {}; nothing was added", at.to_cell())
        }
    })?;
    if account.is_some_and(|account| account.credit_limit.is_none()) {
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
        ("stored in", placement(tenant)),
    ];
    lines.extend(tenant.error.clone().map(|error| ("error", error)));
    lines.extend(tenant.profile.as_ref().map(|profile| ("profile", profile.to_string())));
    lines.push(("usage", usage(tenant.calls, tenant.channels, tenant.cps)));
    lines.extend(tenant.sell_deck.as_ref().map(|deck| ("sell deck", deck.to_string())));
    lines.extend(tenant.inbound_deck.as_ref().map(|deck| ("inbound deck", deck.to_string())));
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
    lines.extend(detail.applications.iter().map(|name| ("app", name.to_string())));
    lines.extend(detail.webhooks.iter().map(|name| ("webhook", name.to_string())));
    lines.extend(detail.barrings.iter().map(|name| ("barring", name.to_string())));
    lines.push(("users", counted(detail.user_count, &detail.users)));
    if tenant.suspended_users > 0 {
        lines.push(("suspended", format!("{} of the users", tenant.suspended_users)));
    }
    lines.push(("numbers", counted(detail.number_count, &detail.numbers)));
    lines
}

fn placement(tenant: &TenantView) -> String {
    let place = match tenant.stored_in {
        Placement::Row => "its own row",
        Placement::Document => "the configuration",
    };
    let hidden = if tenant.has_overridden_row { "; this overrides its row" } else { "" };
    format!("{place}, at version {}{hidden}", tenant.version)
}

fn usage(calls: u32, channels: Option<u32>, cps: Option<u32>) -> String {
    let calls = match channels {
        Some(channels) => format!("{calls} of {channels} channels"),
        None => format!("{}, no channel limit", holdline_api::counted(calls, "active call")),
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
