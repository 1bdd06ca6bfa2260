//! Single resources, such as trunks and routes. A change edits a tenant's row, or else edits the
//! active document and creates a new version. The keys are validated by `holdline_config`, not here.
//!
//! Invariant: a tenant's token reaches only the applications and webhooks in its own row.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_api as api;
use holdline_api::kind::{BadRequest, Forbidden, InvalidConfig, NotFound};
use holdline_api::{
    ConfigChangedView, ConfigQuery, PageView, Problem, Reply, ResourceApi, ResourceEdit,
    ResourceKind, ResourceQuery, ResourceView, SELF_SERVICE_KEYS, invalid_keys,
};
use holdline_config::{
    ConfigEdit, ConfigSection, EditError, NewConfig, PlanError, ResourceChange, TenantRow,
    TenantTable, UNCHANGED, URL_KEYS, hide_secrets,
};
use holdline_control::{AuditTrail, ClusterApiError, Configuration, Control, Tenants};
use holdline_model::Name;
use holdline_model::access::AuditEvent;
use holdline_model::tenant::DEFAULT_TENANT;
use holdline_model::tenant::{qualified, unqualified};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use serde_json::{Map, Value};

use super::call_control::validate::{ADDRESS_POLICY, is_allowed_url};
use crate::Caller;
use crate::config_change::ChangeRequest;
use crate::dispatch::{Context, Route};
use crate::listing::Listing;
use crate::params::shortened;

const KINDS: &[(ResourceKind, ConfigSection)] = &[
    (api::APPLICATIONS, ConfigSection::Application),
    (api::BARRINGS, ConfigSection::Barring),
    (api::CONCURRENT_LIMITS, ConfigSection::ConcurrentLimit),
    (api::DOMAINS, ConfigSection::Domain),
    (api::FRAUD_RULES, ConfigSection::FraudRule),
    (api::GROUPS, ConfigSection::TrunkGroup),
    (api::PROFILES, ConfigSection::Profile),
    (api::ROUTES, ConfigSection::Route),
    (api::SINKS, ConfigSection::Sink),
    (api::TENANTS, ConfigSection::Tenant),
    (api::TRUNKS, ConfigSection::Trunk),
    (api::WEBHOOKS, ConfigSection::Webhook),
];

/// Returns the routes of all kinds.
pub(super) fn routes(control: &Control) -> Vec<Route> {
    let mut routes = Vec::new();
    for &(kind, section) in KINDS {
        routes.extend(kind.routes(Resources::new(control, section)));
    }
    routes
}

/// The resources of one kind.
pub(crate) struct Resources {
    replica: Replica,
    configuration: Arc<Configuration>,
    tenants: Arc<Tenants>,
    trail: Arc<AuditTrail>,
    section: ConfigSection,
}

impl ResourceApi<Context> for Resources {
    async fn list(
        &self,
        Context { caller, .. }: &Context,
        query: ResourceQuery,
    ) -> Result<Reply<PageView<ResourceView>>, Problem> {
        let listing = Listing::new(caller, query)?;
        let is_own = caller.tenant.is_some();
        let document = if is_own { None } else { Some(self.configuration.active().await?) };
        let version = document.as_ref().map(|document| document.version);
        let text = document.map(|document| document.text).unwrap_or_default();
        let active = self.tenants.active().await;
        let section = self.section;
        let page = self.replica.run(move |_| {
            let table = &active.tenants;
            let is_wanted = |name: &str, keys: &toml::Table| {
                let tenant = listing.tenant.as_deref();
                listing.search.matches(name)
                    && tenant.is_none_or(|tenant| belongs_to(section, keys, tenant))
            };
            let document = section.list(&text).into_iter();
            let document = document.filter(|(name, keys)| is_wanted(name, keys));
            let document = document.map(|(name, keys)| in_document(table, section, name, keys));
            let rows =
                listing.rows(table, section).filter(|(name, _)| listing.search.matches(name));
            let rows = rows.filter_map(|(name, row)| {
                let view = in_row(row, section, unqualified(&name).0, is_own).ok()?;
                Some((name, view))
            });
            listing.page(document, rows)
        });
        let reply = Reply::new(page.await?);
        Ok(match version {
            Some(version) => reply.etag(version),
            None => reply,
        })
    }

    async fn show(
        &self,
        Context { caller, .. }: &Context,
        name: String,
    ) -> Result<Reply<ResourceView>, Problem> {
        let active = self.tenants.active().await;
        let table = &active.tenants;
        let (name, scope) = self.scope(caller, &name)?;
        let row = match scope {
            Some(tenant) => table.row(&tenant).ok_or_else(|| self.not_in_row(name, &tenant))?,
            None => {
                let document = self.configuration.active().await?;
                match self.section.find(&document.text, name) {
                    Ok(keys) => {
                        let view = in_document(table, self.section, name.to_owned(), keys);
                        return Ok(Reply::new(view).etag(document.version));
                    }
                    Err(unknown) => {
                        self.only_owner(table, name)?.ok_or_else(|| problem(unknown))?
                    }
                }
            }
        };
        let view = in_row(row, self.section, name, caller.tenant.is_some());
        Ok(Reply::new(view.map_err(|_| self.not_in_row(name, &row.name))?).etag(row.version))
    }

    async fn change(
        &self,
        context: &Context,
        name: String,
        query: ConfigQuery,
        edit: ResourceEdit,
    ) -> Result<Reply<ConfigChangedView>, Problem> {
        let caller = &context.caller;
        let change = match edit {
            ResourceEdit::Put(body) => ResourceChange::Put(keys(body)?),
            ResourceEdit::Set(body) => ResourceChange::Set(keys(body)?),
            ResourceEdit::Remove => ResourceChange::Remove,
        };
        let (name, scope) = self.scope(caller, &name)?;
        let edit = ConfigEdit { section: self.section, name: name.to_owned(), change };
        let active = self.tenants.active().await;
        if let Some(tenant) = scope.as_ref().filter(|tenant| active.tenants.row(tenant).is_none()) {
            return Err(no_row(caller, tenant));
        }
        if let Some(tenant) = &caller.tenant {
            check_self_service(tenant, &edit.change)?;
            check_takeover(&active.tenants, tenant, &edit)?;
        }
        let row = match scope {
            Some(tenant) => Some(tenant),
            None => active.tenants.placement(&edit, None).map_err(problem)?,
        };
        let is_dry_run = query.dry_run;
        let request = ChangeRequest::new(&self.configuration, context, query);
        let Some(tenant) = row else { return request.make(NewConfig::Edited(edit)).await };
        let notice = notice(&edit).filter(|_| !is_dry_run && caller.tenant.is_none());
        check_urls(&active, &edit.change)?;
        let view = request.apply_to_row(&self.tenants, tenant.clone(), edit).await?;
        if let Some(notice) = notice.filter(|_| !view.changes.is_empty()) {
            self.audit_for(&tenant, context, notice).await;
        }
        let version = view.version;
        Ok(Reply::new(view).etag(version))
    }
}

impl Resources {
    pub(crate) fn new(control: &Control, section: ConfigSection) -> Self {
        Self {
            replica: control.replica.clone(),
            configuration: Arc::clone(&control.configuration),
            tenants: Arc::clone(&control.tenants),
            trail: Arc::clone(&control.audit),
            section,
        }
    }

    /// Splits a name from the tenant to whose row it is confined: that of the token, or the one
    /// after the `@`.
    fn scope<'a>(
        &self,
        caller: &Caller,
        name: &'a str,
    ) -> Result<(&'a str, Option<Name>), Problem> {
        let (name, tenant) =
            if self.section.is_scoped() { unqualified(name) } else { (name, None) };
        Ok((name, caller.resolve_tenant(tenant.map(Name::from))?))
    }

    /// Returns the row that has a resource of this name, unless several have one.
    fn only_owner<'a>(
        &self,
        table: &'a TenantTable,
        name: &str,
    ) -> Result<Option<&'a Arc<TenantRow>>, Problem> {
        match table.owners(self.section, name).as_slice() {
            [] => Ok(None),
            [tenant] => Ok(table.row(tenant)),
            owners @ [first, ..] => Err(BadRequest::problem(
                format!("{} tenants use the name \"{name}\"", owners.len()),
                format!("add the tenant, as in {}", qualified(name, first)),
            )),
        }
    }

    fn not_in_row(&self, name: &str, tenant: &str) -> Problem {
        let kind = self.section.header();
        let name = shortened(name);
        let detail = format!("tenant \"{}\" has no {kind} \"{name}\"", shortened(tenant));
        NotFound::problem(detail, format!("holdline {kind} list shows the names"))
    }

    /// Adds an operator's change to the audit trail that the tenant reads. It names neither the
    /// operator nor any value, because those may be hidden from the tenant.
    async fn audit_for(&self, tenant: &Name, context: &Context, notice: String) {
        let at = self.replica.clock.utc();
        let event = AuditEvent {
            at,
            request: getrandom::u64().unwrap_or(at.0),
            tenant: tenant.to_string(),
            action: format!("{} {}", context.head.method, context.head.uri.path()),
            status: Some(200),
            count: 1,
            details: vec![crate::auth::audit_line(&notice)],
            ..AuditEvent::default()
        };
        // The operator's own entry has the whole change, so this does not fail the request.
        let _counted = self.trail.record(event).await;
    }
}

/// Describes an operator's change to its tenant. A tenant that is removed has no reader, and no
/// tenant sees the names of barrings.
fn notice(edit: &ConfigEdit) -> Option<String> {
    let resource = format!("{} \"{}\"", edit.section.header(), edit.name);
    match &edit.change {
        _ if edit.section == ConfigSection::Barring => None,
        ResourceChange::Remove if edit.section == ConfigSection::Tenant => None,
        ResourceChange::Remove => Some(format!("an operator removed {resource}")),
        ResourceChange::Add(keys) | ResourceChange::Put(keys) | ResourceChange::Set(keys) => {
            let keys: Vec<_> = keys.keys().map(String::as_str).collect();
            Some(format!("an operator set {resource} ({})", keys.join(", ")))
        }
    }
}

fn no_row(caller: &Caller, tenant: &str) -> Problem {
    let tenant = shortened(tenant);
    match caller.tenant {
        Some(_) => Forbidden::problem(
            format!(
                "tenant \"{tenant}\" is managed in the cluster configuration, which its own tokens cannot change"
            ),
            "have the operator make this change",
        ),
        None => NotFound::problem(
            format!(
                "tenant \"{tenant}\" does not exist, or is managed in the cluster configuration"
            ),
            "give the name without @, and set the key tenant",
        ),
    }
}

/// Rejects the keys that a tenant's own admin may not set.
fn check_self_service(tenant: &Name, change: &ResourceChange) -> Result<(), Problem> {
    for (key, value) in change.assignments().into_iter().flatten() {
        let text = value.as_ref().and_then(toml::Value::as_str);
        let is_other_tenant = key == "tenant" && text != Some(tenant.as_str());
        if is_other_tenant || !SELF_SERVICE_KEYS.contains(&key.as_str()) {
            let detail = format!("a tenant's token cannot set the key \"{}\"", shortened(key));
            return Err(Forbidden::problem(detail, "omit it"));
        }
    }
    Ok(())
}

/// Rejects a URL that the applications and webhooks of a row cannot reach.
fn check_urls(active: &ActiveConfig, change: &ResourceChange) -> Result<(), Problem> {
    let is_forbidden = |key: &&str| {
        let url = change.assignments().and_then(|keys| keys.get(*key)?.as_ref()?.as_str());
        let is_kept = |url: &str| url.splitn(4, '/').nth(3) == Some(UNCHANGED);
        url.is_some_and(|url| !is_kept(url) && !is_allowed_url(active, url))
    };
    URL_KEYS.into_iter().find(is_forbidden).map_or(Ok(()), |key| {
        let detail = format!("invalid {key}: {ADDRESS_POLICY}");
        Err(InvalidConfig::problem(detail, "nothing was changed; use such a URL"))
    })
}

/// Rejects a change by which a tenant's own admin would receive what is meant for the operator: the
/// calls of an application in the document, or a webhook's token that it cannot read.
fn check_takeover(table: &TenantTable, tenant: &Name, edit: &ConfigEdit) -> Result<(), Problem> {
    let Some((keys, row)) = edit.change.assignments().zip(table.row(tenant)) else { return Ok(()) };
    let name = edit.name.as_str();
    let Ok(old) = keys_in(row, edit.section, name) else {
        let listed = table.document().applications.get(name);
        if edit.section == ConfigSection::Application
            && listed.is_some_and(|route| route.tenant == *tenant)
        {
            let detail = format!("the operator manages the application \"{name}\"");
            return Err(Forbidden::problem(detail, "choose another name"));
        }
        return Ok(());
    };
    let keeps_token = match keys.get("token") {
        Some(new) => {
            new.as_ref().and_then(toml::Value::as_str).is_some_and(|new| new.contains(UNCHANGED))
        }
        None => matches!(edit.change, ResourceChange::Set(_)),
    };
    let moves = keys.get("url").is_some_and(|new| new.as_ref() != old.get("url"));
    if moves && keeps_token && old.contains_key("token") {
        let detail = "the stored token would be sent to another URL";
        return Err(Forbidden::problem(detail, "set token together with url, or set it to null"));
    }
    Ok(())
}

/// Returns whether a resource of the document is a tenant's, or is restricted to it.
fn belongs_to(section: ConfigSection, keys: &toml::Table, tenant: &str) -> bool {
    match keys.get("tenant").or_else(|| keys.get("tenants")) {
        Some(toml::Value::Array(names)) => names.iter().any(|name| name.as_str() == Some(tenant)),
        Some(name) => name.as_str() == Some(tenant),
        None => {
            tenant == DEFAULT_TENANT
                && matches!(section, ConfigSection::Application | ConfigSection::Domain)
        }
    }
}

fn in_document(
    table: &TenantTable,
    section: ConfigSection,
    name: String,
    config: toml::Table,
) -> ResourceView {
    let tenant_count = (section == ConfigSection::Profile).then(|| {
        let tenants = table.document().tenants.iter();
        let in_document = tenants.filter(|tenant| tenant.profile.as_deref() == Some(name.as_str()));
        (in_document.count() + table.tenants_of_profile(&name)) as u64
    });
    ResourceView { name, row: None, tenant_count, config }
}

/// `is_own` is set for the token of the row's tenant, which needs no qualified names.
fn in_row(
    row: &TenantRow,
    section: ConfigSection,
    name: &str,
    is_own: bool,
) -> Result<ResourceView, EditError> {
    let config = keys_in(row, section, name)?;
    let name = match section.is_scoped() && !is_own {
        true => qualified(name, &row.name).to_string(),
        false => name.to_owned(),
    };
    Ok(ResourceView { name, row: Some(row.name.clone()), tenant_count: None, config })
}

/// Returns the keys of a resource in a row, with secrets hidden.
pub(crate) fn keys_in(
    row: &TenantRow,
    section: ConfigSection,
    name: &str,
) -> Result<toml::Table, EditError> {
    let text = hide_secrets(&row.text);
    section.find(&text, name).or_else(|unknown| {
        // A domain is indexed in lower case, however its row spells it.
        let mut all = section.list(&text).into_iter().filter(|_| section == ConfigSection::Domain);
        all.find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, keys)| keys).ok_or(unknown)
    })
}

fn problem(error: EditError) -> Problem {
    ClusterApiError::from(PlanError::from(error)).into()
}

/// Flattens nested objects to dotted keys, so that they are merged.
fn keys(body: Map<String, Value>) -> Result<BTreeMap<String, Option<toml::Value>>, Problem> {
    let mut left = Vec::from_iter(body);
    let mut keys = BTreeMap::new();
    while let Some((key, value)) = left.pop() {
        if let Value::Object(nested) = value {
            left.extend(nested.into_iter().map(|(inner, value)| (format!("{key}.{inner}"), value)));
        } else {
            let value = serde_json::from_value(value).map_err(|error| {
                BadRequest::problem(invalid_keys(&error), ResourceEdit::NEXT_STEP)
            })?;
            keys.insert(key, value);
        }
    }
    Ok(keys)
}
