//! The attributes of a request that limits match on.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::Name;

/// The kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    /// A new call. The log entry that admits it takes its tokens.
    Invite,
    /// A REGISTER. This and all following operations spend tokens leased to the node.
    Register,
    /// An OPTIONS request outside a dialog.
    Options,
    /// A MESSAGE request.
    Message,
    /// A SUBSCRIBE or PUBLISH request.
    Subscribe,
    /// A request to the admin API.
    Api,
}

impl Operation {
    /// Returns the name used in the configuration and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Invite => "invite",
            Self::Register => "register",
            Self::Options => "options",
            Self::Message => "message",
            Self::Subscribe => "subscribe",
            Self::Api => "api",
        }
    }
}

/// The attributes of a call that limits need in addition to its tenant, trunk, source and targets.
/// The proposer extracts them, because apply does not parse SIP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    /// The PoP at which the call arrived.
    pub pop: Name,
    /// The calling number: the user part of the From URI without visual separators. At most
    /// [`crate::limits::MAX_LIMIT_TEXT`] bytes.
    pub caller: String,
    /// The called number: the user part of the Request-URI without visual separators, or the whole
    /// URI in lower case if it has no user part (`urn:service:sos`). At most
    /// [`crate::limits::MAX_LIMIT_TEXT`] bytes.
    pub called: String,
    /// Whether this is an emergency call. Routing decides this, and nothing else examines the number.
    pub is_emergency: bool,
    /// Whether this is an emergency call above the rate allowed for emergency calls. Such a call is
    /// subject to limits like any other.
    pub emergency_throttled: bool,
    /// The caller, if another tenant has forwarded the call and pays for it.
    pub foreign_caller: Option<Box<ForeignCaller>>,
}

/// The caller of a number that another tenant forwards. Limits and fraud rules also count the call
/// as the one that it has dialed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignCaller {
    /// The caller's tenant.
    pub tenant: Name,
    /// The number that it has dialed, in the form of [`Demand::called`].
    pub called: String,
}

impl Demand {
    /// Returns whether the call is exempt from rate limits and concurrent call limits.
    #[must_use]
    pub const fn bypasses_limits(&self) -> bool {
        self.is_emergency && !self.emergency_throttled
    }
}

/// The attributes of a request that limits match on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitRequest<'a> {
    /// The kind of request.
    pub operation: Operation,
    /// The PoP at which the request arrived.
    pub pop: &'a str,
    /// The tenant that the request belongs to.
    pub tenant: &'a str,
    /// The inbound trunk.
    pub trunk: &'a str,
    /// The source address.
    pub source: IpAddr,
    /// The calling number.
    pub caller: &'a str,
    /// The called number.
    pub called: &'a str,
}
