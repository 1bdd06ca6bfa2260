//! Rules: number translation, caller-ID screening, header manipulation, barring.
//!
//! A call passes three sets of [`Rules`]: those of where it comes from, of its route, and of the trunk that it goes to.
//! They are applied once, when it is admitted; what they make of it is in its record.

mod barring;
mod conditions;
mod error;
mod number;
mod schedule;

use std::borrow::Cow;
use std::time::Duration;

pub use barring::Barring;
pub use conditions::{CallOrigin, Conditions, NumberSet};
pub use error::RuleError;
pub use number::{Country, NumberEdit, NumberFormat, NumberRule, Replacement, is_dialable};
pub use schedule::{Schedule, TimeWindow, parse_time};

/// What is done to a call at one stage of its way. The default: nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// For the called number, one after the other.
    pub callee: Vec<NumberRule>,
    /// For the calling number.
    pub caller: Vec<NumberRule>,
    /// The calling numbers that may be shown; `None`: all.
    pub caller_ids: Option<NumberSet>,
    /// What is shown in place of another one; `None`: the call does not pass.
    pub default_caller_id: Option<String>,
    /// For the header fields of the INVITE, one after the other.
    pub headers: Vec<HeaderAction>,
    /// The host parts of identities.
    pub hosts: Hosts,
    /// How long the call may last. The shortest of all stages counts.
    pub max_duration: Option<Duration>,
}

/// The host parts of identities; `None`: as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hosts {
    /// In From.
    pub from: Option<String>,
    /// In To.
    pub to: Option<String>,
    /// In P-Asserted-Identity, P-Preferred-Identity and Remote-Party-ID.
    pub asserted: Option<String>,
}

/// A header rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderAction {
    /// The field has this value and no other.
    Set {
        /// The field.
        name: String,
        /// Its value, with `{caller}`, `{callee}` and `{tenant}` filled in.
        value: String,
    },
    /// The field goes; with `*` at the end all that begin so.
    Remove(String),
    /// One field gets the values of another, if that is there.
    Copy {
        /// Whose values.
        from: String,
        /// Which field gets them.
        to: String,
    },
}

/// Where on a call's way rules stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleStage {
    /// Before routing.
    Inbound,
    /// In its route.
    Route,
    /// At the trunk that it goes to.
    Outbound,
}

/// The decisions about a call, a sentence each. The default keeps none, and costs nothing.
#[derive(Clone, Debug, Default)]
pub struct Steps(Option<Vec<String>>);

impl Rules {
    /// Those of what has none.
    pub const NONE: &Self = &Self {
        callee: Vec::new(),
        caller: Vec::new(),
        caller_ids: None,
        default_caller_id: None,
        headers: Vec::new(),
        hosts: Hosts { from: None, to: None, asserted: None },
        max_duration: None,
    };

    /// What becomes of a called number.
    #[must_use]
    pub fn called<'a>(&self, number: &'a str) -> Cow<'a, str> {
        number::translate(&self.callee, number)
    }

    /// What becomes of a calling number; `None` if it may not be shown. Numbers that come in are screened after their
    /// translation, those that leave before it: so all lists are in the form that routes use.
    #[must_use]
    pub fn calling<'a>(&'a self, stage: RuleStage, number: &'a str) -> Option<Cow<'a, str>> {
        let may_show = |number: &str| {
            let is_listed = self.caller_ids.as_ref().is_none_or(|ids| ids.contains(number));
            is_listed || number.eq_ignore_ascii_case("anonymous")
        };
        let otherwise = self.default_caller_id.as_deref();
        match stage {
            RuleStage::Inbound => {
                let number = number::translate(&self.caller, number);
                if may_show(&number) { Some(number) } else { otherwise.map(Cow::Borrowed) }
            }
            RuleStage::Route | RuleStage::Outbound => {
                let number = if may_show(number) { number } else { otherwise? };
                Some(number::translate(&self.caller, number))
            }
        }
    }
}

impl RuleStage {
    /// What people call its rules, on the way to a trunk.
    #[must_use]
    pub fn at(self, trunk: &str) -> String {
        match self {
            Self::Inbound => "inbound rules".to_owned(),
            Self::Route => "rules of the route".to_owned(),
            Self::Outbound => format!("outbound rules of \"{trunk}\""),
        }
    }
}

impl Steps {
    /// Steps that are kept.
    #[must_use]
    pub const fn kept() -> Self {
        Self(Some(Vec::new()))
    }

    /// Whether anybody listens.
    #[must_use]
    pub const fn are_kept(&self) -> bool {
        self.0.is_some()
    }

    /// Adds a sentence, unless it was said: a trunk may have several addresses.
    pub fn say(&mut self, sentence: impl FnOnce() -> String) {
        if let Some(steps) = &mut self.0 {
            let sentence = sentence();
            if !steps.contains(&sentence) {
                steps.push(sentence);
            }
        }
    }

    /// What was said.
    #[must_use]
    pub fn into_sentences(self) -> Vec<String> {
        self.0.unwrap_or_default()
    }
}
