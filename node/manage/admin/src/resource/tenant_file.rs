//! Imports, exports and removes tenants in bulk.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::Body;
use futures::{StreamExt as _, stream};
use holdline_api::kind::{BadRequest, NotFound};
use holdline_api::{
    MAX_TENANT_FILE_BYTES, Problem, TenantExportQuery, TenantImportQuery, TenantRemovalQuery,
    TenantsChangedView,
};
use holdline_config::{TenantRow, TenantTable, hide_secrets};
use holdline_control::{ConfigOutcome, Control, NewRows, TenantChange, Tenants};
use holdline_model::Name;
use holdline_runtime::Replica;

use crate::Caller;
use crate::file_import::FileImports;
use crate::params::shortened;

/// The number of rows that an export converts at a time.
const ROWS_PER_PART: usize = 256;

/// A line of an audit entry holds 1,024 bytes, and a name at most 64.
const NAME_LINE_BYTES: usize = 900;

pub(super) struct TenantFiles {
    replica: Replica,
    tenants: Arc<Tenants>,
    imports: FileImports,
}

impl TenantFiles {
    pub(super) fn new(control: &Control, imports: FileImports) -> Self {
        Self { replica: control.replica.clone(), tenants: Arc::clone(&control.tenants), imports }
    }

    pub(super) async fn import(
        &self,
        caller: &Caller,
        TenantImportQuery { replace, dry_run, yes }: TenantImportQuery,
        file: Body,
    ) -> Result<TenantsChangedView, Problem> {
        let (_turn, file) = self.imports.receive(file, MAX_TENANT_FILE_BYTES).await?;
        self.change(caller, NewRows::Imported { file, replace }, dry_run, yes).await
    }

    pub(super) async fn remove(
        &self,
        caller: &Caller,
        TenantRemovalQuery { dry_run, yes }: TenantRemovalQuery,
        mut names: Vec<String>,
    ) -> Result<TenantsChangedView, Problem> {
        if names.is_empty() {
            return Err(BadRequest::problem("names is empty", "name at least one tenant"));
        }
        names.sort_unstable();
        names.dedup();
        let names = names.into_iter().map(Name::from).collect();
        self.change(caller, NewRows::Removed(names), dry_run, yes).await
    }

    /// Returns the rows of one revision as TOML, including those that the document overrides.
    pub(super) async fn export(&self, query: TenantExportQuery) -> Result<Body, Problem> {
        let active = self.tenants.active().await;
        let rows = self.replica.run(move |_| selected(&active.tenants, &query)).await??;
        let replica = self.replica.clone();
        let parts = stream::iter(rows).chunks(ROWS_PER_PART).then(move |rows| {
            let replica = replica.clone();
            let text = |row: &Arc<TenantRow>| format!("{}\n\n", hide_secrets(&row.text).trim());
            // An error aborts the response, so that a client cannot take a part for the whole.
            async move { replica.run(move |_| rows.iter().map(text).collect::<String>()).await }
        });
        Ok(Body::from_stream(parts))
    }

    async fn change(
        &self,
        caller: &Caller,
        to: NewRows,
        dry_run: bool,
        yes: bool,
    ) -> Result<TenantsChangedView, Problem> {
        let role = caller.role;
        let change =
            TenantChange { to, expected: None, role, is_self_service: false, dry_run, yes };
        let ConfigOutcome { changes, effects, warnings, tenants, nodes_behind, understood, .. } =
            self.tenants.change(change).await?;
        if !dry_run {
            // The summary comes first, because a long entry is cut off.
            let (summary, rest) = changes.split_at(changes.len().min(1));
            caller.audit(summary.to_vec());
            caller.audit_all(tenants.iter().flat_map(|(verb, names)| name_lines(verb, names)));
            caller.audit(effects.iter().map(|effect| format!("confirmed: {effect}")));
            caller.audit(rest.to_vec());
        }
        let nodes_behind = nodes_behind.into_iter().map(|node| node.0).collect();
        Ok(TenantsChangedView { changes, effects, warnings, nodes_behind, understood })
    }
}

/// Lists tenants for the audit log, quoted as in the entry of a single change.
fn name_lines(verb: &str, names: &[Name]) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for name in names {
        match lines.last_mut().filter(|line| line.len() < NAME_LINE_BYTES) {
            Some(line) => line.extend([", \"", name.as_str(), "\""]),
            None => lines.push(format!("{verb}: tenant \"{name}\"")),
        }
    }
    lines
}

fn selected(
    table: &TenantTable,
    query: &TenantExportQuery,
) -> Result<Vec<Arc<TenantRow>>, Problem> {
    let stored = |name: &str| {
        table.stored(name).cloned().ok_or_else(|| {
            NotFound::problem(
                format!("there is no row of tenant \"{}\"", shortened(name)),
                "holdline config show prints the tenants that are managed in the configuration",
            )
        })
    };
    let mut rows: Vec<_> = match &query.names {
        Some(names) => {
            let names: BTreeSet<&str> = names.split(',').collect();
            names.into_iter().map(stored).collect::<Result<_, _>>()?
        }
        None => table.rows(None).cloned().collect(),
    };
    if let Some(profile) = query.profile.as_deref() {
        rows.retain(|row| row.profile.as_deref() == Some(profile));
    }
    Ok(rows)
}
