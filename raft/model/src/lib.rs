//! The types of the replicated state: IDs, time, commands, records and bounds.
//!
//! This crate is pure: it uses no clock, randomness or I/O. Its types are either carried in a Raft
//! entry ([`Command`]), stored in a replicated table ([`CallRecord`], [`SlotRecord`],
//! [`NodeRecord`], [`ClusterRecord`], [`Cdr`]), or bounds on those ([`limits`]). `storage/codec`
//! encodes them, and `raft/apply` implements the commands. It also holds the [`WaitQueue`], which
//! pure crates and the switch share.
//!
//! The order of fields and enum variants is part of the storage format. See [`Format`] for how that
//! format may change.

pub mod access;
pub mod alarm;
mod aor;
mod certificate;
mod certified;
mod change;
mod cidr;
pub mod command;
mod criteria;
pub mod deck;
pub mod delivery;
mod dialed;
pub mod duration;
pub mod event;
mod flow;
mod format;
pub mod hash;
mod identifier;
mod identifier_key;
mod ids;
mod keyed;
pub mod limit;
pub mod limits;
mod money;
pub mod mutant;
mod name;
mod node_address;
pub mod number;
pub mod privacy;
pub mod proposal;
pub mod record;
pub mod rejected;
mod resolution;
mod standalone;
mod state;
pub mod stream;
mod time;
mod wait;

pub use aor::{Aor, InvalidAor};
pub use certificate::{CertificatePolicy, PeerCertificate, is_valid_for};
pub use certified::CertifiedNode;
pub use cidr::{Cidr, InvalidCidr, is_private};
pub use command::*;
pub use criteria::{CallCriteria, InvalidStatusPattern, SearchedCall, StatusPattern};
pub use dialed::{country_code_digits, international, normalized, plain};
pub use flow::{Flow, Transport, TrunkKey};
pub use format::Format;
pub use identifier::{CallIdentifier, CallIdentifiers, IdentifierKind};
pub use identifier_key::{CallKey, IdentifierKey};
pub use ids::{CallId, CdrId, ClusterId, Epoch, GroupId, Incarnation, NodeId, SlotId, Step};
pub use keyed::{Keyed, KeyedRecords, Keyspace};
pub use money::{Currency, InvalidCurrency, InvalidMoney, InvalidPrice, Money, Price};
pub use name::Name;
pub use node_address::{InvalidNodeAddress, NodeAddress};
pub use record::*;
pub use resolution::Resolution;
pub use standalone::{
    StandaloneChange, StandaloneCommand, StandaloneRecord, Subscription, SubscriptionBounds,
    SubscriptionEnd, SubscriptionState, Watch, WatchedDialog, WatchedState,
};
pub use state::State;
pub use time::{ClockReading, Millis, UtcOffset};
pub use wait::{WaitQueue, WaitReport};
