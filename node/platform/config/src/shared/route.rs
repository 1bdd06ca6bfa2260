//! `[[route]]`: maps a number prefix to trunks, a trunk group, a user or an application.

use holdline_model::Aor;
use holdline_model::limits::MAX_TARGETS;
use holdline_routing::{Route, RuleError, RuleStage};

use super::rules;
use crate::error::{InvalidValue, invalid, is_not};
use crate::reader::{Table, keys, ty};

/// The name by which commands refer to an unnamed route with an empty prefix.
pub(crate) const ANY: &str = "any";

const MAX_PREFIX_BYTES: usize = 64;

/// `origins` are the names that `from_trunks` accepts.
pub(super) fn read(
    table: &Table<'_>,
    trunk_names: &[&str],
    group_names: &[&str],
    applications: &[&str],
    origins: &[&str],
) -> Option<Route> {
    keys! { table:
        /// The beginning of the called number after the inbound rules, such as `"+49"`. `""` matches
        /// every number.
        prefix: ty::text("string", parse_prefix), required();
        /// The route's name. Routes with the same prefix need different names.
        name: ty::name(), defaults_to("the prefix, or `any`");
        /// The trunks to try, in order. Set one of this key, `group`, `user` and `application`.
        trunks: ty::list(ty::reference("trunk", trunk_names)).length(1..=MAX_TARGETS), or_default();
        /// The trunk group that receives the calls.
        group: ty::reference("trunk_group", group_names);
        /// The user who receives the calls, as `name@domain`. The user may also call with these
        /// numbers in From. For many numbers, use the number table (`holdline number`).
        user: ty::text("string", parse_user);
        /// The application that receives the calls. Emergency calls skip the route.
        application: ty::reference("application", applications);
        /// Whether `user` is a PBX, which receives the called number in the Request-URI. Otherwise
        /// the Request-URI is the registered contact.
        pbx: ty::boolean(), defaults_to("`true` for numbers that are longer than `prefix`");
        /// The trunk of a redirect server that looks up ported numbers (LRN dip). The call is then
        /// routed by the `rn` in its response. If the lookup fails, the call takes this route.
        portability_lookup: ty::reference("trunk", trunk_names);
        /// The number of leading characters to remove from the called number.
        strip: ty::int(0..=64), or(0);
        /// Among matching routes with the same prefix, the lowest value wins.
        priority: ty::int(0..=65_535), or(1);
        /// Treat a call to exactly `prefix` as an emergency call: it is never barred or limited, and
        /// trunks that are down are tried too. For longer numbers, add a wildcard to `[emergency]`.
        emergency: ty::boolean(), or(false);
        /// Skip trunks whose rate deck charges more than the tenant's sell deck, for a call of one
        /// minute or per minute. If no trunk is left, the call is rejected with 503.
        skip_unprofitable: ty::boolean(), or(false);
    }
    let when = rules::read_conditions(table, origins);
    keys! { table:
        /// Rules for calls on this route, applied after `strip` and before the outbound rules of
        /// the trunk.
        rules: rules::ty(RuleStage::Route), or_default();
    }
    table.requires("pbx", "user");
    let callees =
        [("user", "a user", "application"), ("application", "an application", "emergency")];
    if let Some((_, callee, other)) = callees.into_iter().find(|(key, ..)| table.has(key)) {
        let keys = ["trunks", "group", "strip", "rules", "portability_lookup", other];
        for key in keys.into_iter().filter(|key| table.has(key)) {
            let problem = format!("a route to {callee} cannot have \"{key}\"");
            table.error(key, invalid(problem, "remove one of the two keys"));
        }
    } else {
        table.exactly_one("trunks", "group");
    }
    let route = Route {
        prefix: prefix?,
        trunks,
        group,
        user,
        application,
        is_pbx: pbx,
        portability_lookup,
        strip,
        emergency,
        skips_unprofitable: skip_unprofitable,
        name,
        when,
        priority,
        rules,
    };
    let id = if route.id().is_empty() { ANY } else { route.id() };
    if !table.is_first("id", id) {
        let key = if route.name.is_some() { "name" } else { "prefix" };
        table.error(key, RuleError::SameRoute(id.to_owned()));
    }
    Some(route)
}

/// Warns of routes that can never match because another route always wins.
pub(super) fn warn_of_shadowed(root: &Table<'_>, routes: &[Route]) {
    let mut sorted: Vec<&Route> = routes.iter().collect();
    sorted.sort_by_key(|route| (&route.prefix, route.rank()));
    for same_prefix in sorted.chunk_by(|a, b| a.prefix == b.prefix) {
        for (index, route) in same_prefix.iter().enumerate() {
            let mut earlier = same_prefix.iter().take(index);
            if let Some(winner) =
                earlier.find(|other| other.when.count() == 0 || other.when == route.when)
            {
                let route = route.id();
                let winner = winner.id();
                root.warn(format!(
                    "route \"{route}\" is never used: route \"{winner}\" always matches first"
                ));
            }
        }
    }
}

fn parse_user(text: &str) -> Result<Aor, InvalidValue> {
    text.parse().map_err(|_| is_not(text, "a user", "use the form alice@example.com"))
}

/// Rejects visual separators: they are removed from called numbers, so they could never match.
fn parse_prefix(text: &str) -> Result<String, InvalidValue> {
    let digits = text.trim_prefix('+');
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '*' | '#' | '_');
    if text.len() > MAX_PREFIX_BYTES {
        let fix = format!("use at most {MAX_PREFIX_BYTES} characters");
        return Err(is_not(text, "a number prefix", fix));
    }
    if !digits.chars().all(is_allowed) {
        let fix = "use digits with an optional leading +, or \"\" to match every number";
        return Err(is_not(text, "a number prefix", fix));
    }
    Ok(text.to_owned())
}
