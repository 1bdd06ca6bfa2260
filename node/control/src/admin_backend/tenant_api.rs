//! Admin API backend: tenants with their usage, suspensions, and the state of fraud control.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdline_api::{
    FraudCounterView, FraudStatusView, SuspensionView, TenantDetailView, TenantTrunkView,
    TenantView, time,
};
use holdline_config::SharedConfig;
use holdline_limit::{FraudStatus, LimitTable};
use holdline_model::access::DefinedTenants;
use holdline_model::limit::{Capacity, Customer, CustomerCommand, Match, SuspendedBy, Suspension};
use holdline_model::{Aor, Command, Name, UtcOffset};
use holdline_storage::{StateError, StateReader};
use holdline_switch::auth_tokens::AuthTokenError;

use super::api::NodeApi;
use crate::error::ClusterApiError;

/// The tenants and their suspensions. The views lack the keys of the configuration.
#[derive(Clone, Copy, Debug)]
pub struct TenantApi<'a>(&'a NodeApi);

impl NodeApi {
    /// Returns the part of the backend that concerns tenants.
    #[must_use]
    pub const fn tenants(&self) -> TenantApi<'_> {
        TenantApi(self)
    }
}

impl TenantApi<'_> {
    /// Returns the tenants that the configuration names or that are suspended, ordered by name.
    pub async fn list(self) -> Result<Vec<TenantView>, ClusterApiError> {
        let (config, offset) = (Arc::clone(&self.0.config.borrow()), self.0.clock.read().offset);
        let list = move |state: &StateReader| {
            let mut all = outlines(&config.shared);
            state.limits(|table| {
                for (customer, _) in table.suspensions() {
                    all.entry(customer.tenant.clone()).or_default();
                }
                all.into_iter().map(|(name, it)| with_usage(it, &name, table, offset)).collect()
            })
        };
        self.0.read(list).await
    }

    /// Returns a tenant, or `None` if nothing belongs to it.
    pub async fn show(self, name: Name) -> Result<Option<TenantDetailView>, ClusterApiError> {
        let (config, offset) = (Arc::clone(&self.0.config.borrow()), self.0.clock.read().offset);
        let show = move |state: &StateReader| -> Result<_, StateError> {
            let outline = outlines(&config.shared).remove(&name);
            let is_configured = outline.is_some();
            let outline = outline.unwrap_or_default();
            let mut detail = TenantDetailView {
                tenant: state.limits(|table| with_usage(outline, &name, table, offset))?,
                other_limits: other_limits(&config.shared, &name),
                ..TenantDetailView::default()
            };
            add_users_and_numbers(&mut detail, state)?;
            let exists = is_configured
                || detail.tenant.suspension.is_some()
                || detail.user_count + detail.number_count > 0;
            Ok(exists.then_some(detail))
        };
        self.0.read(show).await
    }

    /// Returns whether a tenant exists. Unlike [`Self::show`], it rarely has to read all users.
    pub async fn exists(self, name: &Name) -> Result<bool, ClusterApiError> {
        Ok(self.unknown(vec![name.clone()]).await?.is_empty())
    }

    /// Returns the `names` that [`Self::show`] would not find. Reads the users at most once.
    pub async fn unknown(self, mut names: Vec<Name>) -> Result<Vec<Name>, ClusterApiError> {
        let configured = self.0.config.borrow().shared.defined_names().tenants;
        names.retain(|name| !configured.contains(name));
        if names.is_empty() {
            return Ok(names);
        }
        let search = move |state: &StateReader| -> Result<_, StateError> {
            state.limits(|table| {
                names.retain(|name| table.suspension(&Customer::of_tenant(name)).is_none());
            })?;
            let numbers = state.numbers();
            names.retain(|name| numbers.entries().all(|entry| entry.tenant != name.as_str()));
            let mut after = None;
            loop {
                let page = state.users(after.as_ref(), USERS_PER_READ)?;
                names.retain(|name| page.users.iter().all(|user| user.tenant != *name));
                after = page.next;
                if after.is_none() || names.is_empty() {
                    return Ok(names);
                }
            }
        };
        self.0.read(search).await
    }

    /// Returns the tenants that the newest configuration version defines.
    pub async fn defined(self) -> Result<BTreeSet<Name>, ClusterApiError> {
        let defined = self.0.read(|state| state.keyed::<DefinedTenants>(&[])).await?;
        Ok(defined.unwrap_or_default().0)
    }

    /// Returns the number of that version, or 0 if there is none.
    pub fn config_version(self) -> u64 {
        self.0.state.config().map_or(0, |config| config.version)
    }

    /// Returns whether the whole tenant is suspended.
    pub async fn is_suspended(self, name: &Name) -> Result<bool, ClusterApiError> {
        let customer = Customer::of_tenant(name);
        self.0.read(move |state| state.limits(|it| it.suspension(&customer).is_some())).await
    }

    /// Returns a tenant's auth token from the local state.
    pub async fn stored_auth_token(self, name: &Name) -> Result<Option<String>, ClusterApiError> {
        self.0.auth_tokens.stored(name).await.map_err(token_error)
    }

    /// Returns a tenant's auth token. It is created if there is none, and replaced by a rotation.
    pub async fn auth_token(
        self,
        name: &Name,
        is_rotation: bool,
    ) -> Result<String, ClusterApiError> {
        match is_rotation {
            true => self.0.auth_tokens.rotate(name).await.map_err(token_error),
            false => self.0.auth_tokens.signing_token(name).await.map_err(token_error),
        }
    }

    /// Suspends a tenant or a user for the token `by`. Returns the log index and the suspension.
    pub async fn suspend(
        self,
        customer: Customer,
        (by, reason): (Name, String),
        hangs_up: bool,
    ) -> Result<(u64, SuspensionView), ClusterApiError> {
        let (by, clock) = (SuspendedBy::Token(by), self.0.clock.read());
        let new = Suspension { since: clock.now, by, reason, hangs_up };
        let command = CustomerCommand::Suspend(customer.clone(), new.clone());
        let index = self.0.committed(&Command::Customer(Box::new(command))).await?;
        let stored = move |state: &StateReader| {
            state.limits(|it| {
                view(&customer, it.suspension(&customer).unwrap_or(&new), clock.offset)
            })
        };
        Ok((index, self.0.read(stored).await?))
    }

    /// Ends a suspension and resets the fraud counters. Returns the log index.
    pub async fn resume(self, customer: Customer) -> Result<u64, ClusterApiError> {
        let command = CustomerCommand::Resume { customer, at: self.0.clock.now() };
        self.0.committed(&Command::Customer(Box::new(command))).await
    }

    /// Finds the suspension of a user, who may since have been removed or moved to another tenant.
    pub async fn suspended_user(self, aor: Aor) -> Result<Option<Customer>, ClusterApiError> {
        let find = move |table: &LimitTable| {
            let mut all = table.suspensions().map(|(customer, _)| customer);
            all.find(|it| it.user.as_ref() == Some(&aor)).cloned()
        };
        self.0.read(move |state| state.limits(find)).await
    }

    /// Returns the suspensions, the fraud counters and the throttled logins.
    pub async fn fraud_status(self) -> Result<FraudStatusView, ClusterApiError> {
        let clock = self.0.clock.read();
        let status = move |table: &LimitTable| FraudStatusView {
            suspensions: (table.suspensions().take(MAX_LISTED))
                .map(|(customer, suspension)| view(customer, suspension, clock.offset))
                .collect(),
            counters: table.fraud_status(clock.now).take(MAX_LISTED).map(counter).collect(),
            throttled_logins: table.throttled_logins(MAX_LISTED),
        };
        self.0.read(move |state| state.limits(status)).await
    }
}

fn token_error(error: AuthTokenError) -> ClusterApiError {
    match error {
        AuthTokenError::Unavailable(_) => ClusterApiError::Undecided,
        AuthTokenError::State(_) | AuthTokenError::Undecryptable(_) => {
            ClusterApiError::Unreadable(Box::new(error))
        }
    }
}

/// Returns the trunks and domains of each tenant that the configuration names.
fn outlines(config: &SharedConfig) -> BTreeMap<Name, TenantView> {
    let names = config.defined_names().tenants.into_iter();
    let mut all: BTreeMap<_, _> = names.map(|name| (name, TenantView::default())).collect();
    for trunk in &config.trunks {
        let Capacity { cps, channels } = trunk.capacity;
        let view = TenantTrunkView { name: trunk.name.to_string(), cps, channels, calls: 0 };
        all.entry(trunk.tenant.clone()).or_default().trunks.push(view);
    }
    for domain in &config.domains {
        let tenant = domain.tenant.clone().unwrap_or_else(|| "default".into());
        all.entry(tenant).or_default().domains.push(domain.name.clone());
    }
    all
}

fn with_usage(
    mut it: TenantView,
    name: &Name,
    table: &LimitTable,
    offset: UtcOffset,
) -> TenantView {
    let customer = Customer::of_tenant(name);
    let suspension = table.suspension(&customer).map(|found| view(&customer, found, offset));
    for trunk in &mut it.trunks {
        trunk.calls = table.calls_of_trunk(&trunk.name);
    }
    let Capacity { cps, channels } = table.plan().of_tenant(name);
    TenantView {
        name: name.to_string(),
        state: if suspension.is_some() { "suspended" } else { "active" }.to_owned(),
        suspension,
        suspended_users: table.suspended_users(name) as u64,
        cps,
        channels,
        calls: table.calls_of_tenant(name),
        ..it
    }
}

fn add_users_and_numbers(
    detail: &mut TenantDetailView,
    state: &StateReader,
) -> Result<(), StateError> {
    let (name, numbers, mut after) = (detail.tenant.name.as_str(), state.numbers(), None);
    for entry in numbers.entries().filter(|entry| entry.tenant == name) {
        detail.number_count += entry.range.count();
        if detail.numbers.len() < TenantDetailView::LISTED {
            detail.numbers.push(entry.range.to_string());
        }
    }
    loop {
        let page = state.users(after.as_ref(), USERS_PER_READ)?;
        for user in page.users.iter().filter(|user| user.tenant.as_str() == name) {
            detail.user_count += 1;
            if detail.users.len() < TenantDetailView::LISTED {
                detail.users.push(user.aor.to_string());
            }
        }
        after = page.next;
        if after.is_none() {
            return Ok(());
        }
    }
}

/// Describes the limits in `[limits]` and the fraud rules that some call of a tenant could match.
fn other_limits(config: &SharedConfig, tenant: &Name) -> Vec<String> {
    let own = config.trunks.iter().filter(|it| it.tenant == *tenant).map(|it| it.name.as_str());
    let own: BTreeSet<&str> = own.chain([holdline_call::USERS]).collect();
    let includes = |tenants: &[Name]| tenants.is_empty() || tenants.contains(tenant);
    let applies = |it: &Match| {
        includes(&it.tenant)
            && (it.trunk.is_empty() || it.trunk.iter().any(|trunk| own.contains(trunk.as_str())))
    };
    let limits = &config.quotas.limits;
    let classes = limits.class.iter().filter(|it| applies(&it.matches));
    let classes = classes.map(|it| format!("class {}: {} assured", it.name, it.assured));
    let per_key = limits.per_key.iter().filter(|it| applies(&it.matches));
    let per_key = per_key.map(|it| format!("{}: {} per {}", it.name, it.rate, it.by.as_str()));
    let concurrent = limits.concurrent.iter().filter(|it| applies(&it.matches)).map(|it| {
        let by = it.by.map(|by| format!(" per {}", by.as_str())).unwrap_or_default();
        format!("{}: {} concurrent calls{by}", it.name, it.calls)
    });
    let rules = config.customers.fraud.iter().filter(|it| includes(&it.tenants));
    let rules = rules.map(|it| format!("fraud rule {}", it.name));
    classes.chain(per_key).chain(concurrent).chain(rules).collect()
}

fn view(customer: &Customer, suspension: &Suspension, offset: UtcOffset) -> SuspensionView {
    let (by, rule) = match &suspension.by {
        SuspendedBy::Token(token) => (Some(token.to_string()), None),
        SuspendedBy::Rule(rule) => (None, Some(rule.to_string())),
    };
    SuspensionView {
        tenant: customer.tenant.to_string(),
        user: customer.user.as_ref().map(Aor::to_string),
        since: time::format(offset.to_utc(suspension.since)),
        by,
        rule,
        reason: Some(suspension.reason.clone()),
        hang_up: suspension.hangs_up,
    }
}

fn counter(FraudStatus { key, usage, exceeded }: FraudStatus) -> FraudCounterView {
    FraudCounterView {
        rule: key.rule.to_string(),
        tenant: key.customer.tenant.to_string(),
        user: key.customer.user.as_ref().map(Aor::to_string),
        attempts: usage.attempts,
        calls: usage.calls,
        spend: usage.spend.to_string(),
        exceeded,
    }
}

/// The maximum length of each list in the fraud status. Apply is blocked while they are read.
const MAX_LISTED: usize = 1_000;

const USERS_PER_READ: usize = 1_000;
