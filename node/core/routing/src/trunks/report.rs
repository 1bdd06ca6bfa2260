//! A node's report on a trunk, encoded for gossip as space-separated words.
//!
//! Reports come from authenticated nodes, which may run another version. A report that cannot be
//! parsed is ignored.

use std::fmt;
use std::str::FromStr;

use holdline_model::Millis;

use super::Reachability;

/// One node's view of a trunk. Its text form has at most [`TrunkReport::MAX_BYTES`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrunkReport {
    /// The probe result. Other nodes adopt it only from their PoP's prober.
    pub reachability: Reachability,
    /// Measured latency, in milliseconds.
    pub latency_ms: Option<u32>,
    /// End of the open period, if the node's circuit breaker is open.
    pub open_until: Option<Millis>,
    /// Active calls to the trunk in the slots that the node owns.
    pub calls: u64,
    /// Whether the trunk is unusable on the node, which therefore cannot probe it.
    pub is_unusable: bool,
}

/// The text is not a valid trunk report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid trunk report: expected reachability, latency, open period and call count")]
pub struct InvalidReport;

impl TrunkReport {
    /// Maximum length of the text form.
    pub const MAX_BYTES: usize = 11 + 1 + 10 + 1 + 20 + 1 + 20 + 9;
}

impl fmt::Display for TrunkReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { reachability, latency_ms, open_until, calls, is_unusable } = self;
        let latency: &dyn fmt::Display = latency_ms.as_ref().map_or(&"-", |ms| ms);
        let until: &dyn fmt::Display = open_until.as_ref().map_or(&"-", |at| at);
        let unusable = if *is_unusable { " unusable" } else { "" };
        write!(f, "{reachability} {latency} {until} {calls}{unusable}")
    }
}

impl FromStr for TrunkReport {
    type Err = InvalidReport;

    fn from_str(text: &str) -> Result<Self, InvalidReport> {
        let mut words = text.split(' ');
        let mut next = || words.next().ok_or(InvalidReport);
        let reachability = Reachability::from_word(next()?).ok_or(InvalidReport)?;
        let latency_ms = optional(next()?)?;
        let open_until = optional(next()?)?.map(Millis);
        let calls = next()?.parse().map_err(|_| InvalidReport)?;
        let is_unusable = next() == Ok("unusable");
        Ok(Self { reachability, latency_ms, open_until, calls, is_unusable })
    }
}

fn optional<T: FromStr>(word: &str) -> Result<Option<T>, InvalidReport> {
    if word == "-" { Ok(None) } else { word.parse().map(Some).map_err(|_| InvalidReport) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_round_trip() {
        let most = TrunkReport {
            reachability: Reachability::Unreachable,
            latency_ms: Some(u32::MAX),
            open_until: Some(Millis(u64::MAX)),
            calls: u64::MAX,
            is_unusable: true,
        };
        for report in [TrunkReport::default(), most] {
            assert_eq!(report.to_string().parse(), Ok(report));
            assert!(report.to_string().len() <= TrunkReport::MAX_BYTES);
        }
        assert_eq!(TrunkReport::default().to_string(), "reachable - - 0");
    }

    #[test]
    fn malformed_reports_are_rejected() {
        for text in [
            "",
            "reachable",
            "sleepy - - 0",
            "reachable x - 0",
            "reachable - - -",
            "reachable - - -1",
        ] {
            assert_eq!(text.parse::<TrunkReport>(), Err(InvalidReport), "{text}");
        }
    }

    #[test]
    fn extra_words_from_a_later_version_are_ignored() {
        assert_eq!("reachable 7 - 3 new".parse::<TrunkReport>().unwrap().calls, 3);
    }
}
