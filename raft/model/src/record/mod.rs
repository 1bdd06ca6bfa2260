//! The stored records, one per file. `storage` defines their keys and encoding.

pub(crate) mod added_fields;
pub mod announcements;
mod attempt;
pub mod audio;
pub mod balance;
mod call;
mod cdr;
mod cdr_cursor;
mod cdr_range;
mod cdr_retention;
mod child;
mod cluster;
pub mod conference;
mod config;
mod dialing;
mod dialog;
mod end_reason;
mod history;
mod interim;
mod late;
mod leg;
mod location;
pub mod media;
mod mirrored_legs;
pub mod negotiation;
mod node;
mod number;
mod orders;
mod outage;
mod own_audio;
pub mod program;
mod rating;
mod recordings;
mod roster;
mod script;
mod sdp;
mod session;
mod siprec;
mod slot;
mod stir;
mod terms;
mod transfer;
mod trunk;
mod trunk_registration;
mod user;

pub use added_fields::AddedFields;
pub use attempt::{TrunkAttempt, TrunkAttempts};
pub use call::{
    Admission, AnswerState, CallRecord, CancelCause, Controller, EndState, Phase, Presentation,
    SessionTimer, Target,
};
pub use cdr::{Cdr, CdrDetails, CdrProgram, Disposition, HangupBy, InvalidPattern, NumberPattern};
pub use cdr::{plain_number, user_of};
pub use cdr_cursor::{
    CdrCursor, CdrFilter, CursorChange, CursorCommand, CursorKind, CursorStart, PlannedBatch,
    Quarantine, RejectedCdr,
};
pub use cdr_range::{CdrRange, LostCdrs};
pub use cdr_retention::{Ancestor, CdrCutoff, CdrRetention, PendingRetention};
pub use child::{ChildCall, MAX_SPARE_TARGETS, application_headers};
pub use cluster::ClusterRecord;
pub use config::ConfigVersion;
pub use dialing::{BranchFailure, Dial};
pub use dialog::{CseqShift, Dialog, Side};
pub use end_reason::{Cause, EndReason};
pub use history::{HistoryKind, HistoryRecord};
pub use holdline_types::{Ha1, LegId, RateTerms};
pub use late::{AnswerId, LateAnswers};
pub use leg::{AckBody, EarlyState, LegPath, LegRecord, LegState, Relocation};
pub use location::{
    Binding, BindingBytes, FormerContact, LocationRecord, PushAddress, RegistrarTotals,
    SleepingDevice,
};
pub use node::{AddressScope, Listener, NodeRecord, NodeRole, Removal};
pub use number::{Fallback, NumberForward, NumberTerms, SideCharge};
pub(crate) use orders::MAX_ORDER_IDS;
pub use orders::{Orders, PendingDigit};
pub use outage::{Outage, ServiceHistory};
pub use own_audio::{MAX_EARLY_MEDIA_MS, OwnAudio};
pub use rating::{Pricing, Rate, Rating};
pub use recordings::{
    CallRecordings, MAX_PLANNED_RECORDINGS, NewRecording, PlannedRecording, RecordedEnd,
    RecordedParty, RecordingOutcome,
};
pub use roster::{MemberState, Roster, RosterEntry};
pub(crate) use script::bytes_of_stream;
pub use script::{
    AudioOutcome, Collecting, PartyFailure, Screening, Script, ScriptAudio, ScriptEnd, ScriptStep,
    VerbRecording,
};
pub use sdp::Sdp;
pub use session::{
    Exchange, LocalRequest, NewTarget, Offer, Reinvite, ReliableProvisional, SessionState,
};
pub use siprec::{MetadataParty, RecorderSession, Setback, Siprec};
pub use slot::{OwnerSpan, SlotRecord, TransferReason};
pub use stir::{Attestation, StirResult, Verification};
pub use terms::{CallTerms, DialogKeepalive, RouteDecision, TrunkTerms, Trust};
pub use transfer::{
    Charge, ChargedParty, Dismissal, Link, Notice, Refer, Referral, Transfer, TransferKind,
    Transfers,
};
pub use trunk::{DisabledTrunk, DisabledTrunks, TrunkDirection, TrunkIdentity};
pub use trunk_registration::{RegistrationId, SetTrunkRegistration, TrunkRegistration};
pub use user::{UserCount, UserRecord};
