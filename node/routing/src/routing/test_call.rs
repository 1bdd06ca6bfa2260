//! The routing of a test call: through one trunk group, whatever the number, and never for long.

use std::time::Duration;

use holdline_model::Name;

use super::{ResolvedRoute, Route, Routing};
use crate::{Conditions, Rules};

impl Routing {
    /// Whether a number may be one of emergency for any caller. Every short code may, in some country.
    #[must_use]
    pub fn may_be_emergency(&self, number: &str) -> bool {
        number.trim_start_matches('+').len() < 7
            || self.routes_of(number).any(|it| it.route.is_emergency(number))
    }

    /// The same, but every number goes to this group: by the group's own routes, with their rules, where a prefix fits.
    /// `None` if no route leads there.
    #[must_use]
    pub fn only_through(mut self, name: &Name) -> Option<Self> {
        let leads_there = |it: &ResolvedRoute| it.route.group.as_ref() == Some(name);
        let group = self.routes.iter().find(|it| leads_there(it))?.group;
        for places in self.by_prefix.values_mut() {
            places.retain(|place| self.routes.get(*place).is_some_and(leads_there));
        }
        for resolved in &mut self.routes {
            resolved.route.when = Conditions::default();
        }
        self.by_prefix.entry(String::new()).or_default().push(self.routes.len());
        let route = Route { group: Some(name.clone()), ..Route::default() };
        self.routes.push(ResolvedRoute { route, group });
        Some(self)
    }

    /// The same, but calls of this tenant's users have one rule: they are ended after so long.
    #[must_use]
    pub fn with_max_duration(mut self, tenant: Name, longest: Duration) -> Self {
        self.user_rules
            .insert(tenant, Rules { max_duration: Some(longest), ..Rules::NONE.clone() });
        self
    }
}
