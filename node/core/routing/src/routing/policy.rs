//! Per-trunk settings other than addresses: authentication, trust, redirection and rules.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use holdline_model::media::MediaPolicy;
use holdline_model::{CertificatePolicy, DialogKeepalive, Ha1, Name, Trust};
use holdline_sip::digest::{Algorithm, Algorithms, Credentials, ha1};

use crate::{Rules, TrunkLocal, TrunkStir};

/// Per-trunk settings. By default a trunk is identified by source address, needs no credentials, is
/// trusted, and may present any number. The configuration has stricter defaults for a customer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrunkPolicy {
    /// How calls from the trunk are authenticated.
    pub proof: TrunkAuth,
    /// Restricts those of the trunk's sources that are a single address to these ports.
    pub source_ports: Vec<SocketAddr>,
    /// The digits that the trunk dials before each number. They identify it among the trunks at
    /// one address. Empty if there are none.
    pub tech_prefix: String,
    /// The limit on post-dial delay. `None` stands for the cluster's default, and zero for no limit.
    pub progress_timeout: Option<Duration>,
    /// The trunk's responses after which the next target is tried. `None` stands for the cluster's
    /// default.
    pub failover_statuses: Option<Vec<u16>>,
    /// The status that the caller gets, by the trunk's final response. A timeout counts as 408.
    pub status_map: BTreeMap<u16, u16>,
    /// Our credentials for the trunk's digest challenges.
    pub credentials: Option<TrunkCredentials>,
    /// The addresses from which we send to the trunk, and the name that it knows us by.
    pub local: TrunkLocal,
    /// The account to register with the trunk, if it requires registration.
    pub account: Option<super::TrunkAccount>,
    /// How 3xx responses from the trunk are handled.
    pub redirect: RedirectPolicy,
    /// How a REFER for the trunk is handled.
    pub refer: ReferPolicy,
    /// The headers in which the trunk receives the history of a forwarded call.
    pub diversion: DiversionPolicy,
    /// Whether calls from the trunk have the called number in To instead of the Request-URI.
    pub is_called_number_in_to: bool,
    /// In-dialog keepalive that checks whether the trunk's leg of an established call still exists.
    pub alive: Option<DialogKeepalive>,
    /// The number of legs per second that a node moves away from a lost address. `None` stands for
    /// the cluster's default.
    pub relocation_rate: Option<NonZeroU32>,
    /// Whether caller identity is accepted from the trunk and disclosed to it.
    pub trust: Trust,
    /// The application that receives all calls from the trunk, except emergency calls.
    pub application: Option<Name>,
    /// The relay, SRTP, codec and DTMF settings. A routing table adds the trunk's sources to their
    /// `networks`.
    pub media: Arc<MediaPolicy>,
    /// STIR/SHAKEN signing and verification.
    pub stir: TrunkStir,
    /// Whether the trunk takes subscriptions for the mailboxes of the users that it serves.
    pub is_voicemail: bool,
    /// Overrides the recording mode of its tenant.
    pub recording: Option<super::RecordingMode>,
    /// Whether a carrier is sent MESSAGE, SUBSCRIBE and NOTIFY outside a call, which have no CDR.
    pub accepts_messages: bool,
    /// Rules for calls from the trunk, applied before routing.
    pub inbound: Rules,
    /// Rules for calls to the trunk, applied after the route's rules.
    pub outbound: Rules,
}

/// The handling of a 300, 301 or 302 response from a trunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RedirectPolicy {
    /// Relay the response to the caller.
    #[default]
    Relay,
    /// Call the Contact addresses that routing allows.
    Follow,
    /// Forward the call to the first Contact that the trunk may call, at the trunk's expense.
    Forward,
}

/// The handling of a REFER that asks a trunk to call another party.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReferPolicy {
    /// Relay it if that is allowed and the trunk accepts it, and carry it out otherwise.
    #[default]
    Auto,
    /// Relay it if that is allowed, and reject it otherwise.
    Relay,
    /// Carry it out.
    Handle,
    /// Reject it, and also a REFER from the trunk.
    Reject,
}

/// The headers with the history of a forwarded call (RFC 7544).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiversionPolicy {
    /// Both are relayed as received. The switch's own diversions are added to Diversion, and to
    /// History-Info if there is one.
    #[default]
    Relay,
    /// Diversion only (RFC 5806).
    Diversion,
    /// History-Info only (RFC 7044).
    HistoryInfo,
    /// Both, each with all diversions.
    Both,
    /// Neither.
    None,
}

/// How calls from a trunk are authenticated. Every configured check must pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrunkAuth {
    /// The request must come from one of the trunk's source addresses.
    pub by_source: bool,
    /// The peer must present a TLS certificate that satisfies this policy.
    pub by_certificate: Option<CertificatePolicy>,
    /// The request must carry these digest credentials.
    pub by_digest: Option<PeerSecret>,
}

impl Default for TrunkAuth {
    fn default() -> Self {
        Self { by_source: true, by_certificate: None, by_digest: None }
    }
}

/// The digest credentials that a trunk must present to us.
#[derive(Clone, PartialEq, Eq)]
pub struct PeerSecret {
    pub username: String,
    /// The realm of our challenge, unless the request names one of our domains.
    pub realm: Name,
    /// Kept in plaintext, because we may have to challenge before we know the trunk and its realm.
    pub password: String,
    pub algorithms: Algorithms,
}

impl PeerSecret {
    /// Returns a secret with the default algorithms.
    #[must_use]
    pub fn new(username: &str, realm: &str, password: &str) -> Self {
        let username = username.into();
        let realm = realm.into();
        let password = password.into();
        Self { username, realm, password, algorithms: Algorithms::default() }
    }

    /// Returns the HA1 hashes for the login and realm of `credentials`.
    #[must_use]
    pub fn ha1(&self, credentials: &Credentials) -> Ha1 {
        ha1(&credentials.username, &credentials.realm, &self.password)
    }
}

/// The digest credentials that we present to a trunk.
#[derive(Clone, PartialEq, Eq)]
pub struct TrunkCredentials {
    pub username: String,
    pub secret: TrunkSecret,
    /// The algorithms of the challenges that we respond to.
    pub algorithms: Algorithms,
}

/// Our password for a trunk, or its hash.
#[derive(Clone, PartialEq, Eq)]
pub enum TrunkSecret {
    /// A plaintext password, which works for any realm.
    Password(String),
    /// HA1 hashes for a single realm. Only challenges with an algorithm that has a hash can be met.
    Ha1 { md5: Option<[u8; 16]>, sha256: Option<[u8; 32]> },
}

impl TrunkCredentials {
    /// Returns credentials for all algorithms.
    #[must_use]
    pub fn new(username: &str, secret: TrunkSecret) -> Self {
        Self { username: username.to_owned(), secret, algorithms: Algorithms::default() }
    }

    /// Returns the HA1 hashes for `realm`.
    #[must_use]
    pub fn ha1(&self, realm: &str) -> Ha1 {
        match &self.secret {
            TrunkSecret::Password(password) => ha1(&self.username, realm, password),
            TrunkSecret::Ha1 { md5, sha256 } => {
                Ha1 { md5: md5.unwrap_or_default(), sha256: sha256.unwrap_or_default() }
            }
        }
    }

    /// Returns true if we can respond to a challenge that uses `algorithm`.
    #[must_use]
    pub fn knows(&self, algorithm: Algorithm) -> bool {
        match (&self.secret, algorithm) {
            _ if !self.algorithms.allows(algorithm) => false,
            (TrunkSecret::Password(_), _) => true,
            (TrunkSecret::Ha1 { md5, .. }, Algorithm::Md5) => md5.is_some(),
            (TrunkSecret::Ha1 { sha256, .. }, Algorithm::Sha256) => sha256.is_some(),
        }
    }
}

impl fmt::Debug for PeerSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerSecret").field("realm", &self.realm).finish_non_exhaustive()
    }
}

impl fmt::Debug for TrunkCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TrunkCredentials")
    }
}

impl fmt::Debug for TrunkSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TrunkSecret")
    }
}
