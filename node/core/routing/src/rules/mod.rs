//! Call rules: number translation, caller ID screening, header manipulation and barring.
//!
//! A call passes through three sets of [`Rules`]: its source's, its route's and its outbound
//! trunk's. They are applied once, at admission, and the result is stored in the call's record.

mod barring;
mod conditions;
mod dial_plan;
mod error;
mod number;
mod schedule;

use std::borrow::Cow;
use std::time::Duration;

pub use barring::Barring;
pub use conditions::{CallOrigin, Conditions, NumberSet, RouteBy, RoutedNumbers, UserDestination};
pub use dial_plan::DialPlan;
pub use error::RuleError;
pub use number::{Country, NumberEdit, NumberFormat, NumberRule, Replacement, is_dialable};
pub use schedule::{Schedule, TimeWindow, parse_time};

/// The rules for one stage of a call. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// Translations of the called number, applied in order.
    pub callee: Vec<NumberRule>,
    /// Translations of the calling number, applied in order.
    pub caller: Vec<NumberRule>,
    /// The allowed calling numbers, which may include [`Rules::OWNED`]. `None` allows all.
    pub caller_ids: Option<NumberSet>,
    /// Replaces a calling number that is not allowed. If `None`, such a call does not pass.
    pub default_caller_id: Option<String>,
    /// The sender's country. After the translations, its dial plan turns a number into E.164, unless one
    /// of them names a country itself. Only inbound rules have one.
    pub country: Option<Country>,
    /// Whether a tenant may call satellite and foreign premium numbers. Only its users' rules say so.
    pub allows_premium: bool,
    /// Header rules for the INVITE, applied in order.
    pub headers: Vec<HeaderAction>,
    pub hosts: Hosts,
    /// Adds `user=phone` to the numbers in the Request-URI, From, To and asserted identities.
    pub user_phone: bool,
    /// Maximum call duration. The shortest value of all stages applies.
    pub max_duration: Option<Duration>,
}

/// Replacement host parts for identity headers. `None` keeps the original.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hosts {
    pub from: Option<String>,
    pub to: Option<String>,
    /// Host of P-Asserted-Identity, P-Preferred-Identity and Remote-Party-ID.
    pub asserted: Option<String>,
}

/// A header rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderAction {
    /// Replaces all values of a header.
    Set {
        name: String,
        /// May contain the placeholders `{caller}`, `{callee}` and `{tenant}`.
        value: String,
    },
    /// Removes a header. A trailing `*` removes all headers with that prefix.
    Remove(String),
    /// Copies the values of header `from`, if present, to header `to`.
    Copy { from: String, to: String },
}

/// The stage at which a set of rules applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleStage {
    /// Before routing.
    Inbound,
    /// After the route is chosen.
    Route,
    /// After the outbound trunk is chosen.
    Outbound,
}

/// The routing decisions for a call, one sentence each. The default records nothing and is free.
#[derive(Clone, Debug, Default)]
pub struct Steps(Option<Vec<String>>);

impl Rules {
    /// The empty rule set.
    pub const NONE: &Self = &Self {
        callee: Vec::new(),
        caller: Vec::new(),
        caller_ids: None,
        default_caller_id: None,
        country: None,
        allows_premium: false,
        headers: Vec::new(),
        hosts: Hosts { from: None, to: None, asserted: None },
        user_phone: false,
        max_duration: None,
    };

    /// The entry of `caller_ids` that stands for the tenant's numbers. See [`CallOrigin::owns`].
    pub const OWNED: &str = "owned";

    /// Translates a calling number without screening it.
    #[must_use]
    pub fn translated_caller<'a>(&self, number: &'a str) -> Cow<'a, str> {
        self.translate(&self.caller, number)
    }

    /// Translates a called number.
    #[must_use]
    pub fn called<'a>(&self, number: &'a str) -> Cow<'a, str> {
        self.translate(&self.callee, number)
    }

    /// Like [`Rules::called`], without the dial plan of `country`.
    pub(crate) fn called_as_written<'a>(&self, number: &'a str) -> Cow<'a, str> {
        number::translate(&self.callee, number)
    }

    fn translate<'a>(&self, rules: &[NumberRule], number: &'a str) -> Cow<'a, str> {
        let number = number::translate(rules, number);
        let Some(country) = &self.country else { return number };
        if number.starts_with('+') || rules.iter().any(|rule| rule.country().is_some()) {
            return number;
        }
        country.to_e164(&number).map_or(number, Cow::Owned)
    }

    /// Returns the countries that the translations of called numbers name.
    pub fn named_countries(&self) -> impl Iterator<Item = &'static DialPlan> {
        self.callee.iter().filter_map(|rule| rule.country()?.plan)
    }

    /// Returns the patterns of the headers that the rules remove.
    pub fn removed_headers(&self) -> impl Iterator<Item = &str> {
        self.headers.iter().filter_map(|action| match action {
            HeaderAction::Remove(pattern) => Some(pattern.as_str()),
            HeaderAction::Set { .. } | HeaderAction::Copy { .. } => None,
        })
    }

    /// Translates and screens a calling number. Returns `None` if it is not allowed.
    ///
    /// Inbound numbers are screened after translation and outbound numbers before it, so that every
    /// list is written in the format that routes use.
    #[must_use]
    pub fn calling<'a>(
        &'a self,
        stage: RuleStage,
        number: &'a str,
        origin: &CallOrigin<'_>,
    ) -> Option<Cow<'a, str>> {
        let is_allowed = |number: &str| {
            let is_listed = self.caller_ids.as_ref().is_none_or(|ids| {
                (ids.contains(number) && number != Self::OWNED)
                    || (ids.contains(Self::OWNED) && origin.owns(number))
            });
            is_listed || number.eq_ignore_ascii_case("anonymous")
        };
        let otherwise = self.default_caller_id.as_deref();
        match stage {
            RuleStage::Inbound => {
                let number = self.translated_caller(number);
                if is_allowed(&number) { Some(number) } else { otherwise.map(Cow::Borrowed) }
            }
            RuleStage::Route | RuleStage::Outbound => {
                let number = if is_allowed(number) { number } else { otherwise? };
                Some(self.translated_caller(number))
            }
        }
    }
}

impl RuleStage {
    /// Returns the display name of this stage's rules for a call to `trunk`.
    #[must_use]
    pub fn at(self, trunk: &str) -> String {
        match self {
            Self::Inbound => "inbound rules".to_owned(),
            Self::Route => "route rules".to_owned(),
            Self::Outbound => format!("outbound rules of \"{trunk}\""),
        }
    }
}

impl Steps {
    /// Creates a list that records steps.
    #[must_use]
    pub const fn recording() -> Self {
        Self(Some(Vec::new()))
    }

    /// Returns true if steps are recorded.
    #[must_use]
    pub const fn is_recording(&self) -> bool {
        self.0.is_some()
    }

    /// Records a step. Duplicates are dropped, because a trunk may have several addresses.
    pub fn record(&mut self, sentence: impl FnOnce() -> String) {
        if let Some(steps) = &mut self.0 {
            let sentence = sentence();
            if !steps.contains(&sentence) {
                steps.push(sentence);
            }
        }
    }

    /// Returns the recorded steps.
    #[must_use]
    pub fn into_sentences(self) -> Vec<String> {
        self.0.unwrap_or_default()
    }
}
