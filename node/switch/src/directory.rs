//! Gives the call engines access to users, bindings and calls in the local state.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use holdline_call::{Directory, LoginCounts, Unreadable};
use holdline_model::media::MediaState;
use holdline_model::number::NumberTable;
use holdline_model::{Aor, CallId, CallRecord, IdentifierKey, LocationRecord, UserRecord};
use holdline_model::{Name, RegistrationId, TrunkRegistration};
use holdline_raft::RaftHandle;
use holdline_storage::{StateError, StateReader};

/// The maximum number of a user's calls that are read for a busy lamp.
const MAX_USER_CALLS: usize = 16;

/// The maximum number of calls from one number to one customer that are read to verify a forward.
const MAX_DELIVERED_CALLS: usize = 4;

/// Reads the replicated state synchronously. Each read is one key lookup, almost always served from
/// memory.
#[derive(Debug)]
pub(crate) struct StateDirectory {
    pub(crate) state: StateReader,
    pub(crate) raft: RaftHandle,
    /// `None` for an engine that checks no passwords.
    pub(crate) logins: Option<Arc<dyn LoginCounts>>,
}

impl Directory for StateDirectory {
    fn applied(&self) -> u64 {
        self.raft.applied_index().unwrap_or(0)
    }

    fn has_tenant(&self, tenant: &Name) -> bool {
        // Apply makes the decisive check, so a failed read need not reject anything.
        self.state.limits(|table| table.tenants().has(tenant)).unwrap_or(true)
    }

    fn has_md5_only_users(&self, domain: &str) -> bool {
        matches!(
            self.state.keyed(domain.as_bytes()),
            Ok(Some(holdline_model::user_import::Md5Domain))
        )
    }

    fn user(&self, aor: &Aor) -> Result<Option<UserRecord>, Unreadable> {
        let user = self.state.user(aor).map_err(|error| unreadable(&error))?;
        Ok(user.filter(|user| self.has_tenant(&user.tenant)))
    }

    fn call(&self, call: CallId) -> Result<Option<CallRecord>, Unreadable> {
        self.state.call(call).map_err(|error| unreadable(&error))
    }

    fn encoded_call(&self, call: CallId) -> Option<Bytes> {
        self.state.encoded_call(call)
    }

    fn calls_of(&self, user: &Aor) -> Result<Vec<CallRecord>, Unreadable> {
        let calls = self
            .state
            .limits(|table| table.users().calls_of(user).take(MAX_USER_CALLS).collect::<Vec<_>>());
        let calls = calls.map_err(|error| unreadable(&error))?.into_iter();
        calls.filter_map(|call| self.call(call).transpose()).collect()
    }

    fn calls_to(&self, party: &str, caller: &str) -> Vec<CallRecord> {
        let calls = self.state.limits(|table| {
            table.users().calls_to(party, caller).take(MAX_DELIVERED_CALLS).collect::<Vec<_>>()
        });
        calls.unwrap_or_default().into_iter().filter_map(|call| self.call(call).ok()?).collect()
    }

    fn domain_at(&self, address: IpAddr) -> Option<Name> {
        self.state.limits(|table| table.users().domain_at(address)).ok()?
    }

    fn logins(&self) -> Option<Arc<dyn LoginCounts>> {
        self.logins.clone()
    }

    fn media_state(&self, call: CallId) -> Option<MediaState> {
        self.state.keyed(&MediaState::key(call)).ok()?
    }

    fn is_over_recording_quota(&self, tenant: &Name) -> bool {
        matches!(self.state.may_record(tenant), Ok(false))
    }

    fn numbers(&self) -> Arc<NumberTable> {
        self.state.numbers()
    }

    fn trunk_registration(&self, id: &RegistrationId) -> Option<TrunkRegistration> {
        self.state.keyed(&id.key()).ok()?
    }

    fn identifier_key(&self) -> Option<IdentifierKey> {
        self.state.identifier_key()
    }

    fn location(&self, aor: &Aor) -> Result<Option<LocationRecord>, Unreadable> {
        self.state.location(aor).map_err(|error| unreadable(&error))
    }
}

fn unreadable(error: &StateError) -> Unreadable {
    tracing::error!(
        event = "user.read_failed", %error,
        "cannot read users and bindings; dropping requests from users"
    );
    Unreadable
}
