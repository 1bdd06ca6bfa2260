//! Our account with a carrier that requires registration, and the calls that belong to it.

use std::net::SocketAddr;
use std::time::Duration;

use holdline_model::hash::fnv1a;
use holdline_model::{Name, RegistrationId};
use holdline_sip::message::{Message, Uri};

use super::index::Listed;
use super::keys::Place;
use super::{Routing, Trunk};
use crate::{Names, Sender, TrunkAddress};

/// The Contact parameter that names the account. Carriers return it in the Request-URI.
pub(crate) const LINE: &str = "line";

/// The address of record that the cluster registers with a trunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrunkAccount {
    /// See [`RegistrationId::account`].
    pub id: u64,
    pub user: String,
    pub domain: String,
    /// The expiry to request.
    pub expires: Duration,
    /// Whether each PoP registers a Contact of its own.
    pub is_per_pop: bool,
    /// The header of our INVITEs that names the account, if any.
    pub header: Option<AccountHeader>,
}

/// Where a carrier expects the account in an INVITE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccountHeader {
    From,
    AssertedIdentity,
    PreferredIdentity,
}

impl TrunkAccount {
    pub const DEFAULT_EXPIRES: Duration = Duration::from_secs(600);

    /// Returns an account with the default settings, whose REGISTERs are sent to `next_hop`.
    #[must_use]
    pub fn new(user: String, domain: String, next_hop: &TrunkAddress) -> Self {
        let id = fnv1a(format!("{user}@{domain} {next_hop}").as_bytes());
        Self { id, user, domain, expires: Self::DEFAULT_EXPIRES, is_per_pop: false, header: None }
    }

    /// Returns the address of record.
    #[must_use]
    pub fn aor(&self) -> String {
        format!("sip:{}@{}", self.user, self.domain)
    }

    /// Returns the registration that the calls of a PoP use.
    #[must_use]
    pub fn registration(&self, pop: &Name) -> RegistrationId {
        RegistrationId { account: self.id, pop: self.is_per_pop.then(|| pop.clone()) }
    }

    /// Returns the value of the [`LINE`] parameter.
    pub(crate) fn line(&self) -> String {
        format!("{:016x}", self.id)
    }

    /// Returns whether a URI has the account's user part.
    pub(crate) fn is_user_of(&self, uri: &str) -> bool {
        Uri::parse(uri).is_ok_and(|uri| uri.user == Some(&self.user))
    }

    /// Returns how clearly a request names the account, or `None` if it does not.
    fn named_by(&self, request: &Message) -> Option<u8> {
        let target = request.request_uri().unwrap_or_default();
        let line = Uri::parse(target).ok().and_then(|uri| uri.param(LINE));
        let has_line = line.is_some_and(|line| line.eq_ignore_ascii_case(&self.line()));
        let signs = [self.is_user_of(request.to().uri), self.is_user_of(target), has_line];
        (0..).zip(signs).filter(|(_, is_there)| *is_there).map(|(rank, _)| rank).last()
    }
}

impl TrunkAddress {
    /// Returns the host as a URI has it, without the port.
    #[must_use]
    pub fn host(&self) -> String {
        match self {
            Self::Socket(SocketAddr::V4(address)) => address.ip().to_string(),
            Self::Socket(SocketAddr::V6(address)) => format!("[{}]", address.ip()),
            Self::Name(query) => query.host.clone(),
        }
    }
}

impl Routing {
    /// Returns the trunk of a request whose sender belongs to `trunk`. Several accounts may share a
    /// carrier's address, and the request then names one of them.
    ///
    /// Returns `None` if it names none and they belong to different tenants: a guess could deliver one
    /// tenant's call to another.
    pub fn account_called<'a>(
        &'a self,
        trunk: &'a Trunk,
        sender: &Sender,
        names: &dyn Names,
        request: &Message,
    ) -> Option<&'a Trunk> {
        let claim = trunk.claims(sender, names);
        // The sender chooses what its request names, so that must not outweigh a more specific source.
        let is_equal = |other: &&Trunk| other.claims(sender, names) == claim;
        let accounts = || {
            let trunks = self.index.all(Place::Accounts.key()).map(Listed::trunk).filter(is_equal);
            trunks.filter_map(|trunk| Some((trunk, trunk.policy.account.as_ref()?)))
        };
        let named = accounts().filter_map(|(trunk, of)| Some((of.named_by(request)?, trunk)));
        if let Some((_, named)) = named.max_by_key(|(rank, _)| *rank) {
            return Some(named);
        }
        if trunk.policy.account.is_none() {
            return Some(trunk);
        }
        let plain = claim.and_then(|claim| self.without_account(sender, names, claim));
        let is_shared = accounts().any(|(other, _)| other.tenant != trunk.tenant);
        plain.or((!is_shared).then_some(trunk))
    }
}
