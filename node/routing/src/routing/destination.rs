//! Where a configuration sends a call of the past: by this two configurations are compared.
//!
//! All trunks count as usable, and whose turn it is follows from the call. So two configurations differ about a call
//! only by what they say.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};

use holdline_model::{Cdr, Name};

use super::{FoundRoute, InboundCall, Policy, Routing, Selector, Trunk, TrunkChoice, TrunkRequest};
use crate::dice::mix;
use crate::{CallOrigin, Rules, Steps};

/// Where a call goes first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// To this trunk, or to users.
    Party(Name),
    /// Nowhere, with this status.
    Refused(u16),
}

impl Routing {
    /// Where the call of a record would go first, at the time when it came. `users`: what records have in place of a
    /// trunk for users; `pop`: the site if the record names none; `is_listed`: as for [`Routing::screen`].
    pub fn destination(
        &self,
        cdr: &Cdr,
        users: &str,
        pop: &str,
        is_listed: &dyn Fn(&str) -> bool,
    ) -> Destination {
        let from = self.trunk(&cdr.trunk_in);
        if from.is_none() && cdr.trunk_in.as_str() != users {
            return Destination::Refused(403);
        }
        let (caller, uri) = cdr.received();
        let origin = CallOrigin {
            now: cdr.started_at,
            pop: cdr.decision.as_ref().map_or(pop, |decision| &decision.pop),
            tenant: from.map_or(&cdr.tenant, |trunk| &trunk.tenant),
            trunk: &cdr.trunk_in,
            caller: &Self::number(caller),
        };
        let is_to_user = cdr.trunk_out.as_deref() == Some(users);
        let call = InboundCall {
            origin,
            uri,
            asserted: &[],
            dialled_by: (is_to_user && uri == cdr.to).then_some(Rules::NONE),
        };
        let screened = self.screen(&call, is_listed, &mut Steps::default());
        match screened.refusal {
            Some(cause) => return Destination::Refused(cause.status),
            None if is_to_user => return Destination::Party(users.into()),
            None => {}
        }
        let nowhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let ask = TrunkRequest {
            uri: screened.uri.as_deref().unwrap_or(uri),
            call_id: &cdr.caller_call_id,
            source: nowhere.ip(),
            local: nowhere,
            from,
            is_emergency: screened.is_emergency,
            origin: CallOrigin {
                caller: screened.caller.as_deref().unwrap_or(origin.caller),
                ..origin
            },
        };
        let Some((found, dialled)) = self.find(ask.uri, &ask.origin) else {
            return Destination::Refused(404);
        };
        match Selector::new(cdr.call.nonce).trunks(self, found, &dialled.number(), &ask) {
            Ok(trunks) => self
                .first(found, &trunks, cdr.call.nonce)
                .map_or(Destination::Refused(503), Destination::Party),
            Err(TrunkChoice::Refused(cause)) => Destination::Refused(cause.status),
            Err(_) => Destination::Refused(403),
        }
    }

    /// The first of the trunks. Weights show over many calls only, so there the call draws a lot.
    fn first(&self, found: FoundRoute<'_>, trunks: &[&Trunk], call: u64) -> Option<Name> {
        if found.group.policy != Policy::Weighted {
            return trunks.first().map(|trunk| trunk.name.clone());
        }
        found.group.tiers.iter().find_map(|tier| {
            let members =
                tier.iter().filter_map(|it| Some((&self.trunks.get(it.trunk)?.name, it.weight)));
            let members = members.filter(|(name, _)| trunks.iter().any(|it| it.name == **name));
            let mut lots =
                members.flat_map(|(name, weight)| std::iter::repeat_n(name, weight.into()));
            let drawn = usize::try_from(mix(call) & 0xffff).ok()? * lots.clone().count() / 0x1_0000;
            lots.nth(drawn).cloned()
        })
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Party(name) => name.fmt(f),
            Self::Refused(status) => write!(f, "refused ({status})"),
        }
    }
}
