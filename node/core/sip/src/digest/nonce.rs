//! Stateless nonces. Each is signed with a key that all nodes share, so any node can verify that
//! the cluster issued it.
//!
//! A nonce contains a slot and an epoch. Only the owner of that slot in that epoch accepts it, and
//! records its uses in [`super::NonceReplays`]. On every other node, and after the epoch ends, the
//! nonce is stale. Leases and epochs guarantee one owner at a time, so no two nodes can accept the
//! same use, and they need no coordination. A takeover invalidates all nonces of the previous
//! owner.
//!
//! A nonce also contains the encrypted address that it was sent to. The source address of a
//! datagram can be spoofed, but a peer that has the nonce must be able to receive at that address.
//! Failed password attempts are therefore counted against that address, and a source address counts
//! as verified if it presents its own nonce.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use hmac::{Hmac, KeyInit as _, Mac as _};
use holdline_types::{Cidr, Epoch, Ha1, Millis, SlotId};
use sha2::Sha256;

use super::Credentials;
use crate::message::{HeaderName, Message};

/// The key that signs nonces. It is the same on all nodes.
#[derive(Clone, PartialEq, Eq)]
pub struct NonceKey([u8; 32]);

/// The contents of a nonce.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Nonce {
    /// The time of issue, by the issuing node's clock.
    pub issued: Millis,
    /// The slot whose owner accepts the nonce.
    pub slot: SlotId,
    /// The slot epoch in which the nonce is valid.
    pub epoch: Epoch,
    /// Distinguishes nonces issued in the same millisecond.
    pub salt: u64,
    /// The address that the nonce was sent to.
    pub issued_to: IpAddr,
}

const PLAINTEXT: usize = 8 + 2 + 8 + 8;
const ADDRESS: usize = 16;
const PAYLOAD: usize = PLAINTEXT + ADDRESS;
const SIGNATURE: usize = 16;

/// How long a nonce verifies a source address. Registering devices reuse expired nonces, but rarely
/// much older ones, and addresses are reassigned even more rarely.
const SOURCE_VERIFIED_FOR_MS: u64 = 86_400_000;

impl NonceKey {
    #[must_use]
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Encodes and signs a nonce for `realm`.
    #[must_use]
    pub fn sign(&self, nonce: &Nonce, realm: &str) -> String {
        let payload = self.masked(nonce.payload());
        let mut text = hex::encode(payload);
        text.push_str(&hex::encode(
            &self.mac(&payload, realm).finalize().into_bytes()[..SIGNATURE],
        ));
        text
    }

    /// Decodes a nonce for `realm`. Returns `None` unless the cluster issued it. The caller must
    /// check whether it is still valid.
    #[must_use]
    pub fn read(&self, text: &str, realm: &str) -> Option<Nonce> {
        // Accept only the exact text that was issued, so that each nonce has one spelling.
        if text.bytes().any(|digit| digit.is_ascii_uppercase()) {
            return None;
        }
        let bytes = hex::decode(text).ok()?;
        let (payload, rest) = bytes.split_first_chunk::<PAYLOAD>()?;
        let signature: &[u8; SIGNATURE] = rest.try_into().ok()?;
        self.mac(payload, realm).verify_truncated_left(signature).ok()?;
        Some(Nonce::from_payload(&self.masked(*payload)))
    }

    /// Encrypts or decrypts the address, so that a peer behind a proxy cannot read it.
    fn masked(&self, mut payload: [u8; PAYLOAD]) -> [u8; PAYLOAD] {
        let (open, address) = payload.split_at_mut(PLAINTEXT);
        let mask = self.hmac().chain_update(b"address").chain_update(open).finalize().into_bytes();
        address.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
        payload
    }

    /// Returns whether the credentials in `message` contain a nonce that was recently sent to
    /// `address`, which shows that the source address is not spoofed. The password is not checked.
    #[must_use]
    pub fn verifies_source(&self, now: Millis, address: IpAddr, message: &Message) -> bool {
        let names = [HeaderName::ProxyAuthorization, HeaderName::Authorization];
        let mut values = names.into_iter().flat_map(|name| message.header_values(name));
        values.any(|value| {
            let Ok(credentials) = Credentials::parse(value) else { return false };
            self.read(&credentials.nonce, &credentials.realm).is_some_and(|nonce| {
                now.since(nonce.issued) < SOURCE_VERIFIED_FOR_MS && nonce.was_issued_to(address)
            })
        })
    }

    /// Returns a dummy HA1 for an unknown user. Like a real one, it is always the same for a given
    /// name.
    #[must_use]
    pub fn dummy_ha1(&self, user: &str, realm: &str) -> Ha1 {
        let mac = |label: &[u8]| {
            let mac = self.hmac().chain_update(label).chain_update(realm).chain_update([0]);
            <[u8; 32]>::from(mac.chain_update(user).finalize().into_bytes())
        };
        let mut md5 = [0; 16];
        md5.copy_from_slice(&mac(b"dummy md5")[..16]);
        Ha1 { md5, sha256: mac(b"dummy sha256") }
    }

    fn mac(&self, payload: &[u8; PAYLOAD], realm: &str) -> Hmac<Sha256> {
        self.hmac().chain_update(b"nonce").chain_update(payload).chain_update(realm)
    }

    fn hmac(&self) -> Hmac<Sha256> {
        Hmac::<Sha256>::new_from_slice(&self.0).expect("HMAC takes keys of any length")
    }
}

impl Nonce {
    /// Returns whether the nonce was sent to `address`. IPv6 addresses are compared by /64.
    #[must_use]
    pub fn was_issued_to(&self, address: IpAddr) -> bool {
        Cidr::around(self.issued_to, 64) == Cidr::around(address, 64)
    }

    fn payload(&self) -> [u8; PAYLOAD] {
        let mut payload = [0; PAYLOAD];
        payload[..8].copy_from_slice(&self.issued.0.to_be_bytes());
        payload[8..10].copy_from_slice(&self.slot.0.to_be_bytes());
        payload[10..18].copy_from_slice(&self.epoch.0.to_be_bytes());
        payload[18..PLAINTEXT].copy_from_slice(&self.salt.to_be_bytes());
        let address = match self.issued_to {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        payload[PLAINTEXT..].copy_from_slice(&address.octets());
        payload
    }

    fn from_payload(payload: &[u8; PAYLOAD]) -> Self {
        let number = |at: usize| {
            let mut bytes = [0; 8];
            bytes.copy_from_slice(&payload[at..at + 8]);
            u64::from_be_bytes(bytes)
        };
        let mut address = [0; ADDRESS];
        address.copy_from_slice(&payload[PLAINTEXT..]);
        Self {
            issued: Millis(number(0)),
            slot: SlotId(u16::from_be_bytes([payload[8], payload[9]])),
            epoch: Epoch(number(10)),
            salt: number(18),
            issued_to: Ipv6Addr::from(address).to_canonical(),
        }
    }
}

/// Omits the key.
impl fmt::Debug for NonceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NonceKey(..)")
    }
}
