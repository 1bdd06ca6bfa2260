//! Routing: whose a call is, which trunks serve a number and in which order, and how the trunks are doing.
//!
//! PURE: no clock, no randomness, no IO. [`Routing`] is made from configuration and never changes; [`Trunks`] hears
//! how calls and probes went, and opens and closes each trunk's circuit breaker; a [`Selector`] chooses by both.

#![warn(
    missing_docs,
    clippy::wildcard_enum_match_arm,
    clippy::float_arithmetic,
    clippy::iter_over_hash_type
)]

mod csprng;
pub mod dice;
mod listeners;
mod names;
mod ours;
mod routing;
mod rules;
mod sender;
mod sips;
mod trunks;

pub use csprng::Csprng;
pub use listeners::Listeners;
pub use names::{Names, NoNames};
pub use ours::{OurContact, OurVia};
pub use routing::{
    AliveCheck, Cidr, Destination, GroupMember, HashOver, InboundCall, InvalidCidr, PeerSecret,
    Policy, RedirectPolicy, Route, Routing, RoutingError, ScreenedCall, Selector, Trunk,
    TrunkAddress, TrunkChoice, TrunkCredentials, TrunkDeck, TrunkGroup, TrunkPolicy, TrunkProof,
    TrunkProxy, TrunkRequest, TrunkSecret, Trust, WhenDown, is_number, plain, with_number,
};
pub use rules::{
    Barring, CallOrigin, Conditions, Country, HeaderAction, Hosts, NumberEdit, NumberFormat,
    NumberRule, NumberSet, Replacement, RuleError, RuleStage, Rules, Schedule, Steps, TimeWindow,
    is_dialable, parse_time,
};
pub use sender::{Certificates, NoCertificates, Sender};
pub use sips::{is_sips, secured};
pub use trunks::{
    BreakerOptions, ClusterSays, InvalidReport, InviteOutcome, ProbeId, ProbeOptions, TrunkEvent,
    TrunkGate, TrunkHealth, TrunkInput, TrunkNews, TrunkOptions, TrunkOutput, TrunkReport,
    TrunkStanding, TrunkTrials, Trunks, TrunksView, WatchedTrunk,
};
