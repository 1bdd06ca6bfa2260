//! The kinds of alarms. Each has one severity, and a line in `docs/alarms.md`.

use holdline_model::alarm::{AlarmKey, AlarmMatcher, AlarmTable, Finding, Severity};

macro_rules! alarm_kinds {
    ($($kind:ident $word:literal $severity:ident;)+) => {
        /// What can be wrong. Where health has a reason for it, the word is that reason's code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum AlarmKind {
            $(#[doc = $word] $kind,)+
        }

        impl AlarmKind {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$kind),+];

            /// The word used in the API and in labels.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$kind => $word,)+ }
            }

            /// How bad it is.
            #[must_use]
            pub const fn severity(self) -> Severity {
                match self { $(Self::$kind => Severity::$severity,)+ }
            }
        }
    };
}

alarm_kinds! {
    NoMajority "no_majority" Critical;
    NoSpare "no_spare" Critical;
    SlotsOfDeadNodes "slots_of_dead_nodes" Critical;
    SlotsWithoutMember "slots_without_member" Critical;
    MovesRefused "moves_refused" Critical;
    AddressMissing "address_missing" Critical;
    TrunkDown "trunk_down" Critical;
    CertificateExpired "certificate_expired" Critical;
    DiskFull "disk_full" Critical;
    Overload "overload" Critical;
    NodeDown "node_down" Warning;
    Breakaway "breakaway" Warning;
    CertificateExpires "certificate_expires" Warning;
    DiskFilling "disk_filling" Warning;
    SnapshotPostponed "snapshot_postponed" Warning;
    Clock "clock" Warning;
    Lag "lag" Warning;
    Flood "flood" Warning;
    Versions "versions" Warning;
    Configurations "configurations" Warning;
    Spread "spread" Warning;
    GossipLost "gossip_lost" Warning;
    RpcLost "rpc_lost" Warning;
    ReceiverFailing "receiver_failing" Warning;
}

impl AlarmKind {
    /// The kind of that word, if this program knows it.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.as_str() == word)
    }

    /// A finding of this kind. Its texts are cut to what apply takes, and hold no control characters.
    #[must_use]
    pub fn finding(self, subject: &str, cause: &str, next_step: &str) -> Finding {
        let key = AlarmKey { kind: self.as_str().to_owned(), subject: line(subject) };
        Finding { key, severity: self.severity(), cause: line(cause), next_step: line(next_step) }
    }

    /// Alarms of this kind about one subject, or about any.
    #[must_use]
    pub fn matcher(self, subject: Option<&str>) -> AlarmMatcher {
        AlarmMatcher { kind: Some(self.as_str().to_owned()), subject: subject.map(line) }
    }
}

fn line(text: &str) -> String {
    let fits = |(at, c): &(usize, char)| at + c.len_utf8() <= AlarmTable::MAX_TEXT_BYTES;
    let chars = text.char_indices().take_while(fits);
    chars.map(|(_, c)| if c.is_control() { ' ' } else { c }).collect()
}
