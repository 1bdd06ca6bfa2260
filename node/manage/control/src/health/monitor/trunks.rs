//! The state of the trunks as this node sees it.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdline_api::TrunkRegistrationView;
use holdline_config::TrunkConfig;
use holdline_model::Name;
use holdline_routing::{TrunkAccount, TrunkAddress, TrunkState, TrunksView};
use holdline_runtime::Replica;
use holdline_runtime::active_config::ActiveConfig;
use holdline_sip::locate::Location;
use holdline_transport::dns::Locator;
use tokio::sync::watch;

use crate::health::status::{NOT_RESOLVED_YET, TrunkStatus};

#[derive(Debug)]
pub struct TrunkMonitor {
    pub(crate) replica: Replica,
    pub(crate) config: watch::Receiver<Arc<ActiveConfig>>,
    pub(crate) view: watch::Receiver<Arc<TrunksView>>,
    pub(crate) locator: Locator,
}

impl TrunkMonitor {
    /// Returns the status of each trunk of the document, in configuration order.
    pub fn status(&self) -> Vec<TrunkStatus> {
        let config = Arc::clone(&self.config.borrow());
        self.status_of(&config.shared.trunks)
    }

    /// Returns the status of the document's trunks, and of those of rows whose health is tracked
    /// because they are probed or failing.
    pub(crate) fn tracked(&self) -> Vec<TrunkStatus> {
        let config = Arc::clone(&self.config.borrow());
        let view = Arc::clone(&self.view.borrow());
        let document = &config.shared.trunks;
        let listed: BTreeSet<&Name> = document.iter().map(|trunk| &trunk.name).collect();
        let of_rows = view.trunks.keys().filter(|name| !listed.contains(name));
        self.status_of(document.iter().chain(of_rows.filter_map(|name| config.tenants.trunk(name))))
    }

    /// Returns the status of these trunks, which may be those of rows. The time that it takes does not
    /// depend on how many others there are.
    pub fn status_of<'a>(
        &self,
        trunks: impl IntoIterator<Item = &'a TrunkConfig>,
    ) -> Vec<TrunkStatus> {
        let Replica { state, clock, .. } = &self.replica;
        let view = Arc::clone(&self.view.borrow());
        let disabled = state.disabled_trunks();
        let config = Arc::clone(&self.config.borrow());
        let probed = config.probed_rows();
        let stored = self.replica.trunk_registrations().unwrap_or_default();
        let registrations = |account: &TrunkAccount| {
            let ours = stored.iter().filter(|record| record.id.account == account.id);
            let view = |record| TrunkRegistrationView::new(account.aor(), record, clock.read());
            let mut views: Vec<_> = ours.map(view).collect();
            if views.is_empty() {
                views.push(TrunkRegistrationView { aor: account.aor(), ..Default::default() });
            }
            views
        };
        let status = trunks.into_iter().map(|trunk| {
            let is_row = config
                .tenants
                .row(&trunk.tenant)
                .is_some_and(|row| row.resources.trunks.iter().any(|own| own.name == trunk.name));
            let is_probed = if is_row { probed.contains(&trunk.name) } else { trunk.probe };
            let health = match is_row {
                true => Some(view.health(&trunk.name)),
                false => view.trunks.get(&trunk.name).cloned(),
            };
            TrunkStatus {
                name: trunk.name.clone(),
                tenant: trunk.tenant.clone(),
                role: trunk.role,
                address: trunk.next().0.to_string(),
                resolves_to: self.resolves_to(trunk),
                is_probed,
                health: health.map(|mut health| {
                    // The monitor does not count the calls of every customer.
                    if is_row {
                        let calls = state.limits(|table| table.calls_of_trunk(&trunk.name));
                        health.calls = calls.map_or(0, u64::from);
                    }
                    if let TrunkState::Down { until: Some(until) } = &mut health.state {
                        *until = clock.read().offset.to_utc(*until);
                    }
                    health
                }),
                disabled: disabled.get(&trunk.name).map(|record| record.direction),
                disabled_since: disabled.since(&trunk.name),
                registrations: trunk.policy.account.as_ref().map(registrations).unwrap_or_default(),
            }
        });
        status.collect()
    }

    /// Returns the last DNS result for a trunk, or `None` if its address is not a host name.
    fn resolves_to(&self, trunk: &TrunkConfig) -> Option<Result<Arc<Location>, String>> {
        let TrunkAddress::Name(query) = trunk.next().0 else { return None };
        Some(match self.locator.last(query) {
            Some(found) => found.map_err(|error| error.to_string()),
            None => Err(NOT_RESOLVED_YET.to_owned()),
        })
    }
}
