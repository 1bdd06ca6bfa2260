//! Conditions: which calls a route or a barring is for, besides by their called number.

use std::collections::BTreeSet;

use holdline_model::{Millis, Name};

use super::Schedule;

/// Whose a call is, from where, and when.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallOrigin<'a> {
    /// When it comes.
    pub now: Millis,
    /// The site that it comes in at.
    pub pop: &'a str,
    /// Whose it is.
    pub tenant: &'a str,
    /// The trunk that it comes from, or what stands for users.
    pub trunk: &'a str,
    /// The calling number.
    pub caller: &'a str,
}

/// All of them must hold; one that is empty does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conditions {
    /// It is a call of one of these.
    pub tenants: Vec<Name>,
    /// It comes from one of these.
    pub trunks: Vec<Name>,
    /// It comes in at one of these.
    pub pops: Vec<Name>,
    /// Its calling number is one of these.
    pub callers: Option<NumberSet>,
    /// It comes at one of these times.
    pub times: Option<Schedule>,
}

/// Numbers, and with `*` at the end all that begin so. A lookup does not walk the list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NumberSet {
    numbers: BTreeSet<String>,
    prefixes: BTreeSet<String>,
    longest_prefix: usize,
}

impl Conditions {
    /// What the first one that does not hold is about.
    pub(crate) fn unmet(&self, call: &CallOrigin<'_>) -> Option<&'static str> {
        let lacks =
            |names: &[Name], name| !names.is_empty() && !names.iter().any(|it| it.as_str() == name);
        if lacks(&self.tenants, call.tenant) {
            Some("tenants")
        } else if lacks(&self.trunks, call.trunk) {
            Some("source trunks")
        } else if lacks(&self.pops, call.pop) {
            Some("PoPs")
        } else if self.callers.as_ref().is_some_and(|callers| !callers.contains(call.caller)) {
            Some("callers")
        } else {
            self.times.as_ref().filter(|times| !times.contains(call.now)).map(|_| "times")
        }
    }

    /// How many there are.
    #[must_use]
    pub fn count(&self) -> usize {
        let lists = [&self.tenants, &self.trunks, &self.pops].map(|names| !names.is_empty());
        let others = [self.callers.is_some(), self.times.is_some()];
        lists.into_iter().chain(others).filter(|is_there| *is_there).count()
    }
}

impl NumberSet {
    /// Whether a number is among them.
    #[must_use]
    pub fn contains(&self, number: &str) -> bool {
        let mut heads = (0..=self.longest_prefix).filter_map(|end| number.get(..end));
        self.numbers.contains(number) || heads.any(|head| self.prefixes.contains(head))
    }
}

impl<T: AsRef<str>> FromIterator<T> for NumberSet {
    fn from_iter<I: IntoIterator<Item = T>>(patterns: I) -> Self {
        let mut set = Self::default();
        for pattern in patterns {
            match pattern.as_ref().strip_suffix('*') {
                Some(prefix) => set.prefixes.insert(prefix.to_owned()),
                None => set.numbers.insert(pattern.as_ref().to_owned()),
            };
        }
        set.longest_prefix = set.prefixes.iter().map(String::len).max().unwrap_or(0);
        set
    }
}
