//! Conditions that restrict a route or barring rule by anything other than the called number.

use std::collections::{BTreeMap, BTreeSet};

use holdline_model::number::{NumberTable, NumberTarget};
use holdline_model::{Aor, DialedNumber, Millis, Name, StirResult, Target};

use super::{DialPlan, Schedule};

/// The most entries of a tenant among which a number for one of its parties is looked for.
const MAX_SEARCHED_ENTRIES: usize = 4_096;

/// The properties of a call that conditions test.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallOrigin<'a> {
    /// Arrival time.
    pub now: Millis,
    /// The PoP that received the call.
    pub pop: &'a str,
    pub tenant: &'a str,
    /// The inbound trunk, or the placeholder name for local users.
    pub trunk: &'a str,
    /// The calling number.
    pub caller: &'a str,
    /// The caller ID that the callee is shown instead, if the call is forwarded or transferred.
    pub presented: Option<&'a str>,
    /// The result of STIR/SHAKEN verification. A call that was not verified counts as unsigned.
    pub stir: StirResult,
    /// The number table. `None` stands for an empty one.
    pub numbers: Option<&'a NumberTable>,
    /// The numbers that routes give to tenants. `None` stands for none.
    pub routed: Option<&'a RoutedNumbers>,
    /// What routes the call, if not the called number.
    pub route_by: Option<&'a RouteBy>,
}

/// What routes a call instead of the prefix of its called number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouteBy {
    /// The call goes to this trunk, whichever tenant it comes from.
    Trunk(Name),
    User(UserDestination),
    /// The call is handed to the application with this cluster-wide name.
    Application(Name),
    /// The number has been looked up (RFC 4694). If it is ported, this is its routing number.
    Ported(Option<String>),
}

/// The user who receives the calls to a number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserDestination {
    pub aor: Aor,
    /// The owner of the number, to which the user must belong. `None` if a route names the user.
    pub owner: Option<Name>,
    /// Whether the number replaces the user part of the registered contact.
    pub is_pbx: bool,
    /// Whether the caller may reach the user even if that belongs to another tenant.
    pub is_public: bool,
}

/// The prefixes that routes lead to customers, with the tenants of those customers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutedNumbers {
    owners: BTreeMap<String, Vec<Name>>,
    longest_prefix: usize,
}

impl RoutedNumbers {
    pub(crate) fn add(&mut self, prefix: &str, owners: Vec<Name>) {
        self.longest_prefix = self.longest_prefix.max(prefix.len());
        self.owners.entry(prefix.to_owned()).or_default().extend(owners);
    }

    /// The longest prefix decides, as it does for a call to the number.
    fn owners_of(&self, number: &str) -> Option<&Vec<Name>> {
        let mut heads = (1..=self.longest_prefix).rev().filter_map(|end| number.get(..end));
        heads.find_map(|head| self.owners.get(head))
    }

    /// Returns a prefix of a tenant that is long enough to be a number.
    fn number_of(&self, tenant: &str) -> Option<&str> {
        let is_number = |prefix: &str| prefix.strip_prefix('+').is_some_and(DialPlan::is_possible);
        let prefixes = self.owners.keys().map(String::as_str);
        prefixes
            .filter(|prefix| is_number(prefix) && self.owns(tenant, prefix))
            .max_by_key(|prefix| prefix.len())
    }

    fn owns(&self, tenant: &str, number: &str) -> bool {
        let owners = self.owners_of(number);
        owners.is_some_and(|owners| owners.iter().any(|owner| owner.as_str() == tenant))
    }
}

impl<'a> CallOrigin<'a> {
    /// Returns whether the call's tenant owns a number. The number table decides, and for other
    /// numbers the routes do.
    #[must_use]
    pub fn owns(&self, number: &str) -> bool {
        match self.numbers.and_then(|table| table.get(number.parse().ok()?)) {
            Some(entry) => entry.tenant == self.tenant,
            None => self.routed.is_some_and(|routed| routed.owns(self.tenant, number)),
        }
    }

    /// Returns the tenant that owns a number, unless routes give it to several.
    #[must_use]
    pub fn owner_of(&self, number: &str) -> Option<&'a str> {
        if let Some(entry) = self.numbers.and_then(|table| table.get(number.parse().ok()?)) {
            return Some(entry.tenant);
        }
        let (first, others) = self.routed?.owners_of(number)?.split_first()?;
        others.iter().all(|other| other == first).then_some(first.as_str())
    }

    /// Returns a number that the call's tenant owns, preferably one that leads to `party`, which is the
    /// name of a user or a trunk.
    #[must_use]
    pub fn own_number(&self, party: &str) -> Option<String> {
        let leads_there = |target: &NumberTarget<'_>| match target {
            NumberTarget::User(name) | NumberTarget::Pbx(name) | NumberTarget::Trunk(name) => {
                name == party
            }
            NumberTarget::Application(_) | NumberTarget::Number(_) => false,
        };
        let own = || self.numbers.into_iter().flat_map(|table| table.of_tenant(self.tenant));
        let mut searched = own().take(MAX_SEARCHED_ENTRIES);
        match searched.find(|entry| entry.targets.iter().any(leads_there)).or_else(|| own().next())
        {
            Some(entry) => Some(entry.range.first.to_string()),
            None => self.routed?.number_of(self.tenant).map(str::to_owned),
        }
    }

    /// Returns the origin of a call that a number of `tenant` forwards. The owner has chosen the
    /// destination, so the call is placed as by one of its users, whichever trunk it came from.
    #[must_use]
    pub const fn forwarded_by(self, tenant: &'a str) -> Self {
        Self { tenant, trunk: Target::USERS, ..self }
    }

    /// Returns the number that routes and rate decks match: that of a ported number's new network,
    /// and otherwise `called`.
    pub(crate) fn routing_number(&self, called: String) -> String {
        match self.route_by {
            Some(RouteBy::Ported(Some(number))) => number.clone(),
            Some(RouteBy::Ported(None) | RouteBy::Trunk(_))
            | Some(RouteBy::User(_) | RouteBy::Application(_))
            | None => called,
        }
    }
}

/// A call must meet all conditions. An empty condition matches every call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    pub tenants: Vec<Name>,
    /// Inbound trunks.
    pub trunks: Vec<Name>,
    /// PoPs that received the call.
    pub pops: Vec<Name>,
    /// Calling numbers.
    pub callers: Option<NumberSet>,
    /// Times of the week.
    pub times: Option<Schedule>,
    /// Results of STIR/SHAKEN verification.
    pub stir: Vec<StirResult>,
}

/// A set of exact numbers and of prefixes, which are written with a trailing `*`. A lookup is
/// logarithmic in the size of the set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NumberSet {
    written: Patterns,
    /// The entries that stand for international numbers, as their digits.
    international: Patterns,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Patterns {
    numbers: BTreeSet<String>,
    prefixes: BTreeSet<String>,
    longest_prefix: usize,
}

impl Conditions {
    /// Returns the subject of the first condition that the call does not meet.
    pub(crate) fn unmet(&self, call: &CallOrigin<'_>) -> Option<&'static str> {
        self.unmet_by(call, NumberSet::contains)
    }

    /// Like [`Self::unmet`], with the test of whether `callers` has the calling number.
    pub(crate) fn unmet_by(
        &self,
        call: &CallOrigin<'_>,
        has: impl Fn(&NumberSet, &str) -> bool,
    ) -> Option<&'static str> {
        let lacks = |names: &[Name], name| {
            !names.is_empty() && !names.iter().any(|listed| listed.as_str() == name)
        };
        if lacks(&self.tenants, call.tenant) {
            Some("tenants")
        } else if lacks(&self.trunks, call.trunk) {
            Some("source trunks")
        } else if lacks(&self.pops, call.pop) {
            Some("PoPs")
        } else if self.callers.as_ref().is_some_and(|callers| !has(callers, call.caller)) {
            Some("callers")
        } else if !self.stir.is_empty() && !self.stir.contains(&call.stir) {
            Some("STIR/SHAKEN results")
        } else {
            self.times.as_ref().filter(|times| !times.contains(call.now)).map(|_| "times")
        }
    }

    /// Returns the number of non-empty conditions.
    #[must_use]
    pub fn count(&self) -> usize {
        let lists = [&self.tenants, &self.trunks, &self.pops].map(|names| !names.is_empty());
        let others = [self.callers.is_some(), self.times.is_some(), !self.stir.is_empty()];
        lists.into_iter().chain(others).filter(|is_there| *is_there).count()
    }
}

impl NumberSet {
    /// Returns true if `number`, as it is written, equals an exact entry or starts with a prefix entry.
    #[must_use]
    pub fn contains(&self, number: &str) -> bool {
        self.written.contains(number)
    }

    /// Returns the exact entries.
    pub fn numbers(&self) -> impl Iterator<Item = &str> {
        self.written.numbers.iter().map(String::as_str)
    }

    /// Returns true if an entry is another spelling of an international number, or of its prefix.
    pub(crate) fn contains_international(&self, number: DialedNumber<'_>) -> bool {
        number.international().is_some_and(|digits| self.international.contains(digits))
    }
}

impl<T: AsRef<str>> FromIterator<T> for NumberSet {
    fn from_iter<I: IntoIterator<Item = T>>(patterns: I) -> Self {
        let mut set = Self::default();
        for pattern in patterns {
            let pattern = pattern.as_ref();
            let prefix = pattern.strip_suffix('*');
            let digits = match prefix {
                Some(prefix) => DialedNumber::international_prefix(prefix),
                None => DialedNumber::new(pattern).international(),
            };
            set.written.insert(prefix.unwrap_or(pattern), prefix.is_some());
            if let Some(digits) = digits {
                set.international.insert(digits, prefix.is_some());
            }
        }
        set
    }
}

impl Patterns {
    fn insert(&mut self, text: &str, is_prefix: bool) {
        if is_prefix {
            self.prefixes.insert(text.to_owned());
            self.longest_prefix = self.longest_prefix.max(text.len());
        } else {
            self.numbers.insert(text.to_owned());
        }
    }

    fn contains(&self, number: &str) -> bool {
        let mut heads = (0..=self.longest_prefix).filter_map(|end| number.get(..end));
        self.numbers.contains(number) || heads.any(|head| self.prefixes.contains(head))
    }
}
