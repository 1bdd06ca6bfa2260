//! Routes: the mapping from number prefixes to trunks.

use holdline_model::{Aor, Name};

use crate::{Conditions, Rules};

/// Sends numbers with a prefix to a list of trunks, a trunk group, a user or an application.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// Prefix of the dialed number, including any `+`, without visual separators. An empty prefix
    /// matches every number. The longest matching prefix wins.
    pub prefix: String,
    /// Trunk names in failover order, at most [`holdline_model::limits::MAX_TARGETS`]. Empty if
    /// `group` is set.
    pub trunks: Vec<Name>,
    /// The trunk group to use in place of `trunks`.
    pub group: Option<Name>,
    /// The user who receives the calls, in place of `trunks`.
    pub user: Option<Aor>,
    /// The application that receives the calls, in place of `trunks`.
    pub application: Option<Name>,
    /// Whether `user` receives the called number in the Request-URI. `None` stands for yes if the
    /// number is longer than `prefix`.
    pub is_pbx: Option<bool>,
    /// The trunk of the redirect server that looks up ported numbers before the route is used.
    pub portability_lookup: Option<Name>,
    /// Number of leading characters to remove from the number.
    pub strip: usize,
    /// Makes a call to exactly `prefix` an emergency call.
    pub emergency: bool,
    /// Excludes trunks that cost more than the call sells for.
    pub skips_unprofitable: bool,
    /// Distinguishes routes that have the same prefix.
    pub name: Option<Name>,
    /// Conditions that a call must meet. Other calls fall through to the next matching route.
    pub when: Conditions,
    /// Among routes with the same prefix, the lowest priority value is evaluated first, then the
    /// route with more conditions, then by name. The order in the document does not matter.
    pub priority: u16,
    /// Rules applied after `strip`.
    pub rules: Rules,
}

impl Route {
    /// Returns the route's name or, if it has none, its prefix.
    #[must_use]
    pub fn id(&self) -> &str {
        self.name.as_deref().unwrap_or(&self.prefix)
    }

    /// Returns whether the route leads to trunks, and not to a user or an application.
    #[must_use]
    pub const fn has_trunks(&self) -> bool {
        self.user.is_none() && self.application.is_none()
    }

    /// Returns the sort key among routes with the same prefix.
    #[must_use]
    pub fn rank(&self) -> impl Ord {
        (self.priority, std::cmp::Reverse(self.when.count()), self.id())
    }
}
