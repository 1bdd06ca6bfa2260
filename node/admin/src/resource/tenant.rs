//! Tenants with their usage, and their auth tokens.
//!
//! A tenant exists only if it was created and has not been removed. `default` always exists.
//!
//! Invariant: to a tenant's token, every other tenant is unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use holdline_api as api;
use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{
    AuthTokenView, Endpoint, PageView, Problem, Reply, SuspensionView, TenantApi, TenantDetailView,
    TenantState, TenantTrunkView, TenantView, YesQuery,
};
use holdline_config::{ConfigSection, SharedConfig};
use holdline_control::{ClusterApiError, Configuration, Control, Peers};
use holdline_limit::LimitTable;
use holdline_model::limit::{Capacity, Customer, Match};
use holdline_model::{BindingBytes, Name, UserCount, UtcOffset};
use holdline_replica::{Replica, ReplicaError};
use holdline_storage::{StateError, StateReader};
use holdline_switch::active_config::ActiveConfig;
use holdline_switch::auth_tokens::AuthTokens;
use tokio::sync::watch;

use super::balance::Balances;
use super::user::DEFAULT_TENANT;
use crate::Caller;
use crate::dispatch::Context;
use crate::params::shortened;

const USERS_PER_READ: usize = 1_000;

pub(super) struct Tenants {
    replica: Replica,
    config: watch::Receiver<Arc<ActiveConfig>>,
    configuration: Arc<Configuration>,
    auth_tokens: AuthTokens,
    balances: Balances,
    peers: Peers,
    known: KnownTenants,
}

impl TenantApi<Context> for Tenants {
    async fn list_tenants(
        &self,
        Context { caller, .. }: &Context,
    ) -> Result<Reply<PageView<TenantView>>, Problem> {
        let newest = self.configuration.active().await?;
        let mut items = self.all().await?;
        items.retain(|tenant| caller.can_see(&tenant.name));
        for tenant in &mut items {
            tenant.balance = self.balances.of_tenant(&tenant.name).await?;
        }
        if may_read_keys(caller) {
            let mut keys = BTreeMap::from_iter(ConfigSection::Tenant.list(&newest.text));
            for tenant in &mut items {
                tenant.config = keys.remove(tenant.name.as_str()).unwrap_or_default();
            }
        }
        Ok(Reply::new(PageView { items, next: None }).etag(newest.version))
    }

    async fn get_tenant(
        &self,
        Context { caller, .. }: &Context,
        name: String,
    ) -> Result<Reply<TenantDetailView>, Problem> {
        if !caller.can_see(&name) {
            return Err(not_found(&name));
        }
        let newest = self.configuration.active().await?;
        let tenant = Name::from(name);
        let mut detail = self.detail(tenant.clone()).await?.ok_or_else(|| not_found(&tenant))?;
        detail.tenant.balance = self.balances.of_tenant(&tenant).await?;
        // A tenant's own token does not see the result, and must not be able to cause the queries.
        if caller.tenant.is_none() {
            detail.quota = self.peers.quota_usage(&tenant).await;
        }
        if may_read_keys(caller) {
            let keys = ConfigSection::Tenant.find(&newest.text, &tenant);
            detail.tenant.config = keys.unwrap_or_default();
        }
        if !may(caller, &api::list_users::ENDPOINT) {
            detail.users.clear();
        }
        if !may(caller, &api::list_numbers::ENDPOINT) {
            detail.numbers.clear();
        }
        if !may(caller, &api::get_config::ENDPOINT) {
            detail.other_limits.clear();
        }
        Ok(Reply::new(detail).etag(newest.version))
    }

    async fn get_auth_token(
        &self,
        Context { caller, .. }: &Context,
        name: String,
    ) -> Result<Reply<AuthTokenView>, Problem> {
        let tenant = self.defined(caller, name.into()).await?;
        let auth_token =
            self.auth_tokens.signing_token(&tenant).await.map_err(ReplicaError::from)?;
        Ok(credentials(&tenant, auth_token))
    }

    async fn rotate_auth_token(
        &self,
        Context { caller, .. }: &Context,
        name: String,
        query: YesQuery,
    ) -> Result<Reply<AuthTokenView>, Problem> {
        let tenant = self.defined(caller, name.into()).await?;
        if !query.yes {
            let effect = format!(
                "permanently invalidates the current auth token and webhook secret of tenant \"{tenant}\""
            );
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        let auth_token = self.auth_tokens.rotate(&tenant).await.map_err(ReplicaError::from)?;
        caller.audit([format!("new auth token issued for tenant {tenant}")]);
        Ok(credentials(&tenant, auth_token))
    }
}

impl Tenants {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            config: control.switch.config.clone(),
            configuration: Arc::clone(&control.configuration),
            auth_tokens: control.switch.auth_tokens.clone(),
            balances: Balances::new(control),
            peers: control.peers.clone(),
            known: KnownTenants::new(control),
        }
    }

    /// Returns all tenants, ordered by name.
    async fn all(&self) -> Result<Vec<TenantView>, ReplicaError> {
        let config = Arc::clone(&self.config.borrow());
        let offset = self.replica.clock.read().offset;
        let list = move |state: &StateReader| {
            let all = outlines(&config.shared);
            state.limits(|table| {
                let all = all.into_iter();
                all.map(|(name, outline)| with_usage(outline, &name, table, offset)).collect()
            })
        };
        self.replica.read(list).await
    }

    /// Returns `None` if the tenant does not exist.
    async fn detail(&self, name: Name) -> Result<Option<TenantDetailView>, ReplicaError> {
        let config = Arc::clone(&self.config.borrow());
        let offset = self.replica.clock.read().offset;
        let show = move |state: &StateReader| -> Result<_, StateError> {
            let Some(outline) = outlines(&config.shared).remove(&name) else { return Ok(None) };
            let mut detail = TenantDetailView {
                tenant: state.limits(|table| with_usage(outline, &name, table, offset))?,
                other_limits: other_limits(&config.shared, &name),
                ..TenantDetailView::default()
            };
            add_users_and_numbers(&mut detail, state)?;
            detail.binding_bytes =
                state.keyed::<BindingBytes>(name.as_bytes())?.unwrap_or_default().0;
            detail.max_binding_bytes = BindingBytes::quota(UserCount(detail.user_count));
            Ok(Some(detail))
        };
        self.replica.read(show).await
    }

    /// Returns the name if the caller may see the tenant and it exists.
    async fn defined(&self, caller: &Caller, tenant: Name) -> Result<Name, Problem> {
        match caller.can_see(&tenant) && self.known.exists(&tenant).await? {
            true => Ok(tenant),
            false => Err(not_found(&tenant)),
        }
    }
}

/// Checks the tenants that the requests for other resources name.
#[derive(Clone)]
pub(super) struct KnownTenants {
    replica: Replica,
    config: watch::Receiver<Arc<ActiveConfig>>,
}

impl KnownTenants {
    pub(super) fn new(control: &Control) -> Self {
        Self { replica: control.replica.clone(), config: control.switch.config.clone() }
    }

    /// Apply accepts any tenant before the first configuration, but only `default` exists then.
    pub(super) async fn exists(&self, name: &Name) -> Result<bool, ReplicaError> {
        let name = name.clone();
        let exists = move |table: &LimitTable| {
            name.as_str() == DEFAULT_TENANT || table.tenants().0.contains(&name)
        };
        self.replica.read(move |state| state.limits(exists)).await
    }

    /// Rejects a request that names a tenant that does not exist.
    pub(super) async fn check(&self, caller: &Caller, name: &Name) -> Result<(), Problem> {
        if self.exists(name).await? {
            return Ok(());
        }
        // A tenant's token must not learn the names of others.
        if caller.tenant.is_some() {
            return Err(not_found(name));
        }
        let name = shortened(name);
        let fix = self.config.borrow().shared.defined_names().missing_tenant(&name);
        Err(BadRequest::problem(format!("tenant \"{name}\" does not exist"), fix))
    }
}

pub(super) fn not_found(name: &str) -> Problem {
    let detail = format!("there is no tenant \"{}\"", shortened(name));
    NotFound::problem(detail, "holdline tenant list shows the tenants")
}

fn credentials(tenant: &Name, auth_token: String) -> Reply<AuthTokenView> {
    let view = AuthTokenView {
        account_sid: holdline_twiml::twilio::account_sid(tenant),
        webhook_secret: format!("whsec_{}", BASE64.encode(&auth_token)),
        auth_token,
    };
    Reply::new(view).uncached()
}

/// The view removes the keys that a tenant's own token may not see.
fn may_read_keys(caller: &Caller) -> bool {
    caller.tenant.is_some() || may(caller, &api::get_config::ENDPOINT)
}

fn may(caller: &Caller, endpoint: &Endpoint) -> bool {
    endpoint.right.allows(caller.role, caller.tenant.as_deref())
}

/// Returns the trunks and domains of each tenant that the configuration names.
fn outlines(config: &SharedConfig) -> BTreeMap<Name, TenantView> {
    let names = config.defined_names().tenants.into_iter();
    let mut all: BTreeMap<_, _> = names.map(|name| (name, TenantView::default())).collect();
    for trunk in config.trunks.iter().filter(|trunk| trunk.role.owner(&trunk.tenant).is_some()) {
        let Capacity { cps, channels } = trunk.capacity;
        let view = TenantTrunkView { name: trunk.name.clone(), cps, channels, calls: 0 };
        all.entry(trunk.tenant.clone()).or_default().trunks.push(view);
    }
    for domain in &config.domains {
        let tenant = domain.tenant.clone().unwrap_or_else(|| DEFAULT_TENANT.into());
        all.entry(tenant).or_default().domains.push(domain.name.clone());
    }
    all
}

fn with_usage(
    mut outline: TenantView,
    name: &Name,
    table: &LimitTable,
    offset: UtcOffset,
) -> TenantView {
    let customer = Customer::of_tenant(name);
    let suspension =
        table.suspension(&customer).map(|found| SuspensionView::new(&customer, found, offset));
    for trunk in &mut outline.trunks {
        trunk.calls = table.calls_of_trunk(&trunk.name);
    }
    let Capacity { cps, channels } = table.plan().of_tenant(name);
    TenantView {
        name: name.clone(),
        state: if suspension.is_some() { TenantState::Suspended } else { TenantState::Active },
        suspension,
        suspended_users: table.suspended_users(name) as u64,
        cps,
        channels,
        calls: table.calls_of_tenant(name),
        ..outline
    }
}

fn add_users_and_numbers(
    detail: &mut TenantDetailView,
    state: &StateReader,
) -> Result<(), StateError> {
    let name = detail.tenant.name.as_str();
    let numbers = state.numbers();
    let mut after = None;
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
                detail.users.push(user.aor.clone());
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
    let own = config.trunks.iter().filter(|trunk| trunk.tenant == *tenant);
    let own = own.map(|trunk| trunk.name.as_str());
    let own: BTreeSet<&str> = own.chain([holdline_call::USERS]).collect();
    let includes = |tenants: &[Name]| tenants.is_empty() || tenants.contains(tenant);
    let applies = |matches: &Match| {
        let has_own_trunk = matches.trunk.iter().any(|trunk| own.contains(trunk.as_str()));
        includes(&matches.tenant) && (matches.trunk.is_empty() || has_own_trunk)
    };
    let limits = &config.quotas.limits;
    let classes = limits.class.iter().filter(|class| applies(&class.matches));
    let classes = classes.map(|class| format!("class {}: {} assured", class.name, class.assured));
    let per_key = limits.per_key.iter().filter(|limit| applies(&limit.matches));
    let per_key =
        per_key.map(|limit| format!("{}: {} per {}", limit.name, limit.rate, limit.by.as_str()));
    let concurrent = limits.concurrent.iter().filter(|limit| applies(&limit.matches));
    let concurrent = concurrent.map(|limit| {
        let by = limit.by.map(|by| format!(" per {}", by.as_str())).unwrap_or_default();
        format!("{}: {} concurrent calls{by}", limit.name, limit.calls)
    });
    let rules = config.customers.fraud.iter().filter(|rule| includes(&rule.tenants));
    let rules = rules.map(|rule| format!("fraud rule {}", rule.name));
    classes.chain(per_key).chain(concurrent).chain(rules).collect()
}
