//! The types of the replicated state: commands, records and bounds. The value types that they
//! contain, such as IDs and time, are re-exported from `raft/types`.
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
pub mod ban;
mod bounded;
mod calendar;
mod change;
pub mod command;
mod criteria;
pub mod deck;
pub mod delivery;
pub mod duration;
mod endpoint;
pub mod event;
pub mod holders;
pub mod isolated;
mod keyed;
pub mod limit;
pub mod limits;
pub mod number;
pub mod privacy;
pub mod prompt;
pub mod proposal;
mod qualified_name;
pub mod record;
pub mod recording;
pub mod rejected;
pub mod replica_check;
mod resolution;
mod standalone;
mod state;
pub mod stream;
pub mod tenant;
mod url;
pub mod user_import;
mod wait;

pub use aor::{Aor, InvalidAor};
pub use bounded::{bounded, bounded_number};
pub use calendar::Calendar;
pub use command::*;
pub use criteria::{CallCriteria, DialedAs, InvalidStatusPattern, SearchedCall, StatusPattern};
pub use holdline_types::{
    CallId, CallIdentifier, CallIdentifiers, CallKey, CdrId, CertificatePolicy, CertifiedNode,
    Cidr, ClockReading, ClusterId, Currency, DialedNumber, Epoch, Flow, Format, GroupId,
    IdentifierKey, IdentifierKind, Incarnation, InvalidCidr, InvalidCurrency, InvalidMoney,
    InvalidNodeAddress, InvalidPrice, Millis, Money, Name, NodeAddress, NodeId, NumberForm,
    PeerCertificate, Price, SlotId, Step, Transport, TrunkKey, USERS, UtcOffset, counted,
    country_code_digits, hash, international, is_private, is_valid_for, mutant, normalized,
    persistent, plain, plural,
};
pub use keyed::{Keyed, KeyedRecords, Keyspace};
pub use record::*;
pub use resolution::Resolution;
pub use standalone::{
    StandaloneChange, StandaloneCommand, StandaloneRecord, Subscription, SubscriptionBounds,
    SubscriptionEnd, SubscriptionState, Watch, WatchedDialog, WatchedState,
};
pub use state::{ExpiredCall, State};
pub use url::url_origin;
pub use wait::{WaitQueue, WaitReport};
