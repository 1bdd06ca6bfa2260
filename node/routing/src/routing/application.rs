//! Applications: HTTP endpoints to which a number, a trunk or a route hands its calls.

use std::collections::BTreeMap;

use holdline_model::number::NumberTable;
use holdline_model::program::{Application, Dialect};
use holdline_model::{Name, Target};
use holdline_sip::message::Uri;

use super::{Routing, ScreenedCall, Trunk};
use crate::{CallOrigin, RouteBy, Rules, Steps};

/// A configured application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplicationRoute {
    /// The tenant that owns it, and pays for the parties that it dials.
    pub tenant: Name,
    pub dialect: Dialect,
    pub application: Application,
}

impl Routing {
    /// Adds applications, keyed by name.
    #[must_use]
    pub fn with_applications(self, applications: BTreeMap<Name, ApplicationRoute>) -> Self {
        Self { applications, ..self }.with_routed_numbers()
    }

    /// Returns the application with this name.
    #[must_use]
    pub fn application(&self, name: &Name) -> Option<&ApplicationRoute> {
        self.applications.get(name)
    }

    /// Hands a call to the application of the trunk that it comes from, unless it is an emergency
    /// call. Returns whether it has done so.
    pub fn deliver_from(&self, trunk: &Name, call: &mut ScreenedCall, steps: &mut Steps) -> bool {
        let is_eligible =
            !self.applications.is_empty() && !call.is_emergency && call.rejection.is_none();
        let name = is_eligible.then(|| self.trunk(trunk)?.policy.application.clone()).flatten();
        let Some(name) = name else { return false };
        steps.record(|| format!("trunk \"{trunk}\" has an application for all its calls"));
        self.hand_over(name, call, steps);
        true
    }

    pub(super) fn hand_over(&self, name: Name, call: &mut ScreenedCall, steps: &mut Steps) {
        // The URL is left out, because it may contain a secret.
        if let Some(ApplicationRoute { tenant, .. }) = self.application(&name) {
            steps.record(|| {
                format!("the call is handed to application \"{name}\" of tenant {tenant}")
            });
        }
        call.route_by = Some(RouteBy::Application(name));
    }

    /// Returns the customer trunk of `tenant` whose address has the host of `uri`, and its port if
    /// it has one.
    #[must_use]
    pub fn trunk_at(&self, tenant: &Name, uri: &Uri<'_>) -> Option<&Trunk> {
        self.trunks.iter().find(|trunk| trunk.is_customer_of(tenant) && trunk.is_host_of(uri))
    }

    /// Returns whether a number, in the format of the tenant's users, is the tenant's by the number
    /// table or a route, or is among the inbound caller IDs of its users or of one of its trunks.
    #[must_use]
    pub fn has_number(&self, tenant: &Name, number: &str, table: &NumberTable) -> bool {
        let of_users = self.inbound_rules(Target::USERS, tenant);
        let number = of_users.translated_caller(number);
        let is_listed = |rules: &Rules| {
            rules.caller_ids.as_ref().is_some_and(|numbers| numbers.contains(&number))
                || rules.default_caller_id.as_deref() == Some(&*number)
        };
        let mut trunks = self.trunks.iter().filter(|trunk| trunk.belongs_to(tenant));
        let routed = Some(&self.routed_numbers);
        let origin = CallOrigin { tenant, numbers: Some(table), routed, ..CallOrigin::default() };
        origin.owns(&number)
            || is_listed(of_users)
            || trunks.any(|trunk| is_listed(&trunk.policy.inbound))
    }
}
