//! Applications: HTTP endpoints to which a number, a trunk or a route hands its calls.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_model::number::NumberTable;
use holdline_model::program::{Application, Dialect, StatusCallback};
use holdline_model::tenant::{qualified, unqualified};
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
    /// Receives the end of each inbound call.
    pub callback: Option<StatusCallback>,
}

impl Routing {
    /// Adds the document's applications, keyed by name.
    #[must_use]
    pub fn with_applications(mut self, applications: BTreeMap<Name, ApplicationRoute>) -> Self {
        self.applications = Arc::new(applications);
        self.assign_routed_numbers();
        self
    }

    /// Returns the application that a tenant means by a name: its row's, or else the document's. The
    /// latter may belong to another tenant.
    #[must_use]
    pub fn application(&self, tenant: &str, name: &str) -> Option<&ApplicationRoute> {
        self.application_of_row(tenant, name).or_else(|| self.applications.get(name))
    }

    /// Returns the application with a cluster-wide name, which is `NAME@TENANT` for a row's.
    #[must_use]
    pub fn application_named(&self, name: &str) -> Option<&ApplicationRoute> {
        self.applications.get(name).or_else(|| {
            let (name, tenant) = unqualified(name);
            self.application_of_row(tenant?, name)
        })
    }

    /// Returns the cluster-wide name of the application that a tenant means by a name.
    pub(super) fn application_name(&self, tenant: &str, name: &str) -> Name {
        match self.application_of_row(tenant, name) {
            Some(_) => qualified(name, tenant),
            None => name.into(),
        }
    }

    fn application_of_row(&self, tenant: &str, name: &str) -> Option<&ApplicationRoute> {
        self.rows.get(tenant)?.application(name)
    }

    /// Hands a call to the application of the trunk that it comes from, unless it is an emergency
    /// call. Returns whether it has done so.
    pub fn deliver_from(&self, trunk: &Name, call: &mut ScreenedCall, steps: &mut Steps) -> bool {
        let is_eligible = !call.is_emergency && call.rejection.is_none();
        let Some(source) = self.trunk(trunk).filter(|_| is_eligible) else { return false };
        let Some(name) = &source.policy.application else { return false };
        // A tenant must not replace the application that the document has given to a trunk.
        let name = match self.index.named(trunk) {
            Some(_) => name.clone(),
            None => self.application_name(&source.tenant, name),
        };
        steps.record(|| format!("trunk \"{trunk}\" has an application for all its calls"));
        self.hand_over(name, call, steps);
        true
    }

    /// Hands a call to the application with a cluster-wide name.
    pub(super) fn hand_over(&self, name: Name, call: &mut ScreenedCall, steps: &mut Steps) {
        // The URL is left out, because it may contain a secret.
        if let Some(ApplicationRoute { tenant, .. }) = self.application_named(&name) {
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
        self.trunks_of(tenant).find(|trunk| trunk.is_customer_of(tenant) && trunk.is_host_of(uri))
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
        let mut trunks = self.trunks_of(tenant).filter(|trunk| trunk.belongs_to(tenant));
        let routed = Some(self.routed_numbers());
        let origin = CallOrigin { tenant, numbers: Some(table), routed, ..CallOrigin::default() };
        origin.owns(&number)
            || is_listed(of_users)
            || trunks.any(|trunk| is_listed(&trunk.policy.inbound))
    }
}
