//! Persisting a table and restoring it.

use std::sync::Arc;

use holdline_model::limit::LimitConfigError;
use holdline_model::{CallRecord, Phase};

use super::LimitTable;
use crate::DocumentTenants;
use crate::calls::ActiveCall;
use crate::change::{LimitRecord, TableChange};
use crate::plan::LimitPlan;

impl LimitTable {
    /// Returns the records that changed since the last call. `None` means that the record was
    /// deleted.
    pub fn take_changes(&mut self) -> Vec<(LimitRecord, Option<TableChange>)> {
        let mut dirty = std::mem::take(&mut self.dirty);
        dirty
            .extend(std::mem::take(&mut self.accounts.dirty).into_iter().map(LimitRecord::Account));
        dirty.into_iter().map(|record| (self.value(&record), record)).map(|(v, r)| (r, v)).collect()
    }

    /// Returns whether there are changes to persist.
    #[must_use]
    pub fn is_changed(&self) -> bool {
        !self.dirty.is_empty() || !self.accounts.dirty.is_empty()
    }

    fn value(&self, record: &LimitRecord) -> Option<TableChange> {
        Some(match record {
            LimitRecord::Settings => TableChange::Settings(Box::new((*self.settings).clone())),
            LimitRecord::Levels => TableChange::Levels(self.clock.clone(), self.levels.clone()),
            LimitRecord::Tenants => {
                TableChange::Tenants(Box::new((*self.tenants().document).clone()))
            }
            LimitRecord::Port(socket) => TableChange::Port(*socket, self.ports.stored(*socket)?),
            LimitRecord::Trunks => TableChange::Trunks(self.calls.trunks.clone()),
            LimitRecord::Suspension(customer) => {
                TableChange::Suspension(customer.clone(), self.suspensions.get(customer)?.clone())
            }
            LimitRecord::Fraud(key) => {
                TableChange::Fraud(key.clone(), self.fraud.get(key)?.clone())
            }
            LimitRecord::Bucket(key) => {
                let (bucket, check_at_ms) = self.buckets.stored(key)?;
                TableChange::Bucket(key.clone(), bucket, check_at_ms)
            }
            LimitRecord::Account(tenant) => {
                TableChange::Account(tenant.clone(), Box::new(self.accounts.to_store(tenant)?))
            }
            LimitRecord::Lease(key) => {
                TableChange::Lease(key.clone(), self.leases.get(key)?.clone())
            }
            LimitRecord::Rejection(key) => {
                TableChange::Rejection(*key, self.rejections.stored(*key)?)
            }
        })
    }

    /// Rebuilds a table from its stored records, in any order. Add the rows with
    /// [`LimitTable::restore_row`], and then the active calls with [`LimitTable::restore_call`].
    ///
    /// # Errors
    /// The stored configuration is invalid, which can happen only if another version of Holdline
    /// wrote it.
    pub fn restore(
        stored: impl IntoIterator<Item = TableChange>,
    ) -> Result<Self, LimitConfigError> {
        let mut table = Self::default();
        let mut rejections = Vec::new();
        let mut document = Arc::default();
        for change in stored {
            match change {
                TableChange::Settings(settings) => {
                    table.accounts.calendar = settings.customers.calendar.clone();
                    let customers = Arc::new(settings.customers.clone());
                    table.plan =
                        Arc::new(LimitPlan { customers, ..LimitPlan::new(&settings.config)? });
                    table.settings = Arc::from(settings);
                }
                TableChange::Levels(clock, levels) => (table.clock, table.levels) = (clock, levels),
                TableChange::Tenants(tenants) => document = Arc::<DocumentTenants>::from(tenants),
                TableChange::Port(socket, position) => table.ports.restore(socket, position),
                TableChange::Trunks(trunks) => table.calls.trunks = trunks,
                TableChange::Bucket(key, bucket, check_at_ms) => {
                    table.buckets.restore(key, bucket, check_at_ms);
                }
                TableChange::Account(tenant, account) => table.accounts.restore(tenant, *account),
                TableChange::Suspension(customer, suspension) => {
                    table.suspensions.insert(customer, suspension);
                }
                TableChange::Fraud(key, counter) => table.fraud.insert(key, counter),
                TableChange::Lease(key, lease) => {
                    table.leases.insert(key, lease);
                }
                TableChange::Rejection(key, rejected) => rejections.push((key, rejected)),
            }
        }
        Arc::make_mut(&mut table.plan).tenants.document = document;
        let tenants = &table.plan.tenants;
        let limited = tenants.document.spend_limits.keys();
        for tenant in table.accounts.stored().chain(limited).cloned().collect::<Vec<_>>() {
            table.accounts.derive_limits(&tenant, tenants.spend(&tenant));
        }
        table.rejections.restore(rejections);
        table.levels.classes.resize(table.plan.classes.len(), Default::default());
        Ok(table)
    }

    /// Indexes a stored call, and counts it unless it has ended.
    pub fn restore_call(&mut self, record: &CallRecord) {
        self.invites.insert(record.call, record.admission.request_hash());
        self.users.follow(record);
        self.follow_ports(record);
        if record.phase != Phase::Finished {
            // The call may exceed a limit that was lowered after its admission.
            self.calls.insert(&self.plan, record.call, ActiveCall::new(record));
            self.follow_ending(record.call);
        }
    }
}
