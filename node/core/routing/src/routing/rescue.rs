//! Finds the servers that can take the place of one that has died during a call.
//!
//! The call is not routed again. A server gets the number and the headers that the dead one got, so
//! only the members that are configured like it are eligible.

use holdline_model::{Name, Target};

use super::{FoundRoute, Policy, ResolvedGroup, Routing, Selector, Trunk, TrunkRequest};
use crate::Names;

impl Routing {
    /// Returns whether a trunk is a member of a group that rescues calls.
    #[must_use]
    pub fn rescues(&self, trunk: &Name) -> bool {
        self.rescue_groups.contains_key(trunk)
    }
}

impl Trunk {
    /// Returns whether an INVITE that was composed for `other` may be sent to this trunk.
    #[must_use]
    pub fn may_replace(&self, other: &Self) -> bool {
        let (ours, theirs) = (&self.policy, &other.policy);
        self.name == other.name
            || ((&self.tenant, self.role, ours.trust) == (&other.tenant, other.role, theirs.trust)
                && (&ours.outbound, &ours.stir) == (&theirs.outbound, &theirs.stir)
                && (ours.account.is_none() && theirs.account.is_none())
                && (self.transport.is_secure() || !other.transport.is_secure()))
    }
}

impl ResolvedGroup {
    /// Returns whether a target that was once selected from the group could be selected now.
    fn still_has(&self, routing: &Routing, names: &dyn Names, target: &Target) -> bool {
        let is_there = |trunk: &Trunk| {
            trunk.servers(names).iter().any(|server| server.address == target.flow.peer)
        };
        !self.has_drained(target.flow.peer) && routing.trunk(&target.trunk).is_some_and(is_there)
    }
}

impl Selector {
    /// Returns the targets that may replace `dead`, in failover order. They may include its own address,
    /// as the last. `untried` are the call's earlier failover targets.
    pub fn replacements(
        &mut self,
        routing: &Routing,
        names: &dyn Names,
        dead: &Target,
        untried: &[Target],
        request: &TrunkRequest<'_>,
    ) -> Vec<Target> {
        let index = routing.rescue_groups.get(&dead.trunk).copied();
        let group = index.and_then(|index| routing.groups.get(index));
        let Some((group, former)) = group.zip(routing.trunk(&dead.trunk)) else {
            return Vec::new();
        };
        let number = Routing::number(request.uri);
        let found = FoundRoute { index, group, route: &routing.direct };
        let trunks =
            self.members_for(routing, found, &number, request, &|trunk| trunk.may_replace(former));
        let mut servers = Vec::new();
        // The hashed header is no longer known, but the order that it gave is. Calls that belong together
        // thus meet again.
        if matches!(group.policy, Policy::Hash(_)) {
            let is_usable = |target: &&Target| {
                trunks.iter().any(|trunk| trunk.name == target.trunk)
                    && !self.is_down(&target.trunk)
                    && group.still_has(routing, names, target)
            };
            servers.extend(untried.iter().filter(is_usable).cloned());
        }
        servers.extend(self.group_targets(group, &trunks, "", &number, request, names));
        servers.sort_by_key(|server| server.flow.peer == dead.flow.peer);

        let former_host = former.address.with_transport(former.transport);
        let mut targets: Vec<Target> = Vec::new();
        for Target { trunk: name, flow, routes, .. } in servers {
            let Some(trunk) = routing.trunk(&name) else { continue };
            if targets.iter().any(|known| known.flow.peer == flow.peer) {
                continue;
            }
            // A rule may have replaced the host, and is then the same for both trunks.
            let uri = match dead.uri.rsplit_once(&former_host) {
                Some((head, tail)) => {
                    format!("{head}{}{tail}", trunk.address.with_transport(trunk.transport))
                }
                None => dead.uri.clone(),
            };
            let cost = routing.cost_rate(&name, &number, &request.origin);
            targets.push(Target { trunk: name, flow, uri, routes, cost, ..dead.clone() });
        }
        targets
    }
}
