//! Options that several commands share, so that each has one name and one meaning.

use holdline_api::{Millis, ResourceQuery};

use crate::human;

/// Pagination of a list.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct PageArgs {
    /// Maximum number of items, 1 to 1000
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) limit: usize,
    /// Show the next page, using the cursor printed after the previous one
    #[arg(long, value_name = "CURSOR")]
    pub(crate) cursor: Option<String>,
}

/// The filters of a list of resources that may belong to tenants.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Only those whose name contains this text
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only those of this tenant
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    #[command(flatten)]
    page: PageArgs,
}

impl ListArgs {
    pub(crate) fn query(&self) -> ResourceQuery {
        let Self { search, tenant, page: PageArgs { limit, cursor } } = self.clone();
        ResourceQuery { search, tenant, limit: Some(limit), cursor }
    }
}

/// A period of time.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct PeriodArgs {
    /// Only this long back from now, such as 30m, 1h or 7d
    #[arg(long, value_name = "DURATION", value_parser = human::seconds)]
    #[arg(conflicts_with_all = ["from", "to"])]
    pub(crate) since: Option<u64>,
    /// Only from this time on, such as 2026-12-01 or 2026-12-01T08:00:00+01:00. A date is a
    /// billing day for CDRs, and otherwise in UTC
    #[arg(long, value_name = "TIME", value_parser = human::time_parameter)]
    pub(crate) from: Option<String>,
    /// Only before this time
    #[arg(long, value_name = "TIME", value_parser = human::time_parameter)]
    pub(crate) to: Option<String>,
    /// Only this calendar month, such as 2026-12
    #[arg(long, value_name = "MONTH", value_parser = month, conflicts_with_all = ["since", "from", "to"])]
    pub(crate) month: Option<String>,
    // Read once per command. An export takes several requests, and would skip records if the
    // start of its period moved between them.
    #[arg(skip = human::now())]
    now: Millis,
}

impl PeriodArgs {
    /// Returns the period as the API query parameters `from` and `to`.
    pub(crate) fn query(&self) -> (Option<String>, Option<String>) {
        let start = |seconds: u64| Millis(self.now.0.saturating_sub(seconds.saturating_mul(1_000)));
        let since = self.since.map(|seconds| start(seconds).to_string());
        let (from, to) = self.bounds();
        (from.or(since), to)
    }

    /// Like [`Self::query`], but without `since`.
    pub(crate) fn bounds(&self) -> (Option<String>, Option<String>) {
        let (first, next) = self.month.as_deref().and_then(holdline_api::time::month).unzip();
        (first.or_else(|| self.from.clone()), next.or_else(|| self.to.clone()))
    }
}

fn month(text: &str) -> Result<String, &'static str> {
    holdline_api::time::month(text)
        .map(|_| text.to_owned())
        .ok_or("expected a month such as 2026-12")
}

/// How a report is printed.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TableFormat {
    /// Print a table, or CSV with exact amounts
    #[arg(long, default_value = "table", value_parser = ["table", "csv"])]
    format: String,
}

impl TableFormat {
    pub(crate) fn is_csv(&self) -> bool {
        self.format == "csv"
    }

    /// Prints a table below its title, or only the CSV.
    pub(crate) fn print(
        &self,
        title: &str,
        grid: &holdline_api::Grid,
        output: &mut crate::output::Console,
    ) -> Result<(), crate::error::CliError> {
        if !self.is_csv() {
            output.line(title)?;
            return Ok(output.grid(grid)?);
        }
        for line in grid.csv().split_inclusive('\n') {
            output.data(line.as_bytes())?;
        }
        Ok(output.flush().map(drop)?)
    }
}

/// Filters shared by `cdr list` and `cdr export`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct CdrFilterArgs {
    #[command(flatten)]
    pub(crate) period: PeriodArgs,
    /// Only calls of this tenant
    #[arg(long, value_name = "NAME")]
    pub(crate) tenant: Option<String>,
    /// Only calls from this number. A trailing * matches a prefix
    #[arg(long, value_name = "NUMBER")]
    pub(crate) caller: Option<String>,
    /// Only calls to this number. A trailing * matches a prefix
    #[arg(long, value_name = "NUMBER")]
    pub(crate) callee: Option<String>,
    /// Only calls from or to this number. A trailing * matches a prefix
    #[arg(long, value_name = "NUMBER")]
    pub(crate) number: Option<String>,
    /// Only calls that arrived on this trunk or were offered to it
    #[arg(long, value_name = "NAME")]
    pub(crate) trunk: Option<String>,
    /// Only calls with this final status: 486, a class such as 5xx, or `failed` for 300 and above
    #[arg(long, value_name = "STATUS")]
    pub(crate) status: Option<String>,
    /// Only calls from or to this IP address or CIDR prefix
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) address: Option<String>,
    /// Only the call with this SIP Call-ID on either leg
    #[arg(long)]
    pub(crate) call_id: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_counts_back_from_the_start_of_the_command() {
        let from = |since| {
            let period =
                PeriodArgs { since: Some(since), now: Millis(90_000), ..Default::default() };
            period.query().0.unwrap()
        };
        assert_eq!(from(60), "30000");
        assert_eq!(from(u64::MAX), "0");
    }
}
