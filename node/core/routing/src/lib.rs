//! Call routing: identifies the trunk that a call comes from, selects and orders the trunks that
//! serve a number, and tracks trunk health.
//!
//! This crate is pure: it has no clock, IO or system randomness. [`Routing`] is an immutable value
//! built from the configuration and the rows of tenants. [`Trunks`] tracks probes and call outcomes,
//! and runs each trunk's circuit breaker. A [`Selector`] uses both to choose trunks for a call.

#![warn(clippy::wildcard_enum_match_arm, clippy::float_arithmetic, clippy::iter_over_hash_type)]

mod address;
mod addresses;
mod listeners;
mod names;
pub mod numbers;
mod ours;
mod registration;
mod routing;
mod rules;
mod sender;
mod sips;
mod stir;
mod trial;
mod trunks;

pub use address::TrunkAddress;
pub use addresses::Addresses;
pub use listeners::{HostRoutes, Listeners, LocalAddress, TrunkLocal};
pub use names::{Names, NoNames};
pub use ours::{OurContact, OurVia, identifier_of};
pub use registration::{
    RegistrationOutcome, RegistrationOutput, Registrations, Site, Surroundings, registration_slot,
};
pub use routing::{AccountHeader, ApplicationRoute, TrunkAccount};
pub use routing::{Announcements, DocumentAnnouncements, Occasion, TenantAnnouncements};
pub use routing::{Author, for_to_header, relayed_parameters, with_user_phone};
pub use routing::{
    Cidr, Destination, DialogKeepalive, Drained, EMERGENCY_NUMBERS, GroupMember, HashOver,
    InboundCall, InvalidCidr, PeerSecret, Policy, RedirectPolicy, Route, Routing, RoutingError,
    ScreenedCall, Selector, Trunk, TrunkAuth, TrunkChoice, TrunkCredentials, TrunkGroup,
    TrunkPolicy, TrunkProxy, TrunkRequest, TrunkSecret, Trust, WhenDown, is_number, plain,
    with_number,
};
pub use routing::{DiversionPolicy, ReferPolicy, TrunkRole};
pub use routing::{DocumentRecording, RecordingMode, RecordingPolicy, TenantRecording};
pub use routing::{Forward, InboundDecks, is_extension, with_portability};
pub use routing::{
    RateDeck, Repriced, SaleRequest, SellDeck, SellPolicy, SellTerms, UnpricedPolicy,
};
pub use routing::{Sources, TenantDomain, TenantRoutes};
pub use rules::{
    Barring, CallOrigin, Conditions, Country, DialPlan, HeaderAction, Hosts, NumberEdit,
    NumberFormat, NumberRule, NumberSet, Replacement, RuleError, RuleStage, Rules, Schedule, Steps,
    TimeWindow, is_dialable, parse_time,
};
pub use rules::{RouteBy, RoutedNumbers, UserDestination};
pub use sender::{Certificates, NoCertificates, Sender};
pub use sips::{is_sips, secured};
pub use stir::{Signed, StirKeys, TrunkStir, VerifyPolicy, VerifyTimes};
pub use trial::{Originate, RouteExplanation, TestedCall};
pub use trunks::{
    BreakerOptions, CallOutcome, ClusterReports, InvalidReport, InviteOutcome, ProbeId,
    ProbeOptions, Reachability, Tracking, TrunkEvent, TrunkHealth, TrunkInput, TrunkOptions,
    TrunkOutput, TrunkReport, TrunkState, TrunkTrials, Trunks, TrunksView, WatchedTrunk,
    probe_request,
};
