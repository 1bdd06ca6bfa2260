//! Writes a table as CSV that [`crate::import`] reads back with the same prices.

use std::ops::Range;

use holdline_types::Millis;
use time::OffsetDateTime;

use crate::{DeckRate, RateStatus, RateTable, Tariff};

impl RateTable {
    /// Returns the first line of the CSV file.
    #[must_use]
    pub fn csv_header(&self) -> String {
        let rates =
            if self.has_jurisdictions { "interstate,intrastate,indeterminate" } else { "rate" };
        let origin = if self.scopes.origins.is_empty() { "" } else { ",origin" };
        let band = if self.scopes.bands.is_empty() { "" } else { ",time band,time zone" };
        format!(
            "prefix,destination,{rates},connect fee,currency,minimum,increment,effective,expires,\
             status{origin}{band}\n"
        )
    }

    /// Returns the lines of the rates at these positions. They are empty beyond the last rate.
    #[must_use]
    pub fn csv_rows(&self, positions: Range<usize>) -> String {
        let rows = self.rows.iter().skip(positions.start).take(positions.len());
        rows.filter_map(|row| self.rate(row)).map(|rate| self.csv_row(&rate)).collect()
    }

    fn csv_row(&self, rate: &DeckRate<'_>) -> String {
        let Tariff { rates, connect_fee, minimum_s, increment_s, from, until, status, .. } =
            *rate.tariff;
        let columns = if self.has_jurisdictions { rates.len() } else { 1 };
        let mut cells = vec![
            if rate.prefix.len() == 0 { "*".to_owned() } else { rate.prefix.to_string() },
            // A spreadsheet would run a name that starts like a formula.
            format!(
                "\"{}\"",
                rate.destination().trim_start_matches(['=', '+', '-', '@']).replace('"', "\"\"")
            ),
        ];
        cells.extend(rates.iter().take(columns).chain([&connect_fee]).map(ToString::to_string));
        cells.push(self.currency.map(|currency| currency.to_string()).unwrap_or_default());
        cells.extend([minimum_s, increment_s].map(|seconds| seconds.to_string()));
        if status != RateStatus::Priced {
            cells.iter_mut().skip(2).for_each(String::clear);
        }
        cells.extend([from, until].map(|at| date(at).unwrap_or_default()));
        cells.push(
            match status {
                RateStatus::Priced => "",
                RateStatus::Blocked => "blocked",
                RateStatus::Deleted => "deleted",
            }
            .to_owned(),
        );
        let quoted =
            |text: Option<String>| text.map(|text| format!("\"{text}\"")).unwrap_or_default();
        if !self.scopes.origins.is_empty() {
            cells.push(quoted(rate.origin()));
        }
        if !self.scopes.bands.is_empty() {
            cells.extend([quoted(rate.time_band()), self.scopes.zone.to_string()]);
        }
        cells.join(",") + "\n"
    }
}

/// Formats a time, or returns `None` if it stands for no date.
pub(crate) fn date(at: Millis) -> Option<String> {
    let seconds = i64::try_from(at.0 / 1_000).ok().filter(|seconds| *seconds > 0)?;
    let at = OffsetDateTime::from_unix_timestamp(seconds).ok()?;
    let year = at.year();
    let month = u8::from(at.month());
    let day = at.day();
    let (hour, minute, second) = at.to_hms();
    Some(format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z"))
}
