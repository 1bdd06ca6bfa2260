//! The types of the replicated state: commands, records and bounds. The value types that they
//! contain, such as IDs and time, are re-exported from `raft/types`.
//!
//! This crate is pure: it uses no clock, randomness or I/O. Its types are either carried in a Raft
//! entry ([`Command`]), stored in a replicated table ([`CallRecord`], [`SlotRecord`],
//! [`NodeRecord`], [`ClusterRecord`], [`Cdr`]), or bounds on those ([`limits`]). `storage/codec`
//! encodes them, and `raft/apply` implements the commands. It also holds the [`WaitQueue`], which
//! pure crates and the switch share.
//!
//! # Subjects
//!
//! A subject's records, its commands and their effects lie together. The re-exports in `lib.rs` name
//! the file of each item.
//!
//! | Subject | Modules | Contents |
//! |---|---|---|
//! | Calls | `call` | The record of a call, with its legs, dialing, session, transfers, script, orders, media and recordings |
//! | Other requests | `standalone` | MESSAGE, NOTIFY and subscriptions |
//! | Recordings | `recording` | Settings, manifests and the catalog |
//! | Conferences | `conference` | Rosters and seats |
//! | Prompts | `prompt` | Uploaded audio files |
//! | CDRs | `cdr`, `criteria`, `rejected` | CDRs with their amounts, cursors and retention; searches; counts of rejected calls |
//! | Money | `money`, `deck` | Accounts, rates and stored decks. `balance` re-exports accounts with the reservations of calls |
//! | Limits | `limit`, `ban` | Rate and concurrency limits, fraud rules, suspensions and bans |
//! | Tenants | `tenant` | Rows and their imports |
//! | Users | `user` | Addresses of record, credentials, bindings and imports |
//! | Numbers | `number` | The number table |
//! | Trunks | `trunk` | Disabled trunks, registrations with carriers and contested addresses |
//! | Events | `event`, `delivery`, `stream` | Events, the queues of webhooks, and event streams |
//! | Alarms | `alarm` | Alarms, silences and receivers |
//! | Access | `access`, `privacy` | Tokens, quotas, idempotency keys, the audit log and erasures |
//! | Configuration | `config` | Its versions |
//! | Cluster | `cluster` | Members, slots and replica checks |
//! | All subjects | `command`, `proposal`, `state`, `keyed`, `limits` | [`Command`] and [`Reply`], the tables, and their bounds |
//!
//! The other modules are small helpers that several subjects share. The modules form no cycle: a call
//! holds its rates, its recordings and its seat in a conference, so `call` imports those subjects, and
//! whatever they do with a call's record lies in `call`.
//!
//! # Format
//!
//! The order of fields and enum variants is part of the storage format. See [`Format`] for how that
//! format may change.

pub mod access;
pub mod alarm;
pub mod balance;
pub mod ban;
mod bounded;
mod calendar;
mod call;
mod cdr;
mod cluster;
mod command;
pub mod conference;
mod config;
mod criteria;
pub mod deck;
pub mod delivery;
pub mod duration;
mod endpoint;
pub mod event;
mod keyed;
pub mod limit;
pub mod limits;
mod money;
pub mod number;
pub mod privacy;
pub mod prompt;
pub mod proposal;
mod qualified_name;
pub mod recording;
pub mod rejected;
mod resolution;
mod standalone;
mod state;
pub mod stream;
pub mod tenant;
mod trunk;
mod uri;
mod url;
mod user;
mod wait;

pub use bounded::{bounded, bounded_number};
pub use calendar::Calendar;
pub use call::child::{ChildCall, MAX_SPARE_TARGETS, application_headers};
pub use call::command::{CallChange, CallCommand, Closing, End};
pub use call::dialing::added_fields::AddedFields;
pub use call::dialing::attempt::{TrunkAttempt, TrunkAttempts};
pub use call::dialing::command::{
    Accepted, Admit, Attempt, BranchFailed, CalleeAnswer, Cancel, Early, Fail, Woken,
};
pub use call::dialing::{BranchFailure, Dial};
pub use call::end_reason::{Cause, EndReason};
pub use call::late::{AnswerId, LateAnswers, Surplus};
pub use call::leg::dialog::{CseqShift, Dialog, Side};
pub use call::leg::{AckBody, EarlyState, LegPath, LegRecord, LegState, Relocation};
pub use call::media::own_audio::{MAX_EARLY_MEDIA_MS, OwnAudio};
pub use call::media::{announcements, audio, negotiation, relay as media};
pub use call::number::{Fallback, NumberForward, NumberTerms, SideCharge};
pub use call::orders::{Ordered, Orders, PendingDigit};
pub use call::outage::{Outage, ServiceHistory};
pub use call::outcome::{Disposition, HangupBy};
pub use call::record::{
    Admission, AnswerState, CallRecord, CancelCause, Controller, EndState, Phase, Presentation,
    SessionTimer, Target,
};
pub use call::recording::siprec::{MetadataParty, RecorderSession, Setback, Siprec};
pub use call::recording::{
    CallRecordings, MAX_PLANNED_RECORDINGS, NewRecording, PlannedRecording, RecordedEnd,
    RecordedParty, RecordingOutcome,
};
pub use call::script::command::ScriptChange;
pub use call::script::{
    AudioOutcome, Collecting, PartyFailure, Screening, Script, ScriptAudio, ScriptEnd, ScriptStep,
    VerbRecording, program,
};
pub use call::session::command::{
    OfferAnswered, Pracked, Reinvited, Reinviting, Relocated, Updated,
};
pub use call::session::sdp::Sdp;
pub use call::session::{
    Exchange, LocalRequest, NewTarget, Offer, Reinvite, ReliableProvisional, SessionState,
};
pub use call::stir::{Attestation, StirResult, Verification};
pub use call::terms::{CallTerms, DialogKeepalive, RouteDecision, TrunkTerms, Trust};
pub use call::transfer::{
    Charge, ChargedParty, Dismissal, Link, Notice, Refer, Referral, Transfer, TransferKind,
    Transfers,
};
pub use cdr::command::{CdrCommand, PurgeCdrs};
pub use cdr::cursor::{
    CdrCursor, CdrFilter, CursorChange, CursorCommand, CursorKind, CursorStart, PlannedBatch,
    Quarantine, RejectedCdr,
};
pub use cdr::history::{HistoryKind, HistoryRecord};
pub use cdr::range::{CdrRange, LostCdrs};
pub use cdr::rating::Rating;
pub use cdr::retention::{Ancestor, CdrCutoff, CdrRetention, PendingRetention};
pub use cdr::{Cdr, CdrDetails, CdrProgram, InvalidPattern, NumberPattern, isolated};
pub use cluster::command::{
    AdmitNode, FormCluster, NodeUp, PreferredOwnerChange, RemoveNode, SetDraining, SetFailed,
    SetFormat, SetManualPromotion, SetPreferredOwners, SlotMove, TransferSlots,
};
pub use cluster::node::{AddressScope, Listener, NodeRecord, NodeRole, Removal};
pub use cluster::record::ClusterRecord;
pub use cluster::replica_check;
pub use cluster::roster::{MemberState, Roster, RosterEntry};
pub use cluster::slot::{OwnerSpan, SlotRecord, TransferReason};
pub use command::Command;
pub use command::reply::{CallGrant, Rejection, Reply};
pub use config::{ConfigVersion, ConfirmConfig, SetConfig};
pub use criteria::{CallCriteria, DialedAs, InvalidStatusPattern, SearchedCall, StatusPattern};
pub use holdline_types::{
    CallId, CallIdentifier, CallIdentifiers, CallKey, CdrId, CertificatePolicy, CertifiedNode,
    Cidr, ClockReading, ClusterId, Currency, DialedNumber, Epoch, Flow, Format, GroupId, Ha1,
    IdentifierKey, IdentifierKind, Incarnation, InvalidCidr, InvalidCurrency, InvalidMoney,
    InvalidNodeAddress, InvalidPrice, LegId, Millis, Money, Name, NodeAddress, NodeId, NumberForm,
    PeerCertificate, Price, RateTerms, SlotId, Step, Transport, TrunkKey, USERS, UtcOffset,
    counted, country_code_digits, hash, international, is_private, is_valid_for, mutant,
    normalized, persistent, plain, plural,
};
pub use keyed::{Keyed, KeyedRecords, Keyspace};
pub use limit::command::{LimitTick, ResetLimits};
pub use money::rate::{Pricing, Rate};
pub use resolution::Resolution;
pub use standalone::{
    StandaloneChange, StandaloneCommand, StandaloneRecord, Subscription, SubscriptionBounds,
    SubscriptionEnd, SubscriptionState, Watch, WatchedDialog, WatchedState,
};
pub use state::{ExpiredCall, State};
pub use trunk::registration::{RegistrationId, SetTrunkRegistration, TrunkRegistration};
pub use trunk::{DisabledTrunk, DisabledTrunks, SetTrunk, TrunkDirection, TrunkIdentity, holders};
pub use uri::{plain_number, user_of};
pub use url::url_origin;
pub use user::aor::{Aor, InvalidAor};
pub use user::command::{
    BindingChange, PutUser, Register, RegisterBounds, RemoveBindings, RemoveUser, SweepBindings,
};
pub use user::import as user_import;
pub use user::location::{
    Binding, BindingBytes, FormerContact, LocationRecord, PushAddress, RegistrarTotals,
    SleepingDevice,
};
pub use user::record::{UserCount, UserRecord};
pub use wait::{WaitQueue, WaitReport};
