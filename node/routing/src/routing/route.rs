//! A route: which trunks serve the numbers that begin with a prefix.

use holdline_model::Name;

use crate::{Conditions, Rules};

/// Numbers with this prefix go to these trunks, or to this group of trunks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// What the dialled number begins with, `+` included, without visual separators. Empty: every
    /// number. The longest prefix wins.
    pub prefix: String,
    /// Names of trunks, in the order of trying; at most [`holdline_model::limits::MAX_TARGETS`].
    /// Empty if there is a group.
    pub trunks: Vec<Name>,
    /// The trunk group that serves the numbers instead.
    pub group: Option<Name>,
    /// How many leading characters of the number are removed before it is sent on.
    pub strip: usize,
    /// Calls that must be tried whatever is known of the trunks: they pass through open breakers.
    pub emergency: bool,
    /// What tells it from other routes with its prefix.
    pub name: Option<Name>,
    /// Which calls it is for. Others go on to the next route, and to shorter prefixes.
    pub when: Conditions,
    /// Of routes with one prefix, that with the smallest is looked at first; then that with more conditions; then by
    /// their names. Where they stand in the document does not count.
    pub priority: u16,
    /// What it does to its calls, after `strip`.
    pub rules: Rules,
}

impl Route {
    /// What it is known by: its name, else its prefix.
    #[must_use]
    pub fn id(&self) -> &str {
        self.name.as_deref().unwrap_or(&self.prefix)
    }

    /// Its place among those with its prefix.
    #[must_use]
    pub fn rank(&self) -> impl Ord {
        (self.priority, std::cmp::Reverse(self.when.count()), self.id())
    }

    /// Whether it makes an emergency call of one to a number. A route for 911 takes 911123456789, too: to a carrier
    /// that is Delhi.
    pub(super) fn is_emergency(&self, number: &str) -> bool {
        let only_begins_so = number.len() >= FULL_NUMBER_DIGITS
            && number.starts_with(|c: char| c.is_ascii_digit())
            && (1..=SHORT_CODE_DIGITS).contains(&self.prefix.len());
        self.emergency && !only_begins_so
    }
}

/// An emergency number of so many digits is one before any translation.
pub(super) const SHORT_CODE_DIGITS: usize = 6;

/// So many digits are no short code with a slip of the finger after it.
const FULL_NUMBER_DIGITS: usize = 10;
