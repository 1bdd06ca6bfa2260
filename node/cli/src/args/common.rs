//! Options that several commands share, so that each has one name and one meaning.

use clap::Args as ClapArgs;
use holdline_model::Millis;

use crate::human;

/// Pagination of a list.
#[derive(Clone, Debug, ClapArgs)]
pub(crate) struct PageArgs {
    /// Maximum number of items, 1 to 1000
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: usize,
    /// Show the next page, using the cursor printed after the previous one
    #[arg(long, value_name = "CURSOR")]
    cursor: Option<String>,
}

impl PageArgs {
    /// Returns the options as API query parameters.
    pub(crate) fn query(&self) -> [(&'static str, Option<String>); 2] {
        [("limit", Some(self.limit.to_string())), ("cursor", self.cursor.clone())]
    }
}

/// A period of time.
#[derive(Clone, Debug, Default, ClapArgs)]
pub(crate) struct PeriodArgs {
    /// Only this long back from now, such as 30m, 1h or 7d
    #[arg(long, value_name = "DURATION", value_parser = human::seconds)]
    #[arg(conflicts_with_all = ["from", "to"])]
    pub(crate) since: Option<u64>,
    /// Only from this time on, such as 2026-12-01 (midnight UTC) or 2026-12-01T08:00:00+01:00
    #[arg(long, value_name = "TIME", value_parser = human::instant)]
    pub(crate) from: Option<Millis>,
    /// Only before this time
    #[arg(long, value_name = "TIME", value_parser = human::instant)]
    pub(crate) to: Option<Millis>,
    // Read once per command. An export takes several requests, and would skip records if the
    // start of its period moved between them.
    #[arg(skip = human::now())]
    now: Millis,
}

impl PeriodArgs {
    /// Returns the period as the API query parameters `from` and `to`.
    pub(crate) fn query(&self) -> [(&'static str, Option<String>); 2] {
        let start = |seconds: u64| Millis(self.now.0.saturating_sub(seconds.saturating_mul(1_000)));
        let from = self.from.or(self.since.map(start));
        [("from", from.map(|at| at.to_string())), ("to", self.to.map(|at| at.to_string()))]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_counts_back_from_the_start_of_the_command() {
        let from = |since| {
            let period =
                PeriodArgs { since: Some(since), now: Millis(90_000), ..Default::default() };
            period.query()[0].1.clone().unwrap()
        };
        assert_eq!(from(60), "30000");
        assert_eq!(from(u64::MAX), "0");
    }
}
