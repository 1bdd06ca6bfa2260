//! Nonces without state: what they say is signed with a key that all nodes have, so that any node can
//! tell one of the cluster's from anything else.
//!
//! A nonce names a slot and an epoch. Only the owner of that slot in that epoch accepts uses of it, and
//! it remembers which ([`super::NonceReplays`]); to everybody else, and to itself when the epoch is over,
//! the nonce is stale. So no two nodes can accept the same use, without a word between them: there
//! is one owner at a time, which the lease and the epochs see to, and a takeover ends all nonces of
//! the owner before.
//!
//! A nonce also says to which address it was given, for us alone to read. Whoever has it has heard at that
//! address; the source of a datagram says nothing by itself. So guesses are counted against that address,
//! and a source is taken for true that comes with its own.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use hmac::{Hmac, Mac};
use holdline_model::{Cidr, Epoch, Ha1, Millis, SlotId};
use sha2::Sha256;

use super::Credentials;
use crate::message::{HeaderName, Message};

/// The key that nonces are signed with: the same on all nodes.
#[derive(Clone, PartialEq, Eq)]
pub struct NonceKey([u8; 32]);

/// What a nonce says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Nonce {
    /// When it was made, by the clock of who made it.
    pub issued: Millis,
    /// The slot whose owner accepts it.
    pub slot: SlotId,
    /// In which epoch.
    pub epoch: Epoch,
    /// Tells nonces of one moment apart.
    pub salt: u64,
    /// The address that it was given to.
    pub given_to: IpAddr,
}

const OPEN: usize = 8 + 2 + 8 + 8;
const ADDRESS: usize = 16;
const FACTS: usize = OPEN + ADDRESS;
const SIGNATURE: usize = 16;

/// Devices that register seldom show nonces that are over by far; addresses change hands more seldom still.
const HEARD_FOR_MS: u64 = 86_400_000;

impl NonceKey {
    /// A key of these bytes.
    #[must_use]
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// The text of a nonce for a realm.
    #[must_use]
    pub fn sign(&self, nonce: &Nonce, realm: &str) -> String {
        let facts = self.masked(nonce.facts());
        let mut text = hex::encode(facts);
        text.push_str(&hex::encode(&self.mac(&facts, realm).finalize().into_bytes()[..SIGNATURE]));
        text
    }

    /// Reads a nonce for a realm; `None` unless the cluster made it. Whether it is still valid is for
    /// the caller to say.
    #[must_use]
    pub fn read(&self, text: &str, realm: &str) -> Option<Nonce> {
        // Accept only the exact text that was issued, so that each nonce has one spelling.
        if text.bytes().any(|digit| digit.is_ascii_uppercase()) {
            return None;
        }
        let bytes = hex::decode(text).ok()?;
        let (facts, rest) = bytes.split_first_chunk::<FACTS>()?;
        let signature: &[u8; SIGNATURE] = rest.try_into().ok()?;
        self.mac(facts, realm).verify_truncated_left(signature).ok()?;
        Some(Nonce::from_facts(&self.masked(*facts)))
    }

    /// Covers the address, or uncovers it: behind a proxy it is none of the peer's business.
    fn masked(&self, mut facts: [u8; FACTS]) -> [u8; FACTS] {
        let (open, address) = facts.split_at_mut(OPEN);
        let mask = self.hmac().chain_update(b"address").chain_update(open).finalize().into_bytes();
        address.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
        facts
    }

    /// Whether whoever sent a message has heard a challenge at this address lately: its credentials hold a nonce that was given to it. What they are worth otherwise
    /// is not looked at.
    #[must_use]
    pub fn was_heard_at(&self, now: Millis, address: IpAddr, message: &Message) -> bool {
        let names = [HeaderName::ProxyAuthorization, HeaderName::Authorization];
        let mut values = names.into_iter().flat_map(|name| message.header_values(name));
        values.any(|value| {
            let Ok(credentials) = Credentials::parse(value) else { return false };
            self.read(&credentials.nonce, &credentials.realm).is_some_and(|nonce| {
                now.since(nonce.issued) < HEARD_FOR_MS && nonce.was_given_to(address)
            })
        })
    }

    /// What stands in for the HA1 of a user that does not exist. Always the same for one name, as a
    /// real one is.
    #[must_use]
    pub fn nobody(&self, user: &str, realm: &str) -> Ha1 {
        let mac = |label: &[u8]| {
            let mac = self.hmac().chain_update(label).chain_update(realm).chain_update([0]);
            <[u8; 32]>::from(mac.chain_update(user).finalize().into_bytes())
        };
        let mut md5 = [0; 16];
        md5.copy_from_slice(&mac(b"nobody md5")[..16]);
        Ha1 { md5, sha256: mac(b"nobody sha256") }
    }

    fn mac(&self, facts: &[u8; FACTS], realm: &str) -> Hmac<Sha256> {
        self.hmac().chain_update(b"nonce").chain_update(facts).chain_update(realm)
    }

    fn hmac(&self) -> Hmac<Sha256> {
        <Hmac<Sha256> as Mac>::new_from_slice(&self.0).expect("HMAC takes keys of any length")
    }
}

impl Nonce {
    /// Whether it was given to whoever is at this address (an IPv6 address counts by /64).
    #[must_use]
    pub fn was_given_to(&self, address: IpAddr) -> bool {
        Cidr::around(self.given_to, 64) == Cidr::around(address, 64)
    }

    fn facts(&self) -> [u8; FACTS] {
        let mut facts = [0; FACTS];
        facts[..8].copy_from_slice(&self.issued.0.to_be_bytes());
        facts[8..10].copy_from_slice(&self.slot.0.to_be_bytes());
        facts[10..18].copy_from_slice(&self.epoch.0.to_be_bytes());
        facts[18..OPEN].copy_from_slice(&self.salt.to_be_bytes());
        let address = match self.given_to {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        facts[OPEN..].copy_from_slice(&address.octets());
        facts
    }

    fn from_facts(facts: &[u8; FACTS]) -> Self {
        let number = |at: usize| {
            let mut bytes = [0; 8];
            bytes.copy_from_slice(&facts[at..at + 8]);
            u64::from_be_bytes(bytes)
        };
        let mut address = [0; ADDRESS];
        address.copy_from_slice(&facts[OPEN..]);
        Self {
            issued: Millis(number(0)),
            slot: SlotId(u16::from_be_bytes([facts[8], facts[9]])),
            epoch: Epoch(number(10)),
            salt: number(18),
            given_to: Ipv6Addr::from(address).to_canonical(),
        }
    }
}

/// Shows nothing.
impl fmt::Debug for NonceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NonceKey(..)")
    }
}
