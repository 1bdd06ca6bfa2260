//! The number table. Only an operator for all tenants assigns and removes numbers. A tenant's own
//! tokens may list and reroute the numbers that it has.
//!
//! Invariant: a change takes effect in full or not at all. It is planned against one version of the
//! table, staged through the Raft log in throttled pages, and activated by one entry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header;
use futures::{StreamExt as _, stream};
use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{
    NumberApi, NumberBody, NumberChangeQuery, NumberExportQuery, NumberQuery, NumberView,
    NumbersChangedView, PageView, Problem, Raw, Reply,
};
use holdline_config::ConfigSection;
use holdline_control::staging::{DiscardOnDrop, Stager, commit_idempotent};
use holdline_control::{ClusterApiError, Control, Tenants};
use holdline_model::hash::mix;
use holdline_model::number::{
    InvalidNumber, MAX_STAGED_CHANGES, NumberActivation, NumberCommand, NumberEntry, NumberPage,
    NumberRange, NumberTable, NumberTarget, PageId, PhoneNumber, StagedNumbers,
};
use holdline_model::{Command, Name, Rejection};
use holdline_routing::numbers::{
    HEADER, MAX_FILE_BYTES, NumberChange, NumberContext, NumberCounts, NumberFile, NumberPlan,
};
use holdline_runtime::active_config::ActiveConfig;
use holdline_runtime::{Replica, ReplicaError};
use holdline_storage::{StateError, StateReader};
use parking_lot::Mutex;

use crate::dispatch::Context;
use crate::file_import::FileImports;
use crate::{Caller, params};

/// The maximum number of attempts to commit a change that conflicts with concurrent ones.
const MAX_ATTEMPTS: u64 = 32;

/// An import repeats its whole plan and stages the pages that have changed, so it gives up sooner.
const MAX_IMPORT_ATTEMPTS: u64 = 8;

/// The longest pause before another attempt. It is random, so that nodes do not collide in step.
const MAX_BACKOFF_MS: u64 = 20;

/// How often a small change looks whether the import that it waits for has finished.
const CLAIM_POLL: Duration = Duration::from_millis(50);

pub(crate) struct Numbers {
    replica: Replica,
    tenants: Arc<Tenants>,
    /// Held by the small change whose turn it is on this node.
    changes: Arc<tokio::sync::Mutex<()>>,
    imports: FileImports,
}

impl NumberApi<Context> for Numbers {
    async fn list_numbers(
        &self,
        Context { caller, .. }: &Context,
        query: NumberQuery,
    ) -> Result<PageView<NumberView>, Problem> {
        let tenant = caller.resolve_tenant(query.tenant.map(Name::from))?;
        let within = query.number.map(|text| range("number", &text)).transpose()?;
        // The cursor has no +, which is easily lost in a URL.
        let cursor = query.cursor.map(|digits| format!("+{digits}"));
        let cursor = cursor.map(|text| params::parse::<PhoneNumber>("cursor", &text, "4930555100"));
        let from = cursor.transpose()?.max(within.map(|range| range.first)).unwrap_or_default();
        let limit = params::limit(query.limit)?;
        let target = query.target;
        let page = move |state: &StateReader| -> Result<_, InvalidNumber> {
            let target = target.as_deref().map(NumberTarget::parse).transpose()?;
            let table = state.numbers();
            let entries: Box<dyn Iterator<Item = NumberEntry<'_>>> = match &tenant {
                Some(tenant) => {
                    Box::new(table.of_tenant(tenant).skip_while(|entry| entry.range.last < from))
                }
                None => Box::new(table.entries_from(from)),
            };
            let mut wanted = entries
                .take_while(|entry| within.is_none_or(|range| entry.range.first <= range.last))
                .filter(|entry| target.as_ref().is_none_or(|target| routes_to(entry, target)));
            let items = wanted.by_ref().take(limit).map(NumberView::from).collect();
            let next = wanted.next().map(|entry| entry.range.first.to_string().replace('+', ""));
            Ok(PageView { items, next })
        };
        self.replica.run(page).await?.map_err(|error| {
            let detail = format!("invalid target: {error}");
            BadRequest::problem(detail, "use the form target=trunk:office")
        })
    }

    async fn import_numbers(
        &self,
        Context { caller, .. }: &Context,
        query: NumberChangeQuery,
        file: Body,
    ) -> Result<NumbersChangedView, Problem> {
        let (_turn, file) = self.imports.receive(file, MAX_FILE_BYTES).await?;
        let country = self.tenants.active().await.routing.country_code();
        let read = self.replica.run_low_priority(move |_| NumberFile::read(&file, country));
        let file = read.await?.map_err(ClusterApiError::from)?;
        let understood = file.understood.clone();
        Ok(NumbersChangedView {
            understood,
            ..self.change(caller, NumberChange::Import(file), query).await?
        })
    }

    async fn export_numbers(
        &self,
        Context { caller, .. }: &Context,
        query: NumberExportQuery,
    ) -> Result<Reply<Raw>, Problem> {
        let tenant = caller.resolve_tenant(query.tenant.map(Name::from))?;
        let table = self.replica.run(StateReader::numbers).await?;
        let rows = stream::iter(0..table.pages().len()).then(move |position| {
            let table = Arc::clone(&table);
            let tenant = tenant.clone();
            async move {
                // Calls share these threads.
                tokio::task::yield_now().await;
                let page = &table.pages()[position].1;
                let line = |entry: NumberEntry<'_>| {
                    format!(
                        "{},{},{}\n",
                        entry.range,
                        entry.tenant,
                        holdline_api::csv_field(&NumberTarget::join(&entry.targets))
                    )
                };
                match &tenant {
                    Some(tenant) => page.of_tenant(tenant).map(line).collect::<String>(),
                    None => page.entries_from(PhoneNumber::default()).map(line).collect(),
                }
            }
        });
        let file = stream::iter([format!("{HEADER}\n")]).chain(rows);
        let body = Body::from_stream(file.map(Ok::<_, !>));
        Ok(Reply::raw(([(header::CONTENT_TYPE, "text/csv; charset=utf-8; header=present")], body)))
    }

    async fn show_number(&self, context: &Context, id: String) -> Result<NumberView, Problem> {
        let wanted = range("id", &id)?;
        let found = self.replica.run(move |state| {
            let table = state.numbers();
            let entry = table.get(wanted.first).filter(|entry| wanted.last <= entry.range.last);
            entry.map(NumberView::from)
        });
        found.await?.filter(|entry| context.caller.can_see(&entry.tenant)).ok_or_else(|| {
            let detail = format!("no entry has {wanted}");
            NotFound::problem(detail, "list the numbers to see which exist")
        })
    }

    async fn put_number(
        &self,
        Context { caller, .. }: &Context,
        id: String,
        query: NumberChangeQuery,
        NumberBody { targets, target, tenant }: NumberBody,
    ) -> Result<NumbersChangedView, Problem> {
        let range = range("id", &id)?;
        let tenant = caller.resolve_tenant(tenant.map(Name::from))?.unwrap_or_default().to_string();
        let targets = target.into_iter().chain(targets).collect::<Vec<_>>().join(" ");
        let assigned = format!("{range}: {targets}");
        let view =
            self.change(caller, NumberChange::Assign { range, tenant, targets }, query).await?;
        caller.audit((!query.dry_run).then_some(assigned));
        Ok(view)
    }

    async fn remove_number(
        &self,
        Context { caller, .. }: &Context,
        id: String,
        query: NumberChangeQuery,
    ) -> Result<NumbersChangedView, Problem> {
        let range = range("id", &id)?;
        self.change(caller, NumberChange::Remove(range), query).await
    }
}

impl Numbers {
    pub(crate) fn new(control: &Control, imports: FileImports) -> Self {
        Self {
            replica: control.replica.clone(),
            tenants: Arc::clone(&control.tenants),
            changes: Arc::clone(&control.number_changes),
            imports,
        }
    }

    async fn change(
        &self,
        caller: &Caller,
        change: NumberChange,
        query: NumberChangeQuery,
    ) -> Result<NumbersChangedView, Problem> {
        let id = getrandom::u64().map_err(|_| ReplicaError::Overloaded)?;
        let update = NumberUpdate {
            numbers: self,
            id,
            change: Arc::new(change),
            tenant: caller.tenant.clone(),
            staged: StagedPages::default(),
            discard: None,
        };
        let view = update.run(query).await?;
        if !query.dry_run {
            caller.audit([view.summary()].into_iter().chain(view.effects.clone()));
        }
        Ok(view)
    }

    /// Waits until no import, on any node, has claimed the next version of the table.
    async fn wait_for_imports(&self) -> Result<(), ReplicaError> {
        loop {
            let scan =
                |state: &StateReader| state.scan_keyed::<StagedNumbers>(&[], MAX_STAGED_CHANGES);
            let all = self.replica.read(scan).await?;
            let now = self.replica.clock.now();
            if !all.iter().any(|(_, staged)| staged.goes_first(now)) {
                return Ok(());
            }
            tokio::time::sleep(CLAIM_POLL).await;
        }
    }
}

fn range(name: &str, text: &str) -> Result<NumberRange, Problem> {
    params::parse(name, text, "%2B4930555100 (encode + as %2B)")
}

/// A user also matches the entries that have it as a PBX.
fn routes_to(entry: &NumberEntry<'_>, target: &NumberTarget<'_>) -> bool {
    entry.targets.iter().any(|listed| match target {
        NumberTarget::User(name) => listed.user() == Some(&**name),
        other => other == listed,
    })
}

/// A change in progress. Dropping it discards the pages that it has staged and not activated.
struct NumberUpdate<'a> {
    numbers: &'a Numbers,
    id: u64,
    change: Arc<NumberChange>,
    /// The tenant that the author is restricted to.
    tenant: Option<Name>,
    staged: StagedPages,
    discard: Option<DiscardOnDrop>,
}

/// The pages that a change has staged in all of its attempts.
#[derive(Clone, Default)]
struct StagedPages {
    /// In the order of their IDs.
    pages: Vec<Arc<NumberPage>>,
    /// The position of the newest page that starts at each number.
    by_first: BTreeMap<Option<PhoneNumber>, u32>,
}

impl StagedPages {
    /// Returns the position of a page, and adds it unless an earlier attempt has.
    fn position(&mut self, page: &Arc<NumberPage>) -> u32 {
        let known = self.by_first.get(&page.first()).copied();
        known.filter(|at| self.pages.get(*at as usize) == Some(page)).unwrap_or_else(|| {
            let position = u32::try_from(self.pages.len()).unwrap_or(u32::MAX);
            self.pages.push(Arc::clone(page));
            self.by_first.insert(page.first(), position);
            position
        })
    }
}

impl NumberUpdate<'_> {
    async fn run(
        mut self,
        query: NumberChangeQuery,
    ) -> Result<NumbersChangedView, ClusterApiError> {
        let numbers = self.numbers;
        let is_import = matches!(*self.change, NumberChange::Import(_));
        // Small changes take turns, so that they do not conflict. An import lets them pass while it
        // stages its pages, and makes them wait only while it repeats those that they have changed.
        let takes_turns = !is_import && !query.dry_run;
        let _turn = if takes_turns { Some(numbers.changes.lock().await) } else { None };
        let attempts = if is_import { MAX_IMPORT_ATTEMPTS } else { MAX_ATTEMPTS };
        for attempt in 0..attempts {
            if takes_turns {
                numbers.wait_for_imports().await?;
            } else if attempt > 0 {
                let claim =
                    NumberCommand::Claim { change: self.id, at: numbers.replica.clock.now() };
                commit_idempotent(&numbers.replica, &Command::Numbers(Box::new(claim))).await?;
            }
            let present = numbers.replica.run(StateReader::numbers).await?;
            let (NumberPlan { table, counts, effects }, staged) =
                self.plan(Arc::clone(&present), is_import).await?;
            if !effects.is_empty() && !query.yes && !query.dry_run {
                return Err(ClusterApiError::ConfirmationRequired { effects, version: None });
            }
            let NumberCounts { added, changed, removed, unchanged } = counts;
            let view = NumbersChangedView {
                added,
                changed,
                removed,
                unchanged,
                effects,
                understood: Vec::new(),
            };
            let Some(table) = table.filter(|_| !query.dry_run) else { return Ok(view) };
            self.stage(staged).await?;
            let activation = NumberActivation::new(self.id, &present, &table);
            let activate = Command::Numbers(Box::new(NumberCommand::Activate(activation)));
            match commit_idempotent(&numbers.replica, &activate).await {
                Err(ReplicaError::Rejected(Rejection::NumbersChanged)) => {
                    let pause_ms = mix(self.id ^ attempt) % MAX_BACKOFF_MS;
                    tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                    numbers.replica.linearize().await?;
                }
                outcome => {
                    outcome?;
                    self.discard.iter_mut().for_each(DiscardOnDrop::disarm);
                    return Ok(view);
                }
            }
        }
        Err(ReplicaError::from(Rejection::NumbersChanged).into())
    }

    /// Plans the change against a version of the table. Also returns all pages that it needs staged.
    async fn plan(
        &self,
        table: Arc<NumberTable>,
        is_import: bool,
    ) -> Result<(NumberPlan, StagedPages), ClusterApiError> {
        let replica = &self.numbers.replica;
        let id = self.id;
        let change = Arc::clone(&self.change);
        let config = self.numbers.tenants.active().await;
        let mut staged = self.staged.clone();
        let author = self.tenant.clone();
        let plan = move |state: &StateReader| {
            let error = Mutex::default();
            let context = Resources { config, state: state.clone(), author, error };
            let identify = |page: &_| PageId { change: id, index: staged.position(page) };
            let plan = change.plan(&table, &context, identify);
            context.error.into_inner().map_or(Ok(()), Err)?;
            Ok::<_, ClusterApiError>((plan?, staged))
        };
        match is_import {
            true => replica.run_low_priority(plan).await?,
            false => replica.run(plan).await?,
        }
    }

    /// Commits the pages that are not yet staged, slowly enough not to delay calls.
    async fn stage(&mut self, all: StagedPages) -> Result<(), ReplicaError> {
        let replica = &self.numbers.replica;
        let discard = Command::Numbers(Box::new(NumberCommand::Discard { change: self.id }));
        self.discard.get_or_insert_with(|| DiscardOnDrop::new(replica, discard));
        let mut stager = Stager::new(replica);
        for (index, page) in (0..).zip(&all.pages).skip(self.staged.pages.len()) {
            let id = PageId { change: self.id, index };
            let at = replica.clock.now();
            let stage = NumberCommand::Stage { id, page: NumberPage::clone(page), at };
            stager
                .commit(index as usize, all.pages.len(), &Command::Numbers(Box::new(stage)))
                .await?;
        }
        self.staged = all;
        Ok(())
    }
}

/// The users, trunks, applications and tenants that numbers may refer to. The methods block.
struct Resources {
    config: Arc<ActiveConfig>,
    state: StateReader,
    author: Option<Name>,
    /// A failed read, which must not be reported as a missing user.
    error: Mutex<Option<StateError>>,
}

impl Resources {
    fn checked<T>(&self, read: Result<T, StateError>) -> Option<T> {
        read.map_err(|error| *self.error.lock() = Some(error)).ok()
    }
}

impl NumberContext for Resources {
    fn author_tenant(&self) -> Option<&str> {
        self.author.as_deref()
    }

    fn tenant_of(&self, target: &NumberTarget<'_>, likely: Option<&str>) -> Option<Name> {
        if let NumberTarget::Trunk(name) = target {
            let trunk = self.config.routing.trunk(&Name::from(&**name));
            return trunk.map(|trunk| trunk.tenant.clone());
        }
        if let NumberTarget::Application(name) = target {
            let tenants = &self.config.tenants;
            let application = tenants.application(likely.unwrap_or_default(), name);
            return application.map(|application| application.tenant.clone()).or_else(|| {
                let mut owners = tenants.owners(ConfigSection::Application, name);
                owners.pop().filter(|_| owners.is_empty())
            });
        }
        let user = self.checked(self.state.user(&target.user()?.parse().ok()?))??;
        Some(user.tenant).filter(|tenant| self.has_tenant(tenant))
    }

    fn is_carrier(&self, target: &NumberTarget<'_>) -> bool {
        matches!(target, NumberTarget::Trunk(name) if self.config.routing.is_carrier(name))
    }

    fn has_tenant(&self, tenant: &str) -> bool {
        self.config.tenants.has(tenant)
    }
}
