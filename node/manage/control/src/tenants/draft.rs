//! Plans a change to rows in two steps. A [`Draft`] holds the parsed rows, which stay valid while the
//! document and these rows are unchanged. Checking it against all other rows is cheaper, and is
//! repeated whenever one of those has changed. A large draft is then checked only against those, or a
//! steady stream of sign-ups would never let it commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdline_config::rows::{self, ImportedRow};
use holdline_config::{
    ConfigEdit, ConfigError, ConfigSection, EditError, ParsedRow, PlanError, SecretCipher,
    SharedConfig, TenantRow, TenantTable,
};
use holdline_model::tenant::MAX_TENANTS;
use holdline_model::tenant::{
    MAX_CHUNK_BYTES, MAX_EDITS, MAX_ROW_BYTES, TenantEdit, TenantRecord, TenantTerms,
};
use holdline_model::{Name, counted};
use holdline_runtime::Progress;
use holdline_runtime::active_config::ActiveConfig;
use parking_lot::Mutex;

use super::{NewRows, TenantChange};
use crate::active_config::requirements::NodeSetup;
use crate::error::ClusterApiError;
use crate::plan::{
    ConfigOutcome, PlanContext, Scope, Tables, bounded, changed_rows, check_rights, conflict,
    doubted,
};

/// An import is not read beyond this many invalid rows.
const MAX_INVALID_ROWS: usize = 20;

/// The number of rows of a bulk change whose differences are listed.
const MAX_DESCRIBED_ROWS: usize = 20;

/// A tenant's own admin must leave room for the operator's changes, such as a lower limit.
const MAX_SELF_SERVICE_BYTES: usize = 32 << 10;
const _: () = assert!(MAX_SELF_SERVICE_BYTES < MAX_ROW_BYTES);

/// The rows that a change writes or removes.
#[derive(Debug)]
pub(super) struct Draft {
    /// The version of the document that the rows were parsed with.
    config_version: u64,
    is_bulk: bool,
    is_self_service: bool,
    edits: Vec<RowEdit>,
    /// The number of rows of an import that are stored as they are.
    unchanged: usize,
    /// For a single row, its version before the change, or 0 if it does not exist.
    version: u64,
    /// The resources that the new texts lack.
    removals: Vec<String>,
    /// What is valid in the new texts, but probably not meant.
    doubts: Vec<String>,
    warnings: Vec<String>,
    /// How the file of an import was read.
    understood: Vec<String>,
    /// The last successful check of a draft with more than [`MAX_EDITS`] rows.
    checked: Mutex<Option<Checked>>,
}

/// The result of checking a draft against the other rows.
#[derive(Debug)]
struct Checked {
    /// The rows that it was checked against.
    before: TenantTable,
    /// The same with the draft applied.
    tables: Tables,
    /// These tables after a revert, if a version awaits confirmation.
    reverted: Option<Tables>,
}

#[derive(Debug)]
struct RowEdit {
    name: Name,
    old: Option<Arc<TenantRow>>,
    /// `None` removes the row.
    new: Option<(Arc<TenantRow>, TenantTerms)>,
    /// The line of an import that defines the tenant.
    line: Option<usize>,
}

impl RowEdit {
    fn old_text(&self) -> &str {
        self.old.as_ref().map_or("", |row| &row.text)
    }

    fn new_text(&self) -> &str {
        self.new.as_ref().map_or("", |(row, _)| &row.text)
    }

    const fn verb(&self) -> &'static str {
        match (&self.old, &self.new) {
            (None, _) => "added",
            (Some(_), Some(_)) => "changed",
            (Some(_), None) => "removed",
        }
    }

    fn locate(&self, cause: &str) -> String {
        self.line.map_or_else(|| cause.to_owned(), |line| format!("import:{line}: {cause}"))
    }
}

/// Builds a [`Draft`]. Its methods block.
pub(super) struct Drafter<'a> {
    context: &'a PlanContext,
    setup: NodeSetup<'a>,
    cipher: SecretCipher,
    progress: &'a Progress,
    draft: Draft,
}

impl<'a> Drafter<'a> {
    pub(super) fn draft(
        change: &TenantChange,
        context: &'a PlanContext,
        has_dns: bool,
        progress: &'a Progress,
    ) -> Result<Draft, ClusterApiError> {
        // The initial configuration could otherwise conflict with the rows, and stop the nodes.
        if context.active.newest == 0 {
            return Err(PlanError::NotConfigured.into());
        }
        let draft = Draft {
            config_version: context.active.version,
            is_bulk: change.is_bulk(),
            is_self_service: change.is_self_service,
            edits: Vec::new(),
            unchanged: 0,
            version: 0,
            removals: Vec::new(),
            doubts: Vec::new(),
            warnings: Vec::new(),
            understood: Vec::new(),
            checked: Mutex::new(None),
        };
        if draft.is_bulk {
            check_rights(change.role, &[ConfigSection::Tenant.header().to_owned()].into())?;
        }
        let setup = NodeSetup { config: &context.config, has_dns };
        let cipher =
            SecretCipher::new(&context.config.cluster.key).in_format(context.state.format());
        let mut drafter = Self { context, setup, cipher, progress, draft };
        match &change.to {
            NewRows::Edited { tenant, edit } => drafter.edit(change, tenant, edit)?,
            NewRows::Imported { file, replace } => drafter.import(file, *replace)?,
            NewRows::Removed(names) => names.iter().try_for_each(|name| drafter.remove(name))?,
        }
        Ok(drafter.draft)
    }

    fn stored(&self, tenant: &str) -> Option<&'a Arc<TenantRow>> {
        self.context.active.tenants.stored(tenant)
    }

    fn plaintext(&self, tenant: &str) -> Result<String, PlanError> {
        Ok(self.cipher.decrypt(self.stored(tenant).map_or("", |row| &row.text))?)
    }

    fn edit(
        &mut self,
        change: &TenantChange,
        tenant: &Name,
        edit: &ConfigEdit,
    ) -> Result<(), ClusterApiError> {
        let current = self.stored(tenant).map_or(0, |row| row.version);
        self.draft.version = current;
        if let Some(expected) = change.expected.filter(|expected| *expected != current) {
            return Err(ClusterApiError::TenantChanged {
                tenant: tenant.clone(),
                expected,
                current,
            });
        }
        if self.context.active.tenants.is_in_document(tenant) {
            return Err(managed_by_document(tenant));
        }
        // The tenant was removed after the edit had been directed to its row.
        if current == 0 && edit.section != ConfigSection::Tenant {
            return Err(unknown(tenant));
        }
        if change.is_self_service && self.stored(tenant).is_some_and(|row| row.error.is_some()) {
            return Err(needs_operator());
        }
        let before = self.plaintext(tenant)?;
        let after = rows::edit(tenant, &before, edit)?;
        let sections = rows::sections(&before, &after);
        check_rights(change.role, &sections)?;
        if after.trim().is_empty() {
            return self.remove(tenant);
        }
        let mut parsed =
            TenantRow::parse(&after, &self.context.active.shared).map_err(PlanError::from)?;
        if !parsed.warnings.is_empty()
            && let Ok(old) = TenantRow::parse(&before, &self.context.active.shared)
        {
            parsed.warnings.retain(|warning| !old.warnings.contains(warning));
        }
        if change.is_self_service {
            check_self_service(self.stored(tenant), &parsed.row, &sections)?;
            if after.len() > before.len().max(MAX_SELF_SERVICE_BYTES) {
                return Err(conflict(format!(
                    "the settings of tenant \"{tenant}\" would have {} bytes, but the limit for its \
                     own changes is {MAX_SELF_SERVICE_BYTES}; use shorter values",
                    after.len()
                )));
            }
        }
        self.put(parsed, None).map_err(|problems| PlanError::Unusable(problems).into())
    }

    fn remove(&mut self, tenant: &Name) -> Result<(), ClusterApiError> {
        let Some(old) = self.stored(tenant) else {
            let is_listed = self.context.active.tenants.is_in_document(tenant);
            return Err(if is_listed { managed_by_document(tenant) } else { unknown(tenant) });
        };
        if self.context.active.tenants.is_in_document(tenant) {
            self.draft.removals.push(format!(
                "removes the overridden row of tenant \"{tenant}\", which stays in the document"
            ));
        } else {
            self.draft.removals.extend(rows::removals(&old.text, ""));
        }
        let old = Some(Arc::clone(old));
        self.draft.edits.push(RowEdit { name: tenant.clone(), old, new: None, line: None });
        Ok(())
    }

    fn import(&mut self, file: &[u8], replace: bool) -> Result<(), ClusterApiError> {
        let history = self.context.history();
        let document =
            self.cipher.decrypt(history.text(history.current())?).map_err(PlanError::from)?;
        let mut errors = Vec::new();
        let imported = rows::split(file).map_err(PlanError::from)?;
        let added = imported.rows.iter().filter(|row| self.stored(&row.tenant).is_none()).count();
        if added > 0 && self.context.active.tenants.row_count() + added > MAX_TENANTS {
            return Err(conflict(format!(
                "{added} more tenants would exceed the limit of {MAX_TENANTS}"
            )));
        }
        self.draft.understood = imported.understood;
        let count = imported.rows.len();
        for (position, row) in imported.rows.into_iter().enumerate() {
            self.progress.set("checking the tenants", position, count);
            if let Err(error) = self.import_row(&row, &document, replace) {
                errors.push(row.locate(error).to_string());
            }
            if errors.len() == MAX_INVALID_ROWS {
                errors.push("the rest of the file was not checked".to_owned());
                break;
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(conflict(errors.join("\n"))) }
    }

    /// `document` is the plaintext of the active version.
    fn import_row(
        &mut self,
        imported: &ImportedRow,
        document: &str,
        replace: bool,
    ) -> Result<(), ConfigError> {
        let tenant = &imported.tenant;
        let active = &self.context.active;
        let old = self.stored(tenant);
        let is_overridden = active.tenants.is_in_document(tenant);
        let as_invalid = |error| match error {
            PlanError::Invalid(error) => error,
            other => ConfigError::Conflict(other.to_string()),
        };
        // A tenant that moves out of the document takes the secrets that an export of it omits.
        let before = if old.is_none() && is_overridden {
            document.to_owned()
        } else {
            self.plaintext(tenant).map_err(as_invalid)?
        };
        let text = rows::replace(&before, &imported.text).map_err(as_invalid)?;
        let parsed = TenantRow::parse(&text, &active.shared).map_err(|error| {
            // The lines of an error must be those of the file, and `replace` may have added some.
            TenantRow::parse(&imported.text, &active.shared).err().unwrap_or(error)
        })?;
        if old.is_some()
            && (before.trim() == text.trim() || rows::changes(&before, &text).is_empty())
        {
            self.draft.unchanged += 1;
            return Ok(());
        }
        if old.is_some() && !replace {
            return Err(ConfigError::Conflict(format!(
                "tenant \"{tenant}\" already exists with other settings; pass --replace to replace it"
            )));
        }
        if is_overridden {
            self.draft.warnings.push(format!(
                "the row of tenant \"{tenant}\" has no effect until you remove that tenant from the \
                 configuration document"
            ));
        }
        let stored = self.put(parsed, Some(imported.line));
        stored.map_err(|problems| ConfigError::Conflict(problems.join("; ")))
    }

    /// Adds a row unless it is unchanged. Fails with what this node newly lacks for it.
    fn put(&mut self, parsed: ParsedRow, line: Option<usize>) -> Result<(), Vec<String>> {
        let ParsedRow { mut row, terms, warnings } = parsed;
        let old = self.stored(&row.name).cloned();
        let known = old.as_ref().map(|old| self.setup.row_problems(old)).unwrap_or_default();
        let mut problems = self.setup.row_problems(&row);
        problems.retain(|problem| !known.contains(problem));
        if !problems.is_empty() {
            let node = self.context.config.node.id;
            let describe = |problem: &String| format!("node {node} could not use {problem}");
            return Err(problems.iter().map(describe).collect());
        }
        self.draft.doubts.extend(warnings);
        row.text = self.cipher.encrypt(&row.text).into();
        if row.text.len() > MAX_ROW_BYTES {
            return Err(vec![format!(
                "with its secrets encrypted, the row is larger than the limit of {MAX_ROW_BYTES} bytes"
            )]);
        }
        if let Some(old) = &old {
            if old.text == row.text {
                return Ok(());
            }
            self.draft.removals.extend(rows::removals(&old.text, &row.text));
        }
        let name = row.name.clone();
        self.draft.edits.push(RowEdit { name, old, new: Some((Arc::new(row), terms)), line });
        Ok(())
    }
}

fn unknown(tenant: &Name) -> ClusterApiError {
    PlanError::from(EditError::Unknown("tenant", tenant.to_string(), None)).into()
}

fn managed_by_document(tenant: &Name) -> ClusterApiError {
    conflict(format!(
        "tenant \"{tenant}\" is managed in the configuration document; change or remove it there"
    ))
}

/// Replaces an error that may name profiles, decks or other tenants.
fn needs_operator() -> ClusterApiError {
    conflict(
        "the tenant's settings conflict with the platform's; ask the operator to make this change",
    )
}

/// Checks a change that a tenant's own admin makes.
fn check_self_service(
    old: Option<&Arc<TenantRow>>,
    new: &TenantRow,
    sections: &BTreeSet<String>,
) -> Result<(), ClusterApiError> {
    if let Some(section) =
        sections.iter().find(|name| !matches!(name.as_str(), "application" | "webhook"))
    {
        return Err(ClusterApiError::ReservedForOperator { section: section.clone() });
    }
    let counts = |row: &TenantRow| [row.resources.applications.len(), row.resources.webhooks.len()];
    let before = old.map(|row| counts(row)).unwrap_or_default();
    let limits = new.tenant().map(|tenant| [tenant.max_applications, tenant.max_webhooks]);
    let kinds = ["application", "webhook"].into_iter().zip(limits.unwrap_or_default());
    for ((kind, limit), (before, after)) in kinds.zip(before.into_iter().zip(counts(new))) {
        if after > before && after > limit {
            return Err(conflict(format!(
                "tenant \"{}\" may have at most {} (max_{kind}s); remove one, or ask the operator \
                 to raise the limit",
                new.name,
                counted(limit, kind)
            )));
        }
    }
    Ok(())
}

impl Draft {
    pub(super) const fn is_empty(&self) -> bool {
        self.edits.is_empty()
    }

    /// Returns whether the document and the edited rows are still those that the draft was made from.
    fn is_current(&self, active: &ActiveConfig) -> bool {
        let version = |row: Option<&Arc<TenantRow>>| row.map(|row| row.version);
        active.version == self.config_version
            && (self.edits.iter()).all(|edit| {
                version(active.tenants.stored(&edit.name)) == version(edit.old.as_ref())
            })
    }

    /// Returns whether `revision` has made the rows what the draft wants them to be.
    pub(super) fn is_applied_in(&self, active: &ActiveConfig, revision: u64) -> bool {
        self.edits.iter().all(|edit| match active.tenants.stored(&edit.name) {
            Some(row) => row.version == revision && *row.text == *edit.new_text(),
            None => edit.new.is_none(),
        })
    }

    /// Checks the draft against the other rows, and returns what it would do. It blocks.
    pub(super) fn plan(&self, context: &PlanContext) -> Result<ConfigOutcome, ClusterApiError> {
        let tables = self.check(context)?;
        let names = self.names();
        let before = context.merged_rows(&names);
        let old = Scope::of_rows(&before, &names);
        let new = Scope::of_rows(&tables.tenants, &names);
        new.check_slips(&old, context)?;
        let mut effects = bounded(self.removals.clone());
        effects.extend(new.effects(&old, context)?);
        effects.extend(bounded(self.doubts.iter().cloned().map(doubted).collect()));
        let warnings = bounded(self.warnings.clone());
        let version = if self.is_bulk { context.active.revision } else { self.version };
        let mut tenants = BTreeMap::<_, Vec<_>>::new();
        for edit in self.edits.iter().filter(|_| self.is_bulk) {
            tenants.entry(edit.verb()).or_default().push(edit.name.clone());
        }
        Ok(ConfigOutcome {
            version,
            changes: self.changes(&tenants),
            tenants,
            effects,
            warnings,
            understood: self.understood.clone(),
            ..ConfigOutcome::default()
        })
    }

    /// Returns the tables with the draft applied, unless it conflicts with another row or with the
    /// document. A version that awaits confirmation must remain revertible, so its predecessor counts too.
    fn check(&self, context: &PlanContext) -> Result<Tables, ClusterApiError> {
        let checked = self
            .check_versions(context)
            .map_err(|error| if self.is_self_service { needs_operator() } else { error })?;
        let tables = checked.tables.clone();
        *self.checked.lock() = (self.edits.len() > MAX_EDITS).then_some(checked);
        Ok(tables)
    }

    /// Checks the draft again after the rows have changed. Returns false if it is out of date. It blocks.
    pub(super) fn recheck(&self, context: &PlanContext) -> Result<bool, ClusterApiError> {
        let checked = self.checked.lock().take();
        if let Some(followed) = checked.and_then(|checked| self.follow(checked, context)) {
            *self.checked.lock() = Some(followed);
            return Ok(true);
        }
        Ok(self.is_current(&context.active) && self.check(context).map(|_| true)?)
    }

    /// Updates a check with the rows that have changed since. Returns `None` at any doubt; a full check
    /// then decides, and words the error.
    fn follow(&self, mut checked: Checked, context: &PlanContext) -> Option<Checked> {
        let active = &context.active;
        let changed = changed_rows(&checked.before, &active.tenants);
        if active.version != self.config_version
            || self.edits.iter().any(|edit| changed.contains(&edit.name))
        {
            return None;
        }
        checked.tables.follow(&active.tenants, &changed, Arc::clone).ok()?;
        let rows = changed.iter().filter_map(|tenant| active.tenants.row(tenant));
        if rows.flat_map(|row| &row.resources.trunks).any(|trunk| trunk.probe) {
            checked.tables.check_probes(active, &self.names()).ok()?;
        }
        if let Some(reverted) = &mut checked.reverted {
            let cipher = SecretCipher::new(&context.config.cluster.key);
            let document = Arc::clone(reverted.tenants.document());
            let reload = |row: &Arc<TenantRow>| Arc::new(row.reload(&cipher, &document));
            reverted.follow(&active.tenants, &changed, reload).ok()?;
        }
        checked.before = active.tenants.clone();
        Some(checked)
    }

    fn check_versions(&self, context: &PlanContext) -> Result<Checked, ClusterApiError> {
        let active = Tables::of(&context.active);
        let tables = self.applied(&active, Arc::clone)?;
        tables.check_probes(&context.active, &self.names())?;
        let checked = Checked { before: context.active.tenants.clone(), tables, reverted: None };
        if context.state.config().is_none_or(|newest| newest.confirm_by.is_none()) {
            return Ok(checked);
        }
        let history = context.history();
        let Some(pending) = history.unconfirmed().map(|config| config.version) else {
            return Ok(checked);
        };
        let text = history.cipher.decrypt(history.text(pending - 1)?).map_err(PlanError::from)?;
        let document = Arc::new(SharedConfig::from_stored(&text).map_err(PlanError::from)?);
        let reverted = active.under(Arc::clone(&document), &history.cipher)?;
        match self.applied(&reverted, |row| Arc::new(row.reload(&history.cipher, &document))) {
            Ok(reverted) => Ok(Checked { reverted: Some(reverted), ..checked }),
            Err(cause) => Err(ClusterApiError::PreventsRollback {
                version: pending,
                cause: cause.to_string(),
            }),
        }
    }

    /// Makes the edits in order. An import reaches the table in chunks, so each row must fit before the
    /// later ones are changed.
    fn applied(
        &self,
        before: &Tables,
        parse: impl Fn(&Arc<TenantRow>) -> Arc<TenantRow>,
    ) -> Result<Tables, ClusterApiError> {
        let mut tables = before.clone();
        let mut problems = Vec::new();
        for edit in &self.edits {
            match &edit.new {
                Some((row, _)) => {
                    problems.extend(tables.put(parse(row)).err().map(|cause| edit.locate(&cause)));
                }
                None => tables.remove(&edit.name),
            }
        }
        if !problems.is_empty() {
            return Err(conflict(bounded(problems).join("\n")));
        }
        let names = self.names();
        if Scope::of_rows(&before.tenants, &names)
            .loses_names(&Scope::of_rows(&tables.tenants, &names))
        {
            tables.check_references(before).map_err(PlanError::from)?;
        }
        Ok(tables)
    }

    fn names(&self) -> Vec<Name> {
        self.edits.iter().map(|edit| edit.name.clone()).collect()
    }

    fn changes(&self, tenants: &BTreeMap<&'static str, Vec<Name>>) -> Vec<String> {
        let described = self.edits.iter().take(MAX_DESCRIBED_ROWS);
        let lines = described.flat_map(|edit| rows::changes(edit.old_text(), edit.new_text()));
        if !self.is_bulk || self.edits.is_empty() {
            return lines.collect();
        }
        let counts = tenants.iter().map(|(verb, names)| (names.len(), *verb));
        let counts = counts.chain((self.unchanged > 0).then_some((self.unchanged, "unchanged")));
        let summary: Vec<_> =
            counts.map(|(count, verb)| format!("{} {verb}", counted(count, "tenant"))).collect();
        let more = self.edits.len().saturating_sub(MAX_DESCRIBED_ROWS);
        let more = (more > 0).then(|| format!("and {}", counted(more, "more tenant")));
        std::iter::once(summary.join(", ")).chain(lines).chain(more).collect()
    }

    /// Returns the edits in batches that fit into one command.
    pub(super) fn chunks(&self) -> Vec<Vec<TenantEdit>> {
        let mut chunks: Vec<Vec<TenantEdit>> = Vec::new();
        let mut bytes = 0;
        for RowEdit { name, new, .. } in &self.edits {
            let name = name.clone();
            let edit = match new {
                Some((row, terms)) => {
                    let text = row.text.to_string();
                    TenantEdit::Put(TenantRecord { name, version: 0, text, terms: terms.clone() })
                }
                None => TenantEdit::Remove(name),
            };
            bytes += edit.bytes();
            match chunks.last_mut() {
                Some(chunk) if chunk.len() < MAX_EDITS && bytes <= MAX_CHUNK_BYTES => {
                    chunk.push(edit)
                }
                _ => {
                    bytes = edit.bytes();
                    chunks.push(vec![edit]);
                }
            }
        }
        chunks
    }
}
