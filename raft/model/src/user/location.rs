//! The location of a user: the bindings of one address of record (RFC 3261 section 10.3).
//!
//! One record holds all bindings of an AOR, so that a REGISTER is a single atomic write.

use serde::{Deserialize, Serialize};

use crate::{Aor, Flow, Keyed, Keyspace, Millis, UserCount};

/// All bindings of one address of record. An AOR without bindings has no record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocationRecord {
    /// The address of record.
    pub aor: Aor,
    /// The bindings, least recently changed first. At most [`crate::limits::MAX_BINDINGS_PER_AOR`].
    pub bindings: Vec<Binding>,
    /// Hashes of the most recent requests that changed the record, oldest first, used to detect
    /// duplicates. At most [`crate::limits::MAX_REMEMBERED_REQUESTS`].
    pub requests: Vec<u128>,
    /// Previous contacts of devices that registered again with the same instance ID, oldest first.
    /// Existing dialogs still refer to them. At most [`crate::limits::MAX_FORMER_CONTACTS`].
    pub former: Vec<FormerContact>,
}

/// A previous contact of a device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerContact {
    /// The [`Binding::key`] of the device's flow.
    pub key: String,
    /// The contact's URI, as it was registered.
    pub contact: String,
}

/// One registered contact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    /// The unique key: the instance ID and reg-id (RFC 5626 section 6), or else the normalized
    /// contact URI.
    pub key: String,
    /// The contact's URI, as registered.
    pub contact: String,
    /// The q-value, in thousandths.
    pub q: u16,
    /// The Path values, nearest proxy first, each a name-addr (RFC 3327).
    pub path: Vec<String>,
    /// The device's instance ID.
    pub instance: Option<String>,
    /// The reg-id, which distinguishes the flows of one device.
    pub reg_id: Option<u32>,
    /// The Call-ID of the REGISTER that last changed the binding.
    pub call_id: String,
    /// The CSeq number of that REGISTER.
    pub cseq: u32,
    /// The flow on which that REGISTER arrived.
    pub flow: Flow,
    /// The time at which the binding was created or last changed.
    pub at: Millis,
    /// The expiry interval granted to the device, in seconds.
    pub granted_s: u32,
    /// The time at which the binding expires. It is later than the granted interval, so that
    /// refreshes within that margin need no commit.
    pub until: Millis,
    /// Set if the cluster wakes the device by push notification. `contact` then lacks the `pn-`
    /// parameters, so that they cannot reach another party.
    pub push: Option<Box<PushAddress>>,
}

impl Binding {
    /// Returns the texts that the device has chosen.
    pub fn texts(&self) -> impl Iterator<Item = &String> {
        let Self { key, contact, path, instance, call_id, push, .. } = self;
        let push = push
            .iter()
            .flat_map(|push| [&push.provider, &push.prid].into_iter().chain(&push.param));
        [key, contact, call_id].into_iter().chain(path).chain(instance).chain(push)
    }
}

/// The address of a mobile app at its push notification service (RFC 8599 section 4.1.1).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushAddress {
    /// The `pn-provider` parameter, in lower case.
    pub provider: String,
    /// The `pn-prid` parameter.
    pub prid: String,
    /// The `pn-param` parameter.
    pub param: Option<String>,
}

impl PushAddress {
    /// Returns a hash that identifies the app among the devices of its user.
    #[must_use]
    pub fn device(&self) -> u64 {
        crate::hash::fnv1a_extend(
            crate::hash::fnv1a(self.provider.as_bytes()),
            self.prid.as_bytes(),
        )
    }
}

/// Omits the token, with which anyone could track the device.
impl std::fmt::Debug for PushAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PushAddress").field("provider", &self.provider).finish_non_exhaustive()
    }
}

/// An app that must register again before it can be called.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SleepingDevice {
    /// The app's user.
    pub aor: Aor,
    /// See [`PushAddress::device`].
    pub device: u64,
    /// The [`Binding::at`] of its newest binding when the call was routed.
    pub registered_at: Millis,
}

/// The numbers of users and bindings. Apply maintains them, so their limits hold exactly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistrarTotals {
    /// The number of users.
    pub users: u64,
    /// The number of bindings, including expired ones that have not been removed yet.
    pub bindings: u64,
}

/// The sum of [`LocationRecord::stored_bytes`] over the users of one tenant, stored under its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindingBytes(pub u64);

impl BindingBytes {
    /// Returns the most that a tenant with these users may have: 4 MiB, and 8 KiB for each user.
    #[must_use]
    pub const fn quota(users: UserCount) -> u64 {
        users.0.saturating_mul(8 << 10).saturating_add(4 << 20)
    }
}

impl Keyed for BindingBytes {
    const KEYSPACE: Keyspace = Keyspace::BindingBytes;
}

/// What a binding takes besides its texts, in bytes.
const BINDING_BYTES: usize = 256;

impl LocationRecord {
    /// Returns the approximate size of the bindings and the previous contacts, in bytes.
    #[must_use]
    pub fn stored_bytes(&self) -> usize {
        let bindings = self.bindings.iter().flat_map(Binding::texts);
        let former = self.former.iter().flat_map(|former| [&former.key, &former.contact]);
        BINDING_BYTES * self.bindings.len() + bindings.chain(former).map(String::len).sum::<usize>()
    }

    /// Returns the earliest expiry time of the bindings.
    #[must_use]
    pub fn next_end(&self) -> Option<Millis> {
        self.bindings.iter().map(|binding| binding.until).min()
    }

    /// Returns the bindings of the device that has, or previously had, this contact. The most
    /// recently changed binding is last.
    pub fn device_of(&self, contact: &str) -> impl Iterator<Item = &Binding> {
        let has_it = move |binding: &&Binding| {
            let had =
                |former: &FormerContact| former.key == binding.key && former.contact == contact;
            binding.contact == contact || self.former.iter().any(had)
        };
        let instance =
            self.bindings.iter().filter(has_it).find_map(|binding| binding.instance.as_ref());
        self.bindings.iter().filter(move |binding| {
            has_it(binding) || (instance.is_some() && binding.instance.as_ref() == instance)
        })
    }

    /// Returns the newest binding of the app with this [`PushAddress::device`].
    #[must_use]
    pub fn app(&self, device: u64) -> Option<&Binding> {
        self.bindings
            .iter()
            .rfind(|binding| binding.push.as_ref().is_some_and(|push| push.device() == device))
    }

    /// Returns the bindings that have not expired.
    pub fn live(&self, now: Millis) -> impl Iterator<Item = &Binding> {
        self.bindings.iter().filter(move |binding| binding.until > now)
    }
}
