//! Adds, changes and removes rows of tenants during faults, through any node.
//!
//! Invariants: an acknowledged sign-up is on every node. Of two concurrent sign-ups with the same source
//! address, at most one succeeds. Nodes at the same revision store the same rows, and at the end those
//! are active on every node.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt as _;
use holdline_config::{ConfigEdit, ConfigSection, ResourceChange};
use holdline_control::{NewRows, TenantChange};
use holdline_model::Name;
use holdline_model::access::AccessRole;
use holdline_model::tenant::TenantRecord;
use holdline_storage::StateReader;
use parking_lot::Mutex;

use crate::host::Host;

/// Records the tenants whose sign-up was acknowledged.
#[derive(Debug, Default)]
pub(crate) struct SignUps(Arc<Mutex<Vec<Name>>>);

impl SignUps {
    /// Sends concurrent changes to three nodes, if they are due.
    pub(crate) fn work(&self, now_ms: u64, hosts: &[Host]) {
        if !now_ms.is_multiple_of(EVERY_MS) {
            return;
        }
        let turn = now_ms / EVERY_MS;
        let changes = [sign_up(turn, "a"), sign_up(turn, "b"), (None, change_or_remove(turn))];
        let hosts = hosts.iter().cycle().skip(usize::try_from(turn).unwrap_or(0));
        for (host, (tenant, to)) in hosts.zip(changes) {
            let Some(started) = host.started() else { continue };
            let acknowledged = Arc::clone(&self.0);
            let change = TenantChange {
                to,
                expected: None,
                role: AccessRole::Admin,
                is_self_service: false,
                dry_run: false,
                yes: true,
            };
            host.spawn(async move {
                // Any change may fail during a fault.
                if started.control.tenants.change(change).await.is_ok() {
                    acknowledged.lock().extend(tenant);
                }
            });
        }
    }

    /// Returns the violations in the final state of the nodes. `is_quiet` means that the run had no
    /// faults, so at least one sign-up must have succeeded.
    pub(crate) fn violations(&self, hosts: &[Host], is_quiet: bool) -> anyhow::Result<Vec<String>> {
        let acknowledged = self.0.lock();
        let mut violations = Vec::new();
        let mut by_revision = BTreeMap::new();
        for host in hosts {
            let Some(started) = host.started() else { continue };
            let state = started.raft.state();
            let rows = stored(&state)?;
            let mut report = |what: String| violations.push(format!("rows: {}: {what}", host.id));
            for tenant in acknowledged.iter().filter(|tenant| !rows.contains_key(*tenant)) {
                report(format!("tenant {tenant} was lost"));
            }
            for turn in rows.keys().filter_map(|tenant| tenant.as_str().strip_prefix("a-")) {
                if rows.contains_key(format!("b-{turn}").as_str()) {
                    report(format!("tenants a-{turn} and b-{turn} have the same source"));
                }
            }
            let revision = state.tenant_index()?.revision;
            if *by_revision.entry(revision).or_insert_with(|| rows.clone()) != rows {
                report(format!("another node has other rows at revision {revision}"));
            }
        }
        if is_quiet && acknowledged.is_empty() {
            violations.push("rows: no sign-up was acknowledged".to_owned());
        }
        Ok(violations)
    }
}

/// Returns a description if the rows that a node stores are not the active ones.
pub(crate) fn missing(host: &Host) -> Option<String> {
    let rows = stored(&host.started()?.raft.state()).ok();
    let active = host.within(|started, _| started.control.tenants.active().now_or_never())?;
    let active = active.map(|active| {
        let usable = active.tenants.rows(None).filter(|row| row.error.is_none());
        usable.map(|row| (row.name.clone(), (row.version, row.text.to_string()))).collect::<Rows>()
    });
    (rows.is_none() || active != rows).then(|| format!("{}: not all rows are active", host.id))
}

/// The version and the text of each row.
type Rows = BTreeMap<Name, (u64, String)>;

fn stored(state: &StateReader) -> anyhow::Result<Rows> {
    let records = state.scan_keyed::<TenantRecord>(&[], MAX_ROWS)?;
    Ok(records.into_iter().map(|(_, row)| (row.name, (row.version, row.text))).collect())
}

/// Returns a new tenant whose trunk has the address of this turn.
fn sign_up(turn: u64, rival: &str) -> (Option<Name>, NewRows) {
    let name = format!("{rival}-{turn}");
    let address = format!("10.9.{}.{}", turn / 250 % 250, turn % 250 + 1);
    let file = format!("name,trunk.name,trunk.address\n{name},{name},{address}\n");
    (Some(name.as_str().into()), NewRows::Imported { file: file.into_bytes(), replace: false })
}

/// Creates, changes and removes one tenant in turn.
fn change_or_remove(turn: u64) -> NewRows {
    let tenant = Name::from("changing");
    if turn.is_multiple_of(3) {
        return NewRows::Removed(vec![tenant]);
    }
    let keys = [("description".to_owned(), Some(format!("turn {turn}").into()))];
    let change = ResourceChange::Put(keys.into());
    let edit = ConfigEdit { section: ConfigSection::Tenant, name: tenant.to_string(), change };
    NewRows::Edited { tenant, edit }
}

const EVERY_MS: u64 = 1_300;

/// More than a run creates.
const MAX_ROWS: usize = 10_000;
