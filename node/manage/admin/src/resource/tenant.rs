//! Tenants with their usage, and their auth tokens.
//!
//! A tenant exists only if it was created and has not been removed. `default` always exists.
//!
//! Invariant: to a tenant's token, every other tenant is unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::body::Body;
use axum::http::header;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use holdline_api as api;
use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{
    AccessRole, AuthTokenView, Endpoint, PageView, Placement, Problem, Raw, Reply, SuspensionView,
    TenantApi, TenantDetailView, TenantExportQuery, TenantImportQuery, TenantListQuery,
    TenantNamesBody, TenantRemovalQuery, TenantState, TenantTrunkView, TenantView,
    TenantsChangedView, YesQuery,
};
use holdline_config::{ConfigSection, TenantTable, TrunkConfig};
use holdline_control::{ClusterApiError, Configuration, Control, Peers, Tenants};
use holdline_limit::LimitTable;
use holdline_model::limit::{Capacity, Customer, Match};
use holdline_model::number::PhoneNumber;
use holdline_model::tenant::DEFAULT_TENANT;
use holdline_model::{Aor, BindingBytes, Name, UserCount, UserRecord, UtcOffset};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::auth_tokens::AuthTokens;
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::{StateError, StateReader};
use tokio::sync::watch;

use super::balance::Balances;
use super::config_resource::keys_in;
use super::tenant_file::TenantFiles;
use crate::Caller;
use crate::dispatch::Context;
use crate::file_import::FileImports;
use crate::listing::{Search, names_in};
use crate::params::{self, shortened};

const USERS_PER_READ: usize = 1_000;

pub(super) struct TenantStates {
    replica: Replica,
    tenants: Arc<Tenants>,
    configuration: Arc<Configuration>,
    auth_tokens: AuthTokens,
    balances: Balances,
    files: TenantFiles,
    peers: Peers,
    known: KnownTenants,
}

impl TenantApi<Context> for TenantStates {
    async fn list_tenants(
        &self,
        Context { caller, .. }: &Context,
        query: TenantListQuery,
    ) -> Result<PageView<TenantView>, Problem> {
        let limit = params::limit(query.limit)?;
        let active = self.tenants.active().await;
        let mut names = match &caller.tenant {
            Some(own) => Vec::from_iter(active.tenants.has(own).then(|| own.clone())),
            None => {
                let active = Arc::clone(&active);
                let filter = TenantFilter::new(caller, query);
                self.replica
                    .run(move |state| filter.first(&active.tenants, state, limit + 1))
                    .await?
            }
        };
        let has_more = names.len() > limit;
        names.truncate(limit);
        let next = names.last().filter(|_| has_more).map(Name::to_string);
        Ok(PageView { items: self.views(caller, active, names).await?, next })
    }

    async fn import_tenants(
        &self,
        context: &Context,
        query: TenantImportQuery,
        file: Body,
    ) -> Result<TenantsChangedView, Problem> {
        self.files.import(&context.caller, query, file).await
    }

    async fn export_tenants(
        &self,
        _: &Context,
        query: TenantExportQuery,
    ) -> Result<Reply<Raw>, Problem> {
        let file = self.files.export(query).await?;
        Ok(Reply::raw(([(header::CONTENT_TYPE, "application/toml")], file)))
    }

    async fn remove_tenants(
        &self,
        context: &Context,
        query: TenantRemovalQuery,
        body: TenantNamesBody,
    ) -> Result<TenantsChangedView, Problem> {
        self.files.remove(&context.caller, query, body.names).await
    }

    async fn get_tenant(
        &self,
        Context { caller, .. }: &Context,
        name: String,
    ) -> Result<Reply<TenantDetailView>, Problem> {
        let active = self.tenants.active().await;
        if !caller.can_see(&name) || !active.tenants.has(&name) {
            return Err(not_found(&name));
        }
        let name = Name::from(name);
        let mut views = self.views(caller, Arc::clone(&active), vec![name.clone()]).await?;
        let tenant = views.pop().ok_or_else(|| not_found(&name))?;
        let version = tenant.version;
        let mut detail =
            self.replica.read(move |state| detail(tenant, &active.tenants, state)).await?;
        // A tenant's own token does not see the result, and must not be able to cause the queries.
        if caller.tenant.is_none() {
            detail.quota = self.peers.quota_usage(&name).await;
        }
        if !may(caller, &api::list_users::ENDPOINT) {
            detail.users.clear();
        }
        if !may(caller, &api::list_numbers::ENDPOINT) {
            detail.numbers.clear();
        }
        if !may(caller, &api::get_config::ENDPOINT) {
            detail.other_limits.clear();
            detail.barrings.clear();
        }
        Ok(Reply::new(detail).etag(version))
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

impl TenantStates {
    pub(super) fn new(control: &Control, imports: FileImports) -> Self {
        Self {
            replica: control.replica.clone(),
            tenants: Arc::clone(&control.tenants),
            configuration: Arc::clone(&control.configuration),
            auth_tokens: control.services.auth_tokens.clone(),
            balances: Balances::new(control),
            files: TenantFiles::new(control, imports),
            peers: control.peers.clone(),
            known: KnownTenants::new(control),
        }
    }

    /// Returns these tenants with their usage.
    async fn views(
        &self,
        caller: &Caller,
        active: Arc<ActiveConfig>,
        names: Vec<Name>,
    ) -> Result<Vec<TenantView>, Problem> {
        let needs_document = names.iter().any(|name| active.tenants.row(name).is_none());
        let document = match needs_document {
            true => self.configuration.active().await?,
            false => api::ConfigView::default(),
        };
        let shows_keys = may_read_keys(caller);
        let offset = self.replica.clock.read().offset;
        let read = move |state: &StateReader| -> Result<_, StateError> {
            let mut keys = BTreeMap::from_iter(ConfigSection::Tenant.list(&document.text));
            let mut views = Vec::new();
            for name in names {
                let (version, config) = match active.tenants.row(&name) {
                    Some(row) => (row.version, keys_in(row, ConfigSection::Tenant, &name).ok()),
                    None => (document.version, keys.remove(name.as_str())),
                };
                let config = config.filter(|_| shows_keys).unwrap_or_default();
                let mut view = TenantView { version, config, ..outline(&active.tenants, name) };
                view.error.take_if(|_| !shows_keys);
                // One tenant at a time, because apply waits meanwhile.
                state.limits(|table| add_usage(&mut view, table, offset))?;
                views.push(view);
            }
            Ok(views)
        };
        let mut views = self.replica.read(read).await?;
        for view in &mut views {
            view.balance = self.balances.of_tenant(&view.name).await?;
        }
        Ok(views)
    }

    /// Returns the name if the caller may see the tenant and it exists.
    async fn defined(&self, caller: &Caller, tenant: Name) -> Result<Name, Problem> {
        match caller.can_see(&tenant) && self.known.exists(&tenant).await? {
            true => Ok(tenant),
            false => Err(not_found(&tenant)),
        }
    }
}

/// The filters of a list of tenants.
struct TenantFilter {
    query: TenantListQuery,
    search: Search,
    /// Whether the search covers descriptions and addresses.
    reads_keys: bool,
    /// Whether the search covers telephone numbers.
    reads_numbers: bool,
}

impl TenantFilter {
    fn new(caller: &Caller, query: TenantListQuery) -> Self {
        Self {
            search: Search::new(query.search.as_deref()),
            query,
            reads_keys: may_read_keys(caller),
            // Support may search for a complete number, as it may among calls.
            reads_numbers: caller.role == AccessRole::Support
                || may(caller, &api::list_numbers::ENDPOINT),
        }
    }

    /// Returns the first `count` matching tenants after the cursor.
    fn first(&self, table: &TenantTable, state: &StateReader, count: usize) -> Vec<Name> {
        let owner = self.number_owner(state);
        let names = table.names(self.query.cursor.as_deref());
        let names = names.filter(|name| self.admits(table, name));
        let names = names.filter(|name| owner.as_ref() == Some(*name) || self.finds(table, name));
        names.take(count).cloned().collect()
    }

    /// Returns the owner of the number that is searched for. It may be formatted, and lack its `+`.
    fn number_owner(&self, state: &StateReader) -> Option<Name> {
        let text = self.reads_numbers.then_some(self.search.as_str())?;
        let digits = text.replace(['+', ' ', '-', '(', ')', '/'], "");
        let number: PhoneNumber = format!("+{}", digits.trim_start_matches("00")).parse().ok()?;
        let numbers = state.numbers();
        numbers.get(number).map(|entry| Name::from(entry.tenant))
    }

    fn admits(&self, table: &TenantTable, name: &str) -> bool {
        let TenantListQuery { profile, stored_in, .. } = &self.query;
        stored_in.is_none_or(|wanted| wanted == placement(table, name))
            && profile.as_deref().is_none_or(|wanted| {
                profile_of(table, name).is_some_and(|profile| profile.as_str() == wanted)
            })
    }

    fn finds(&self, table: &TenantTable, name: &str) -> bool {
        let search = &self.search;
        let finds_trunk = |trunk: &TrunkConfig| match self.reads_keys {
            true => search.matches_trunk(trunk),
            false => search.matches(&trunk.name),
        };
        let is_described =
            || table.tenant(name).is_some_and(|tenant| search.matches(&tenant.description));
        search.matches(name)
            || (self.reads_keys && is_described())
            || customer_trunks(table, name).any(finds_trunk)
            || table.domains_of(name).any(|domain| search.matches(&domain.name))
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
        Self { replica: control.replica.clone(), config: control.services.config.clone() }
    }

    /// Apply accepts any tenant before the first configuration, but only `default` exists then.
    pub(super) async fn exists(&self, name: &Name) -> Result<bool, ReplicaError> {
        let name = name.clone();
        let is_configured = self.replica.state.config().is_some();
        let exists = move |table: &LimitTable| {
            name.as_str() == DEFAULT_TENANT || (is_configured && table.tenants().has(&name))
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
        let fix = self.config.borrow().tenants.defined_names().missing_tenant(&name);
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

fn placement(table: &TenantTable, tenant: &str) -> Placement {
    if table.row(tenant).is_some() { Placement::Row } else { Placement::Document }
}

/// A row names its profile even while it is unusable.
fn profile_of<'a>(table: &'a TenantTable, tenant: &str) -> Option<&'a Name> {
    match table.row(tenant) {
        Some(row) => row.profile.as_ref(),
        None => table.tenant(tenant)?.profile.as_ref(),
    }
}

/// Returns the trunks that are part of a tenant. A carrier is part of none.
fn customer_trunks<'a>(
    table: &'a TenantTable,
    tenant: &'a str,
) -> impl Iterator<Item = &'a TrunkConfig> {
    table.trunks_of(tenant).filter(|trunk| trunk.role.owner(&trunk.tenant).is_some())
}

/// Returns what the configuration defines for a tenant, with its profile merged.
fn outline(table: &TenantTable, name: Name) -> TenantView {
    let trunks = customer_trunks(table, &name).map(|trunk| {
        let Capacity { cps, channels } = trunk.capacity;
        TenantTrunkView { name: trunk.name.clone(), cps, channels, calls: 0 }
    });
    let trunks = trunks.collect();
    let domains = table.domains_of(&name).map(|domain| domain.name.clone()).collect();
    let tenant = table.tenant(&name);
    let Capacity { cps, channels } = tenant.map(|tenant| tenant.capacity).unwrap_or_default();
    let row = table.row(&name);
    TenantView {
        profile: profile_of(table, &name).cloned(),
        stored_in: placement(table, &name),
        has_overridden_row: row.is_none() && table.stored(&name).is_some(),
        error: row.and_then(|row| row.error.clone()),
        sell_deck: tenant.and_then(|tenant| tenant.rating.sell_deck.clone()),
        inbound_deck: tenant.and_then(|tenant| tenant.rating.inbound_deck.clone()),
        cps,
        channels,
        trunks,
        domains,
        name,
        ..TenantView::default()
    }
}

fn add_usage(view: &mut TenantView, table: &LimitTable, offset: UtcOffset) {
    let customer = Customer::of_tenant(&view.name);
    view.suspension =
        table.suspension(&customer).map(|found| SuspensionView::new(&customer, found, offset));
    view.state =
        if view.suspension.is_some() { TenantState::Suspended } else { TenantState::Active };
    view.suspended_users = table.suspended_users(&view.name) as u64;
    view.calls = table.calls_of_tenant(&view.name);
    for trunk in &mut view.trunks {
        trunk.calls = table.calls_of_trunk(&trunk.name);
    }
}

fn detail(
    tenant: TenantView,
    table: &TenantTable,
    state: &StateReader,
) -> Result<TenantDetailView, StateError> {
    let name = tenant.name.clone();
    let names = |section| table.row(&name).map(|row| names_in(row, section)).unwrap_or_default();
    let users = state.keyed::<UserCount>(name.as_bytes())?.unwrap_or_default();
    let mut detail = TenantDetailView {
        tenant,
        user_count: users.0,
        applications: names(ConfigSection::Application),
        webhooks: names(ConfigSection::Webhook),
        barrings: names(ConfigSection::Barring),
        other_limits: other_limits(table, &name),
        binding_bytes: state.keyed::<BindingBytes>(name.as_bytes())?.unwrap_or_default().0,
        max_binding_bytes: BindingBytes::quota(users),
        ..TenantDetailView::default()
    };
    let numbers = state.numbers();
    for entry in numbers.of_tenant(&name) {
        detail.number_count += entry.range.count();
        if detail.numbers.len() < TenantDetailView::LISTED {
            detail.numbers.push(entry.range.to_string());
        }
    }
    let users = users_of(state, &name, None, TenantDetailView::LISTED)?;
    detail.users = users.into_iter().map(|user| user.aor).collect();
    Ok(detail)
}

/// Returns the first `limit` users of a tenant after `after`. Users are stored by their address, so
/// it scans those of all tenants until it has found as many as the tenant has.
pub(super) fn users_of(
    state: &StateReader,
    tenant: &Name,
    mut after: Option<Aor>,
    limit: usize,
) -> Result<Vec<UserRecord>, StateError> {
    let UserCount(count) = state.keyed(tenant.as_bytes())?.unwrap_or_default();
    let wanted = usize::try_from(count).map_or(limit, |count| count.min(limit));
    let mut users = Vec::new();
    while users.len() < wanted {
        let page = state.users(after.as_ref(), USERS_PER_READ)?;
        users.extend(page.users.into_iter().filter(|user| user.tenant == *tenant));
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    users.truncate(limit);
    Ok(users)
}

/// Describes the limits in `[limits]` and the fraud rules that some call of a tenant could match.
fn other_limits(table: &TenantTable, tenant: &Name) -> Vec<String> {
    let config = table.document();
    let own = table.trunks_of(tenant).map(|trunk| trunk.name.as_str());
    let own: BTreeSet<&str> = own.chain([holdline_model::USERS]).collect();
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
        format!("{}: {}{by}", limit.name, holdline_model::counted(limit.calls, "concurrent call"))
    });
    let rules = config.customers.fraud.iter().filter(|rule| includes(&rule.tenants));
    let rules = rules.map(|rule| format!("fraud rule {}", rule.name));
    classes.chain(per_key).chain(concurrent).chain(rules).collect()
}
