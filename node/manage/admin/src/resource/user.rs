//! The SIP users that may register and place calls in the local domains, and their registrations.
//!
//! Invariant: a tenant's token neither sees nor changes another tenant's user.

use std::sync::Arc;

use hex::FromHex;
use holdline_api::kind::{BadRequest, ChangeRejected, Forbidden, InUse};
use holdline_api::{
    BindingQuery, LOG_INDEX, MIN_PASSWORD, PageView, Problem, RegistrationView, Reply, UserApi,
    UserBody, UserQuery, UserView, YesQuery,
};
use holdline_control::{ClusterApiError, Control};
use holdline_model::tenant::DEFAULT_TENANT;
use holdline_model::{
    Aor, Command, Ha1, LocationRecord, Millis, Name, PutUser, Rejection, RemoveBindings,
    RemoveUser, UserCount, UserRecord, counted,
};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{Page, Replica, ReplicaError};
use holdline_sip::digest::{ha1, qualified_logins};
use tokio::sync::watch;

use super::tenant::{KnownTenants, users_of};
use crate::dispatch::Context;
use crate::{Caller, params};

#[derive(Clone)]
pub(super) struct Users {
    replica: Replica,
    config: watch::Receiver<Arc<ActiveConfig>>,
    tenants: KnownTenants,
}

impl UserApi<Context> for Users {
    async fn list_users(
        &self,
        Context { caller, .. }: &Context,
        query: UserQuery,
    ) -> Result<PageView<UserView>, Problem> {
        let page = self.visible_page(caller, &query).await?;
        let items = page.items.iter().map(UserView::from).collect();
        Ok(PageView { items, next: page.next.map(|aor| aor.to_string()) })
    }

    async fn show_user(&self, context: &Context, aor: Aor) -> Result<UserView, Problem> {
        Ok(UserView::from(&self.find(&context.caller, aor).await?))
    }

    async fn put_user(
        &self,
        Context { caller, .. }: &Context,
        aor: Aor,
        mut body: UserBody,
    ) -> Result<Reply<UserView>, Problem> {
        let owner = self.tenant_of_domain(caller, aor.domain())?;
        let before = self.user(aor.clone()).await?.filter(|user| caller.can_see(&user.tenant));
        if before.is_none() {
            self.check_new(caller, &aor).await?;
        }
        // A password change must not move the user out of its tenant's prices and limits.
        let usual_tenant = before.as_ref().map(|user| &user.tenant).or(owner.as_ref());
        body.tenant = body.tenant.or_else(|| usual_tenant.map(Name::to_string));
        body.max_bindings = body.max_bindings.or_else(|| before.as_ref()?.max_bindings);
        // A tenant may replace only its own users.
        let replace = body.replace && (before.is_some() || caller.tenant.is_none());
        let record = record(body, aor, caller, self.replica.clock.utc())?;
        self.tenants.check(caller, &record.tenant).await?;
        if before.as_ref().is_some_and(|user| replace && user.tenant != record.tenant) {
            self.check_unused(&record.aor).await?;
        }
        let command = Command::PutUser(Box::new(PutUser { record: record.clone(), replace }));
        let index = self.replica.committed(&command).await?;
        tracing::info!(event = "user.saved", index, replace, "user written by an administrator");
        let written = self.user(record.aor.clone()).await?.unwrap_or(record);
        let view = UserView::from(&written);
        caller.changed("user", &before.as_ref().map(UserView::from), &view);
        if before.is_some_and(|user| user.ha1 != written.ha1) {
            caller.audit(["password changed".to_owned()]);
        }
        Ok(Reply::new(view).header(LOG_INDEX, index))
    }

    async fn remove_user(
        &self,
        Context { caller, .. }: &Context,
        aor: Aor,
        query: YesQuery,
    ) -> Result<Reply<()>, Problem> {
        let user = self.find(caller, aor.clone()).await?;
        self.check_unused(&aor).await?;
        if !query.yes {
            let count = self.registration(aor.clone()).await?.bindings.len();
            let effect = format!(
                "removes user \"{aor}\" and its {count}",
                count = counted(count, "registration")
            );
            return Err(ClusterApiError::unconfirmed(effect).into());
        }
        let command = Command::RemoveUser(RemoveUser { aor, at: self.replica.clock.now() });
        let index = self.replica.committed(&command).await?;
        caller.changed("user", &UserView::from(&user), &());
        tracing::info!(event = "user.removed", index, "user removed by an administrator");
        Ok(Reply::new(()).header(LOG_INDEX, index))
    }

    async fn list_registrations(
        &self,
        Context { caller, .. }: &Context,
        query: UserQuery,
    ) -> Result<PageView<RegistrationView>, Problem> {
        let mut items = Vec::new();
        let next = if caller.tenant.is_some() || query.tenant.is_some() {
            // A registration has no tenant of its own, so page through the tenant's users.
            let users = self.visible_page(caller, &query).await?;
            for user in users.items {
                items.push(self.registration(user.aor).await?);
            }
            users.next
        } else {
            let page = self.locations(cursor(&query)?, params::limit(query.limit)?).await?;
            let clock = self.replica.clock.read();
            items.extend(page.items.iter().map(|record| RegistrationView::new(record, clock)));
            page.next
        };
        // A record remains for a while after all its bindings have expired.
        items.retain(|registration| !registration.bindings.is_empty());
        Ok(PageView { items, next: next.map(|aor| aor.to_string()) })
    }

    async fn show_registration(
        &self,
        Context { caller, .. }: &Context,
        aor: Aor,
    ) -> Result<RegistrationView, Problem> {
        let user = self.find(caller, aor).await?;
        Ok(self.registration(user.aor).await?)
    }

    async fn remove_registration(
        &self,
        Context { caller, .. }: &Context,
        aor: Aor,
        query: BindingQuery,
    ) -> Result<(), Problem> {
        let user = self.find(caller, aor).await?;
        let removed = self.remove_bindings(user.aor, query.key).await?;
        caller.audit([format!("removed {removed}", removed = counted(removed, "binding"))]);
        tracing::info!(event = "bindings.removed", removed, "bindings removed by an administrator");
        if removed == 0 {
            return Err(ClusterApiError::NoSuchBinding.into());
        }
        Ok(())
    }
}

impl Users {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            config: control.services.config.clone(),
            tenants: KnownTenants::new(control),
        }
    }

    /// Returns a user. Another tenant's user is reported as not found.
    pub(super) async fn find(&self, caller: &Caller, aor: Aor) -> Result<UserRecord, ReplicaError> {
        let user = self.user(aor).await?.filter(|user| caller.can_see(&user.tenant));
        user.ok_or_else(|| Rejection::UnknownUser.into())
    }

    /// Returns a page of the stored registrations, which may include expired bindings.
    pub(super) async fn locations(
        &self,
        after: Option<Aor>,
        limit: usize,
    ) -> Result<Page<LocationRecord, Aor>, ReplicaError> {
        let page = self.replica.read(move |state| state.locations(after.as_ref(), limit)).await?;
        Ok(Page { items: page.locations, next: page.next })
    }

    /// Removes the user's binding with this key, or all its bindings, and returns how many were
    /// removed.
    pub(super) async fn remove_bindings(
        &self,
        aor: Aor,
        key: Option<String>,
    ) -> Result<u32, ReplicaError> {
        let at = self.replica.clock.now();
        let command = Command::RemoveBindings(RemoveBindings { aor, key, at });
        match self.replica.raft.propose(&command).await? {
            holdline_model::Reply::Count(removed) => Ok(removed),
            _ => Err(ReplicaError::NoQuorum),
        }
    }

    pub(super) async fn user(&self, aor: Aor) -> Result<Option<UserRecord>, ReplicaError> {
        self.replica.read(move |state| state.user(&aor)).await
    }

    async fn page(
        &self,
        after: Option<Aor>,
        limit: usize,
    ) -> Result<Page<UserRecord, Aor>, ReplicaError> {
        let page = self.replica.read(move |state| state.users(after.as_ref(), limit)).await?;
        Ok(Page { items: page.users, next: page.next })
    }

    /// Returns a page of the users visible to the caller. The cursor is a user's name, so it must
    /// never be that of another tenant's user.
    async fn visible_page(
        &self,
        caller: &Caller,
        query: &UserQuery,
    ) -> Result<Page<UserRecord, Aor>, Problem> {
        let after = cursor(query)?;
        let limit = params::limit(query.limit)?;
        let Some(tenant) = caller.resolve_tenant(query.tenant.as_deref().map(Name::from))? else {
            return Ok(self.page(after, limit).await?);
        };
        let mut items =
            self.replica.read(move |state| users_of(state, &tenant, after, limit + 1)).await?;
        let has_more = items.len() > limit;
        items.truncate(limit);
        let next = items.last().filter(|_| has_more).map(|last| last.aor.clone());
        Ok(Page { items, next })
    }

    /// Returns the bindings of a user that have not expired.
    async fn registration(&self, aor: Aor) -> Result<RegistrationView, ReplicaError> {
        let key = aor.clone();
        Ok(match self.replica.read(move |state| state.location(&key)).await? {
            Some(record) => RegistrationView::new(&record, self.replica.clock.read()),
            None => RegistrationView { aor, bindings: Vec::new() },
        })
    }

    /// Returns the tenant of a domain's users, if one is configured. A tenant's token may use only
    /// its own domains; otherwise it could create a user with another tenant's number and receive
    /// its calls.
    fn tenant_of_domain(&self, caller: &Caller, domain: &str) -> Result<Option<Name>, Problem> {
        let active = self.config.borrow();
        let owner = active.tenants.domain(domain).and_then(|known| known.tenant.clone());
        if caller.tenant.is_some() && caller.tenant != owner {
            return Err(Forbidden::problem(
                format!(
                    "this request requires the role operator for the tenant of {domain}; {caller}"
                ),
                "use one of your tenant's domains; an admin for all tenants assigns them with holdline domain",
            ));
        }
        Ok(owner)
    }

    /// Rejects a new user in an unknown domain, or beyond a tenant's quota.
    async fn check_new(&self, caller: &Caller, aor: &Aor) -> Result<(), Problem> {
        let fix = self.config.borrow().tenants.missing_domain(aor.domain());
        if let Some(fix) = fix {
            let detail = format!("domain \"{}\" is not in the configuration", aor.domain());
            return Err(BadRequest::problem(detail, fix));
        }
        let Some(tenant) = caller.tenant.clone() else { return Ok(()) };
        let count = self.replica.read(move |state| state.keyed::<UserCount>(tenant.as_bytes()));
        if count.await?.unwrap_or_default().0 >= UserCount::SELF_SERVICE {
            return Err(ChangeRejected::problem(
                format!("the tenant has reached its limit of {} users", UserCount::SELF_SERVICE),
                "remove some, or have an operator for all tenants add the user",
            ));
        }
        Ok(())
    }

    /// Rejects the removal of a user from its tenant while numbers route to it.
    async fn check_unused(&self, user: &Aor) -> Result<(), Problem> {
        let aor = user.clone();
        let first = self.replica.run(move |state| {
            let table = state.numbers();
            let name = aor.as_str();
            table
                .with_target(name, |target| target.user() == Some(name))
                .next()
                .map(|entry| entry.range)
        });
        let Some(range) = first.await? else { return Ok(()) };
        Err(InUse::problem(
            format!("calls to {range} are routed to user {user}"),
            format!(
                "reroute or remove its numbers first: holdline number list --target user:{user}"
            ),
        ))
    }
}

fn cursor(query: &UserQuery) -> Result<Option<Aor>, Problem> {
    let cursor = query.cursor.as_deref();
    cursor.map(|text| params::parse("cursor", text, "alice@example.com")).transpose()
}

fn record(body: UserBody, aor: Aor, caller: &Caller, now: Millis) -> Result<UserRecord, Problem> {
    let logins = qualified_logins(aor.user(), aor.domain());
    let (ha1, login_ha1) = match (&body.password, &body.ha1_md5, &body.ha1_sha256) {
        (Some(password), None, None) if password.chars().count() < MIN_PASSWORD => {
            let detail = format!("the password is shorter than {MIN_PASSWORD} characters");
            return Err(BadRequest::problem(detail, "use a longer password, or generate one"));
        }
        (Some(password), None, None) if body.login_hashes.is_empty() => {
            let hashed = |login: &str| ha1(login, aor.domain(), password);
            (hashed(aor.user()), logins.map(|login| hashed(&login)).into())
        }
        (None, Some(_), Some(_)) if body.login_hashes.len() > logins.len() => {
            let detail = format!("login_hashes has more than {} items", logins.len());
            return Err(BadRequest::problem(detail, "give the hashes for user@domain and user@"));
        }
        (None, Some(md5), Some(sha256)) => {
            let others =
                body.login_hashes.iter().map(|login| hashes(&login.ha1_md5, &login.ha1_sha256));
            (hashes(md5, sha256)?, others.collect::<Result<_, _>>()?)
        }
        _ => {
            let detail = "a user needs a password, or ha1_md5 and ha1_sha256";
            return Err(BadRequest::problem(detail, "set either the password or both hashes"));
        }
    };
    let tenant = caller
        .resolve_tenant(body.tenant.map(Into::into))?
        .unwrap_or_else(|| DEFAULT_TENANT.into());
    let max_bindings = body.max_bindings.filter(|most| *most > 0);
    Ok(UserRecord { aor, tenant, ha1, login_ha1, max_bindings, changed_at: now })
}

fn hashes(md5: &str, sha256: &str) -> Result<Ha1, Problem> {
    let (Ok(md5), Ok(sha256)) = (FromHex::from_hex(md5), FromHex::from_hex(sha256)) else {
        let detail = "ha1_md5 or ha1_sha256 is not a hexadecimal string of the right length";
        return Err(BadRequest::problem(detail, "give 32 and 64 digits"));
    };
    Ok(Ha1 { md5, sha256 })
}
