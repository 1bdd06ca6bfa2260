//! The settings that the configuration determined for a call. They are committed with the
//! admission, so later configuration changes do not affect the call.

use std::num::NonZeroU16;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Aor, Attestation, Cause, Currency, Name, NumberTerms, Pricing, Verification};

/// The settings that the configuration determined for a call, apart from its targets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallTerms {
    /// The routing decision, which is copied to the CDR.
    pub decision: RouteDecision,
    /// The maximum duration from the answer, or `None` for no limit.
    pub max_duration: Option<Duration>,
    /// The time between interim records, or `None` if there are none.
    pub interim_interval: Option<Duration>,
    /// The cause, if a rule rejects the call. The call then has no targets.
    pub rejection: Option<Cause>,
    /// The settings of the inbound trunk and of the targets' trunks, without duplicates.
    pub trunks: Vec<TrunkTerms>,
    /// The user who placed the call, if From does not have the user's name.
    pub calling_user: Option<Aor>,
    /// Set if the dialed number has forwards to fall back on, or further tenants pay for the call.
    pub number: Option<Box<NumberTerms>>,
    /// Set if an announcement, a ringback or music on hold is configured for the call.
    pub sounds: Option<Box<crate::announcements::CallSounds>>,
}

/// How a call was routed, with the inputs needed to repeat the routing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteDecision {
    /// The version of the cluster configuration.
    pub version: u64,
    /// The name or prefix of the route, or `None` if no route was used.
    pub route: Option<Name>,
    /// Whether the call was routed as an emergency call.
    pub is_emergency: bool,
    /// Whether the call's tenant has forwarded it for a caller of another tenant.
    pub has_foreign_caller: bool,
    /// Whether the caller has presented another party, and was routed by its forwarding number.
    pub is_forward: bool,
    /// Whether the called URI comes from a 3xx response, and not from the caller.
    pub is_redirected: bool,
    /// Whether a foreign caller has withheld its number, which the call's tenant must then not see.
    pub hides_caller: bool,
    /// The STIR/SHAKEN verification, unless the call was not verified.
    pub verification: Option<Box<Verification>>,
    /// The attestation with which the switch signed the call for its first signing trunk.
    pub attestation: Option<Attestation>,
    /// The calling URI as received, if number rules changed it.
    pub received_from: Option<String>,
    /// The called URI as received, if number rules changed it.
    pub received_to: Option<String>,
    /// What the tenant pays for the call.
    pub pricing: Pricing,
    /// The currency in which the tenant is billed, if it has one.
    pub currency: Option<Currency>,
}

/// The settings of a trunk for the duration of one call. Passwords are not included.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrunkTerms {
    pub name: Name,
    /// Whether the trunk is a carrier, and not a customer.
    pub is_carrier: bool,
    /// Whether every REFER from the trunk and for it is rejected.
    pub rejects_refer: bool,
    /// The trunk's trust level.
    pub trust: Trust,
    /// The in-dialog keepalive, if it is enabled.
    pub alive: Option<DialogKeepalive>,
    /// Whether 3xx responses from the trunk are followed.
    pub follows_redirects: bool,
    /// The host, with an optional port, that the trunk sees in our Via and Contact.
    pub advertise: Option<Name>,
}

/// How far a peer is trusted with caller identity (RFC 3325). Registered users are always
/// untrusted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Trust {
    /// The peer's asserted identities are ignored, and withheld identities are not sent to it.
    Untrusted,
    /// The peer's asserted identities are accepted, and withheld identities are sent to it together
    /// with the privacy request.
    #[default]
    Trusted,
    /// The peer is trusted, may also send commands to phones and transfer any party, and is sent
    /// the identity of calling users.
    Internal,
}

/// In-dialog OPTIONS pings that detect a dead call leg.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DialogKeepalive {
    /// The time between pings.
    pub interval: Duration,
    /// The number of consecutive unanswered pings that ends the call.
    pub failures: NonZeroU16,
}
