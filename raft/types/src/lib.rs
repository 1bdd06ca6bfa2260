//! Small value types: identifiers, time, money, numbers, addresses and the relay's session.
//!
//! This crate is pure: it uses no clock, randomness or I/O. A change here rebuilds nearly every
//! crate, so it holds only types that rarely change and that are needed without the replicated state.
//! Records, commands and replies belong in `raft/model`, which re-exports these types.
//!
//! The order of fields and enum variants is part of the storage format. See [`Format`] for how that
//! format may change.

pub mod audio;
mod certificate;
mod certified;
mod cidr;
pub mod conference;
mod conference_id;
mod counted;
mod dialed;
mod flow;
mod format;
mod ha1;
pub mod hash;
mod identifier;
mod identifier_key;
mod ids;
pub mod media;
mod money;
pub mod mutant;
mod name;
mod node_address;
mod payload;
pub mod persistent;
mod rates;
pub mod recording;
mod retry;
mod time;
pub mod tokens;

pub use certificate::{CertificatePolicy, PeerCertificate, is_valid_for};
pub use certified::CertifiedNode;
pub use cidr::{Cidr, InvalidCidr, is_private};
pub use counted::{counted, plural};
pub use dialed::{DialedNumber, NumberForm, country_code_digits, international, normalized, plain};
pub use flow::{Flow, Transport, TrunkKey, USERS};
pub use format::Format;
pub use ha1::Ha1;
pub use identifier::{CallIdentifier, CallIdentifiers, IdentifierKind};
pub use identifier_key::{CallKey, IdentifierKey};
pub use ids::{CallId, CdrId, ClusterId, Epoch, GroupId, Incarnation, LegId, NodeId, SlotId, Step};
pub use money::{Currency, InvalidCurrency, InvalidMoney, InvalidPrice, Money, Price};
pub use name::Name;
pub use node_address::{InvalidNodeAddress, NodeAddress};
pub use rates::{InvalidRatesId, RateTerms, RatesId};
pub use retry::{Backoff, CircuitBreaker};
pub use time::{ClockReading, Millis, UtcOffset};
