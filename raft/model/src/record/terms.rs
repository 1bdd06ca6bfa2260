//! What the configuration has decided for a call. It comes with the admission, so no later version has a say.

use std::num::NonZeroU16;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Cause, Name};

/// What the configuration has decided for a call, besides its targets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallTerms {
    /// By what it was routed. This goes into its CDR.
    pub decision: RouteDecision,
    /// How long it may last from its answer on; `None`: without end.
    pub max_duration: Option<Duration>,
    /// Why it has no targets, if a rule refuses it.
    pub refusal: Option<Cause>,
    /// The trunk that it came from and those of its targets, each once.
    pub trunks: Vec<TrunkTerms>,
}

/// By what a call was routed, and what it takes to route it again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteDecision {
    /// The version of the cluster's configuration.
    pub version: u64,
    /// The name of its route, or its prefix; `None` if it took none.
    pub route: Option<Name>,
    /// The caller's URI as it came, if number rules have changed it.
    pub received_from: Option<String>,
    /// The same of the dialled URI.
    pub received_to: Option<String>,
}

/// How we deal with a trunk for as long as one call lasts. Passwords are not among it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrunkTerms {
    /// The trunk.
    pub name: Name,
    /// What it is believed and told.
    pub trust: Trust,
    /// Whether it is asked if its end of the call is still there.
    pub alive: Option<AliveCheck>,
    /// Whether its redirections are followed.
    pub follows_redirects: bool,
}

/// What a party is believed and told of who calls (RFC 3325). Users' phones are always outside.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Trust {
    /// It is believed nothing, and told nothing that a caller withholds.
    Outside,
    /// It is believed, and told what callers withhold, along with their wish that it goes no further.
    #[default]
    Believed,
    /// It may besides command phones and refer everybody, and is told which user of ours calls.
    Inside,
}

/// How the end of a call is asked whether it is still there: by OPTIONS within the dialog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AliveCheck {
    /// How often.
    pub interval: Duration,
    /// So many in a row without an answer end the call.
    pub failures: NonZeroU16,
}
