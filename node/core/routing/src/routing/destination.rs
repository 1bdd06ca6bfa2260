//! Replays a past call against a configuration, so that two configurations can be compared.
//!
//! All trunks are treated as up, and load balancing is derived from the call's identifier. Any
//! difference in the result is therefore caused by the configurations alone.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};

use holdline_model::hash::mix;
use holdline_model::number::NumberTable;
use holdline_model::{Cdr, Name};

use super::{
    FoundRoute, InboundCall, Policy, Routing, SaleRequest, Selector, Trunk, TrunkChoice,
    TrunkRequest,
};
use crate::{CallOrigin, Rules, Steps};

/// The first destination of a call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// The named trunk, or local users.
    Party(Name),
    Application(Name),
    /// The call is rejected with this status code.
    Rejected(u16),
}

impl Routing {
    /// Returns the first destination that the call in `cdr` would have had at its start time.
    ///
    /// `users` is the name that CDRs use in place of a trunk for local users.
    #[must_use]
    pub fn destination(&self, cdr: &Cdr, users: &str, numbers: &NumberTable) -> Destination {
        let from = self.trunk(&cdr.trunk_in);
        if from.is_none() && cdr.trunk_in.as_str() != users {
            return Destination::Rejected(403);
        }
        let (caller, uri) = cdr.replayed();
        let origin = CallOrigin {
            now: cdr.started_at,
            pop: &cdr.pop,
            tenant: from.map_or(&cdr.tenant, |trunk| &trunk.tenant),
            trunk: &cdr.trunk_in,
            caller: &Self::number(caller),
            presented: None,
            stir: cdr
                .decision
                .as_ref()
                .and_then(|decision| Some(decision.verification.as_ref()?.result))
                .unwrap_or_default(),
            numbers: Some(numbers),
            routed: Some(self.routed_numbers()),
            route_by: None,
        };
        let is_to_user = cdr.trunk_out.as_deref() == Some(users);
        let call = InboundCall {
            origin,
            uri,
            asserted: &[],
            dialled_by: (is_to_user && uri == cdr.to).then_some(Rules::NONE),
            is_to_user: is_to_user && uri == cdr.to,
        };
        let mut screened = self.screen(&call, &mut Steps::default());
        let translated = screened.uri.take();
        let shown = screened.caller.take();
        let uri = translated.as_deref().unwrap_or(uri);
        let origin = CallOrigin { caller: shown.as_deref().unwrap_or(origin.caller), ..origin };
        if !self.deliver_from(&cdr.trunk_in, &mut screened, &mut Steps::default()) {
            self.deliver(uri, &origin, &mut screened, &mut Steps::default());
        }
        if self.is_network(&cdr.trunk_in) {
            self.accept_portability(uri, &origin, &mut screened, &mut Steps::default());
        }
        if let Some(name) = screened.application() {
            return Destination::Application(name.clone());
        }
        match &screened.rejection {
            Some(cause) => return Destination::Rejected(cause.status),
            None if is_to_user || screened.user().is_some() => {
                return Destination::Party(users.into());
            }
            None => {}
        }
        let nowhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let request = TrunkRequest {
            uri: screened.routed_uri(uri),
            call_id: &cdr.caller_call_id,
            invite: None,
            source: nowhere.ip(),
            local: nowhere,
            is_emergency: screened.is_emergency,
            origin: screened.routed(origin),
        };
        let Some((found, dialled)) = self.find(request.uri, &request.origin) else {
            return Destination::Rejected(404);
        };
        self.selected(found, dialled.number(), &request, cdr.call.nonce)
    }

    /// Returns the first trunk of a route that may carry a call, unless the call cannot be priced.
    fn selected(
        &self,
        found: FoundRoute<'_>,
        called: String,
        request: &TrunkRequest<'_>,
        call: u64,
    ) -> Destination {
        let is_internal = || {
            let mut trunks = self.members(found.group);
            trunks.all(|trunk| trunk.is_customer_of(request.origin.tenant))
        };
        let sale = SaleRequest {
            number: &called,
            origin: &request.origin,
            is_emergency: request.is_emergency,
            is_internal: &is_internal,
        };
        if let (_, Some(cause)) = self.sell(&sale, &mut Steps::default()) {
            return Destination::Rejected(cause.status);
        }
        let number = request.origin.routing_number(called);
        match Selector::new(call).trunks(self, found, &number, request) {
            Ok(trunks) => Self::first(found, &trunks, call)
                .map_or(Destination::Rejected(503), Destination::Party),
            Err(TrunkChoice::Rejected(cause)) => Destination::Rejected(cause.status),
            Err(TrunkChoice::NoRoute) => Destination::Rejected(404),
            Err(_) => Destination::Rejected(403),
        }
    }

    /// Returns the first trunk. Weighted round robin needs many calls to show its proportions, so
    /// for that policy the trunk is drawn from a hash of the call.
    fn first(found: FoundRoute<'_>, trunks: &[&Trunk], call: u64) -> Option<Name> {
        if found.group.policy != Policy::Weighted {
            return trunks.first().map(|trunk| trunk.name.clone());
        }
        found.group.tiers.iter().find_map(|tier| {
            let members = tier.iter().map(|member| (&member.trunk, member.weight));
            let members =
                members.filter(|(name, _)| trunks.iter().any(|trunk| trunk.name == **name));
            let mut tickets =
                members.flat_map(|(name, weight)| std::iter::repeat_n(name, weight.into()));
            let drawn =
                usize::try_from(mix(call) & 0xffff).ok()? * tickets.clone().count() / 0x1_0000;
            tickets.nth(drawn).cloned()
        })
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Party(name) => name.fmt(f),
            Self::Application(name) => write!(f, "application:{name}"),
            Self::Rejected(status) => write!(f, "rejected ({status})"),
        }
    }
}
