//! Imports users in bulk.
//!
//! Invariant: all users of a file are checked before the first is staged, and they all take effect or none.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use holdline_api::kind::{ChangeRejected, InvalidFile};
use holdline_api::{
    MAX_USER_FILE_BYTES, MIN_PASSWORD, Problem, UserImportApi, UserImportQuery, UsersImportedView,
};
use holdline_control::{ClusterApiError, Control, Tenants, user_imports};
use holdline_model::limits::MAX_USERS;
use holdline_model::tenant::DEFAULT_TENANT;
use holdline_model::user_import::{ImportedUser, MAX_CHUNK_USERS, UserChunk};
use holdline_model::{Format, Millis, Name, UserCount, UserRecord, counted};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{Replica, ReplicaError};
use holdline_sip::digest::Algorithm;
use holdline_storage::{StateError, StateReader};
use holdline_table::PREVIEW_ROWS;

use super::tenant::KnownTenants;
use super::user_file::{self, ListedUser, Secret, UserFile};
use crate::dispatch::Context;
use crate::file_import::FileImports;

/// What an import would do.
#[derive(Default)]
struct UserPlan {
    users: Vec<ImportedUser>,
    view: UsersImportedView,
    /// The number of users that change their tenant.
    moved: usize,
    /// The tenants of the users, each with its first line.
    tenants: BTreeMap<Name, u32>,
}

/// What the users of a file are checked against. Its methods block.
struct Planner {
    config: Arc<ActiveConfig>,
    /// The tenant to which the author is restricted.
    author: Option<Name>,
    replace: bool,
    now: Millis,
}

/// Why a file is refused.
enum Refusal {
    Invalid(String),
    Unreadable(StateError),
}

pub(super) struct UserImports {
    replica: Replica,
    tenants: KnownTenants,
    rows: Arc<Tenants>,
    imports: FileImports,
}

impl UserImportApi<Context> for UserImports {
    async fn import_users(
        &self,
        Context { caller, .. }: &Context,
        query: UserImportQuery,
        file: Body,
    ) -> Result<UsersImportedView, Problem> {
        let replica = &self.replica;
        if replica.state.format() < Format::V2 {
            let detail = "users can be imported only after the upgrade of the cluster is complete";
            return Err(ChangeRejected::problem(detail, "see docs/how-to/upgrade.md"));
        }
        let (_turn, file) = self.imports.receive(file, MAX_USER_FILE_BYTES).await?;
        let mut unknown = [0_u8; 32];
        getrandom::fill(&mut unknown).map_err(|_| ReplicaError::Overloaded)?;
        let config = self.rows.active().await;
        let planner = Planner {
            config,
            author: caller.tenant.clone(),
            replace: query.replace,
            now: replica.clock.utc(),
        };
        let planned = replica.run_low_priority(move |state| {
            planner.plan(state, user_file::read(&file, unknown).map_err(Refusal::Invalid)?)
        });
        let invalid = |detail| {
            InvalidFile::problem(
                detail,
                "nothing was changed; correct the file, and import it again",
            )
        };
        let UserPlan { users, mut view, moved, tenants } =
            planned.await?.map_err(|refusal| match refusal {
                Refusal::Invalid(detail) => invalid(detail),
                Refusal::Unreadable(error) => ReplicaError::from(error).into(),
            })?;
        for (tenant, line) in &tenants {
            // In a row without quotes, this cell may be the rest of a password.
            let unknown = |_| {
                invalid(format!(
                    "line {line}: its tenant does not exist: correct the name, or add it with holdline tenant add"
                ))
            };
            self.tenants.check(caller, tenant).await.map_err(unknown)?;
        }
        let moves = if moved > 0 {
            format!(", and moves {moved} to another tenant")
        } else {
            String::new()
        };
        let replaced = counted(view.replaced, "existing user");
        view.effects.extend(
            (view.replaced > 0).then(|| format!("replaces the passwords of {replaced}{moves}")),
        );
        if query.dry_run {
            return Ok(view);
        }
        if !view.effects.is_empty() && !query.yes {
            return Err(ClusterApiError::ConfirmationRequired {
                effects: view.effects,
                version: None,
            }
            .into());
        }
        let change = getrandom::u64().map_err(|_| ReplicaError::Overloaded)?;
        let parts = users.chunks(MAX_CHUNK_USERS).map(|part| UserChunk(part.to_vec())).collect();
        user_imports::commit(replica, change, parts).await?;
        caller.audit([view.summary()].into_iter().chain(view.effects.clone()));
        Ok(view)
    }
}

impl UserImports {
    pub(super) fn new(control: &Control, imports: FileImports) -> Self {
        Self {
            replica: control.replica.clone(),
            tenants: KnownTenants::new(control),
            rows: Arc::clone(&control.tenants),
            imports,
        }
    }
}

impl Planner {
    fn plan(&self, state: &StateReader, file: UserFile) -> Result<UserPlan, Refusal> {
        let mut plan = UserPlan::default();
        plan.view.understood = file.notes;
        let mut weak = Vec::new();
        for (position, listed) in file.users.into_iter().enumerate() {
            let ListedUser { line, secret, is_weak, .. } = listed;
            let before = state.user(&listed.aor).map_err(Refusal::Unreadable)?;
            let invalid = |cause| Refusal::Invalid(format!("line {line}: {cause}"));
            let record = self.record(listed, before.as_ref()).map_err(invalid)?;
            let UserRecord { aor, tenant, .. } = &record;
            plan.tenants.entry(tenant.clone()).or_insert(line);
            plan.view.weak += usize::from(is_weak);
            weak.extend((is_weak && weak.len() < PREVIEW_ROWS).then(|| aor.to_string()));
            plan.view.hashed += usize::from(!matches!(secret, Secret::Password { .. }));
            plan.view.understood.extend((position < PREVIEW_ROWS).then(|| match secret {
                Secret::Password { characters } => format!(
                    "line {line}: {aor} of tenant {tenant}, with a password of {}",
                    counted(characters, "character")
                ),
                Secret::Hashes | Secret::Md5 => {
                    format!("line {line}: {aor} of tenant {tenant}, with the hash of a password")
                }
            }));
            let terms = |user: &UserRecord| (user.ha1.md5, user.tenant.clone(), user.max_bindings);
            match &before {
                None => plan.view.added += 1,
                Some(old)
                    if terms(old) == terms(&record)
                        && (secret == Secret::Md5 || old.ha1 == record.ha1) =>
                {
                    plan.view.unchanged += 1;
                    continue;
                }
                Some(_) if !self.replace => {
                    return Err(invalid(format!(
                        "user {aor} already exists with other settings: pass --replace to replace it"
                    )));
                }
                Some(_) => plan.view.replaced += 1,
            }
            if before.as_ref().is_some_and(|old| old.tenant != *tenant) {
                plan.moved += 1;
                let numbers = state.numbers();
                let name = aor.as_str();
                if let Some(entry) =
                    numbers.with_target(name, |target| target.user() == Some(name)).next()
                {
                    return Err(invalid(format!(
                        "{aor} cannot change its tenant, because calls to {} are routed to it",
                        entry.range
                    )));
                }
            }
            plan.users.push(ImportedUser {
                record,
                replace: before.is_some(),
                is_md5_only: secret == Secret::Md5,
            });
        }
        self.check_room(state, plan.view.added as u64)?;
        if plan.view.weak > 0 {
            plan.view.warnings.push(format!(
                "users with weak passwords include {}: those are easily guessed, or shorter than {MIN_PASSWORD} \
                 characters; replace each with holdline user add USER --replace --generate",
                weak.join(", ")
            ));
        }
        Ok(plan)
    }

    fn record(
        &self,
        listed: ListedUser,
        before: Option<&UserRecord>,
    ) -> Result<UserRecord, String> {
        let ListedUser { aor, tenant, max_bindings, ha1, login_ha1, secret, .. } = listed;
        let tenants = &self.config.tenants;
        let domain = tenants.domain(aor.domain());
        let owner = domain.and_then(|known| known.tenant.as_ref());
        let tenant = tenant.or_else(|| before.map(|old| &old.tenant).or(owner).cloned());
        if let Some(author) = &self.author
            && [owner, tenant.as_ref(), before.map(|old| &old.tenant).or(owner)]
                != [Some(author); 3]
        {
            return Err(format!("{aor} is not a user of your tenant in one of its domains"));
        }
        if let Some(fix) = tenants.missing_domain(aor.domain()).filter(|_| before.is_none()) {
            return Err(format!("domain \"{}\" is not in the configuration: {fix}", aor.domain()));
        }
        let algorithms = domain.and_then(|known| known.algorithms.as_ref());
        let algorithms = algorithms.unwrap_or(&self.config.shared.registrar.algorithms);
        if secret == Secret::Md5 && !algorithms.allows(Algorithm::Md5) {
            return Err(format!(
                "{aor} has only an MD5 hash, but the `algorithms` of its domain exclude MD5"
            ));
        }
        let tenant = tenant.unwrap_or_else(|| DEFAULT_TENANT.into());
        let max_bindings = max_bindings.or_else(|| before?.max_bindings).filter(|most| *most > 0);
        Ok(UserRecord { aor, tenant, ha1, login_ha1, max_bindings, changed_at: self.now })
    }

    fn check_room(&self, state: &StateReader, added: u64) -> Result<(), Refusal> {
        let all = state.registrar_totals().users;
        let own = self.author.as_ref().map(|tenant| state.keyed::<UserCount>(tenant.as_bytes()));
        let own =
            own.transpose().map_err(Refusal::Unreadable)?.map(|count| count.unwrap_or_default().0);
        let mut limits =
            own.map(|own| (own, UserCount::SELF_SERVICE)).into_iter().chain([(all, MAX_USERS)]);
        match limits.find(|(count, limit)| added > 0 && count + added > *limit) {
            Some((_, limit)) => Err(Refusal::Invalid(format!(
                "{added} more users would exceed the limit of {limit}"
            ))),
            None => Ok(()),
        }
    }
}
