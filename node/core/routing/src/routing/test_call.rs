//! Routing for test calls: through one trunk group whatever the number.

use std::sync::Arc;

use holdline_model::Name;

use super::{ResolvedRoute, Route, Routing};
use crate::Conditions;

impl Routing {
    /// Returns true if `number` could be an emergency number for any caller. Every short code could
    /// be one in some country.
    #[must_use]
    pub fn may_be_emergency(&self, number: &str) -> bool {
        number.trim_start_matches('+').len() < 7
            || self.is_emergency_number(&format!("tel:{number}"))
            || self.routes_of(number).any(|resolved| resolved.route.emergency)
    }

    /// Routes every number to the group `name`. The group's own routes and their rules still apply
    /// where a prefix matches. Returns `None` if no route uses the group.
    #[must_use]
    pub fn only_through(mut self, name: &Name) -> Option<Self> {
        let leads_there = |resolved: &ResolvedRoute| resolved.route.group.as_ref() == Some(name);
        let group = self.routes.iter().find(|resolved| leads_there(resolved))?.group;
        let routes = Arc::make_mut(&mut self.routes);
        let by_prefix = Arc::make_mut(&mut self.by_prefix);
        for positions in by_prefix.values_mut() {
            positions.retain(|position| routes.get(*position).is_some_and(leads_there));
        }
        for resolved in routes.iter_mut() {
            resolved.route.when = Conditions::default();
        }
        by_prefix.entry(String::new()).or_default().push(routes.len());
        let route = Route { group: Some(name.clone()), ..Route::default() };
        routes.push(ResolvedRoute { route, group });
        Some(self)
    }
}
