//! Read access to the users, bindings and calls that this node has applied.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use holdline_model::media::MediaState;
use holdline_model::number::NumberTable;
use holdline_model::{
    Aor, CallId, CallRecord, IdentifierKey, LocationRecord, Name, RegistrationId,
    TrunkRegistration, UserRecord,
};

/// The replicated state is currently unreadable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the replicated state cannot be read")]
pub struct Unreadable;

/// The locally applied state. It may lag the committed state by milliseconds, even for a slot that
/// we own; see [`Directory::applied`].
pub trait Directory: fmt::Debug + Send + Sync {
    /// Returns the index of the last log entry applied on this node.
    fn applied(&self) -> u64;

    /// Returns whether a tenant exists.
    fn has_tenant(&self, _tenant: &Name) -> bool {
        true
    }

    /// Returns whether some users of a domain were imported with only an MD5 hash.
    fn has_md5_only_users(&self, _domain: &str) -> bool {
        false
    }

    /// Looks up a user. The users of a removed tenant are stored, but not found.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    fn user(&self, aor: &Aor) -> Result<Option<UserRecord>, Unreadable>;

    /// Returns the bindings of an address of record, including expired ones.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    fn location(&self, aor: &Aor) -> Result<Option<LocationRecord>, Unreadable>;

    /// Looks up a call in any slot.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    fn call(&self, call: CallId) -> Result<Option<CallRecord>, Unreadable>;

    /// Returns the bytes in which the state keeps a call, so that its owner needs no copy of them.
    fn encoded_call(&self, _call: CallId) -> Option<Bytes> {
        None
    }

    /// Returns the active calls in which a user may have a leg, in any slot.
    ///
    /// # Errors
    /// Fails if the state cannot be read.
    fn calls_of(&self, user: &Aor) -> Result<Vec<CallRecord>, Unreadable>;

    /// Returns some of the active calls that may be from the number `caller` to a customer, in any
    /// slot. See [`CallRecord::deliveries`] for `party`. Calls that cannot be read are left out.
    fn calls_to(&self, _party: &str, _caller: &str) -> Vec<CallRecord> {
        Vec::new()
    }

    /// Returns a domain of which a user has registered from this address.
    fn domain_at(&self, _address: IpAddr) -> Option<Name> {
        None
    }

    /// Returns the key that signs call identifiers, or `None` before the cluster is formed.
    fn identifier_key(&self) -> Option<IdentifierKey>;

    /// Returns the count of wrong passwords, or `None` if they are not limited.
    fn logins(&self) -> Option<Arc<dyn LoginCounts>> {
        None
    }

    /// Returns what the relay has committed about a call, if that exists and can be read.
    fn media_state(&self, _call: CallId) -> Option<MediaState> {
        None
    }

    /// Returns whether a tenant has reached its quota of stored recordings.
    fn is_over_recording_quota(&self, _tenant: &Name) -> bool {
        false
    }

    /// Returns the number table.
    fn numbers(&self) -> Arc<NumberTable> {
        Arc::default()
    }

    /// Returns a registration of the cluster with a carrier, if it exists and can be read.
    fn trunk_registration(&self, _id: &RegistrationId) -> Option<TrunkRegistration> {
        None
    }
}

/// The cluster-wide count of wrong passwords. No method may block.
pub trait LoginCounts: fmt::Debug + Send + Sync {
    /// Returns whether another password may be checked under this key.
    fn may_guess(&self, key: &str) -> bool;

    /// Counts a wrong password, unless the request with this hash has been counted.
    fn failed(&self, key: &str, request: u128);

    /// Counts a request whose password was not checked.
    fn throttled(&self);

    /// Returns the addresses from which a trunk has last authenticated.
    fn trunk_peers(&self, trunk: &Name) -> Vec<SocketAddr>;

    /// Adds an address to those.
    fn add_trunk_peer(&self, trunk: &Name, peer: SocketAddr);
}

/// An empty directory.
#[derive(Clone, Copy, Debug)]
pub struct NoUsers {
    /// The key that signs the identifiers of new calls.
    pub identifier_key: IdentifierKey,
}

impl Default for NoUsers {
    /// Uses an all-zero key, which is suitable only for tests and simulations.
    fn default() -> Self {
        Self { identifier_key: IdentifierKey::new([0; 16]) }
    }
}

impl Directory for NoUsers {
    fn calls_of(&self, _user: &Aor) -> Result<Vec<CallRecord>, Unreadable> {
        Ok(Vec::new())
    }

    fn call(&self, _call: CallId) -> Result<Option<CallRecord>, Unreadable> {
        Ok(None)
    }

    fn identifier_key(&self) -> Option<IdentifierKey> {
        Some(self.identifier_key)
    }

    fn applied(&self) -> u64 {
        u64::MAX
    }

    fn user(&self, _aor: &Aor) -> Result<Option<UserRecord>, Unreadable> {
        Ok(None)
    }

    fn location(&self, _aor: &Aor) -> Result<Option<LocationRecord>, Unreadable> {
        Ok(None)
    }
}
