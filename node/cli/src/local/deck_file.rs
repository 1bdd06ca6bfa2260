//! The part of `holdline deck` that uses the importer itself: the options that describe a carrier's
//! file, and its validation without a cluster.

use std::collections::BTreeMap;
use std::path::Path;

use holdline_api::DeckFileView;
pub(crate) use holdline_deck::MAX_FILE_BYTES;
use holdline_deck::{
    Column, Currency, DateOrder, DecimalMark, DeckImport, DeckLayout, DeckZone, Headings, Price,
    Steps, WeekTimes, ZoneOffset,
};
use serde_json::{Value, json};

use crate::error::{CliError, USAGE};
use crate::human;

#[derive(Debug, clap::Args)]
pub(crate) struct LayoutArgs {
    /// Map a field to a column by heading or position, such as rate=Premium or rate=4. Can be
    /// repeated; several prefix columns are concatenated
    #[arg(long, value_name = "FIELD=COLUMN", value_parser = column)]
    column: Vec<(Column, String)>,
    /// Currency of the prices, such as EUR
    #[arg(long, value_name = "CODE")]
    currency: Option<Currency>,
    /// Order of day and month in dates such as 2/1/2027: day_first or month_first
    #[arg(long, value_name = "ORDER")]
    dates: Option<DateOrder>,
    /// UTC offset of effective dates that have none, such as +01:00. Defaults to that of --time-zone
    #[arg(long, value_name = "OFFSET", allow_hyphen_values = true)]
    utc_offset: Option<ZoneOffset>,
    /// Country code to prepend to every prefix
    #[arg(long, value_name = "CODE")]
    country_code: Option<u16>,
    /// Time zone of the time bands and effective dates, such as Europe/Berlin. Defaults to the one
    /// that the file states
    #[arg(long, value_name = "NAME")]
    time_zone: Option<DeckZone>,
    /// Peak hours, such as "mon-fri 07:00-19:00". The rest of the week is off-peak
    #[arg(long, value_name = "TIMES")]
    peak: Option<WeekTimes>,
    /// Times at which weekend prices apply. Defaults to sat-sun
    #[arg(long, value_name = "TIMES")]
    weekend: Option<WeekTimes>,
    /// Define a group of origins that the file names, such as "Zone 1=EEA,44,41". Can be repeated
    #[arg(long, value_name = "NAME=PREFIXES", value_parser = origin)]
    origin: Vec<(String, String)>,
    /// Sheet of an XLSX workbook. Defaults to the longest one that has rates
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
    /// Do not read this column, although it seems to change a price or to bar a call. Can be repeated
    #[arg(long, value_name = "COLUMN")]
    ignore: Vec<String>,
    /// Minimum and increment of the rows that state none, such as 60/1
    #[arg(long, value_name = "SECONDS")]
    increment: Option<Steps>,
    /// Factor that converts the prices to whole units of the currency, such as 0.01 for cents
    #[arg(long, value_name = "FACTOR")]
    scale: Option<Price>,
    /// What separates decimals: point or comma. The other then separates thousands
    #[arg(long, value_name = "MARK")]
    decimal: Option<DecimalMark>,
}

impl LayoutArgs {
    /// Returns the options that are set, as query parameters of an import.
    pub(crate) fn query(&self) -> Vec<(String, String)> {
        let Value::Object(options) = json!(self.layout()) else { return Vec::new() };
        let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let given = options.into_iter().filter(|(_, value)| !value.is_null());
        given.map(|(name, value)| (name, text(value))).collect()
    }

    fn layout(&self) -> DeckLayout {
        let mut by_field = BTreeMap::<Column, Vec<String>>::new();
        for (field, heading) in &self.column {
            by_field.entry(*field).or_default().push(heading.clone());
        }
        let columns = by_field.into_iter().map(|(field, mut headings)| match headings.len() {
            1 => (field, Headings::One(headings.remove(0))),
            _ => (field, Headings::Several(headings)),
        });
        DeckLayout {
            columns: columns.collect(),
            currency: self.currency,
            dates: self.dates,
            utc_offset: self.utc_offset,
            country_code: self.country_code,
            time_zone: self.time_zone.clone(),
            peak: self.peak.clone(),
            weekend: self.weekend.clone(),
            origins: self.origin.iter().cloned().collect(),
            sheet: self.sheet.clone(),
            ignore: (!self.ignore.is_empty()).then(|| Headings::Several(self.ignore.clone())),
            increment: self.increment,
            scale: self.scale,
            decimal: self.decimal,
        }
    }
}

fn column(text: &str) -> Result<(Column, String), String> {
    let (field, heading) =
        text.split_once('=').ok_or("expected FIELD=COLUMN, such as rate=Premium")?;
    Ok((field.parse::<Column>().map_err(|error| error.to_string())?, heading.to_owned()))
}

fn origin(text: &str) -> Result<(String, String), &'static str> {
    let (name, prefixes) = text.split_once('=').ok_or("expected NAME=PREFIXES, such as UK=44")?;
    Ok((name.trim().to_owned(), prefixes.to_owned()))
}

/// Returns how a file would be interpreted. `path` names it in errors.
pub(crate) fn validate(
    path: &Path,
    file: &[u8],
    layout: &LayoutArgs,
) -> Result<DeckFileView, CliError> {
    match holdline_deck::import(file, layout.layout(), None, human::now())
        .and_then(DeckImport::settled)
    {
        Ok(imported) => Ok(imported.report.into()),
        Err(error) => {
            let error = format!("{}: {error}", path.display()).into();
            Err(CliError::Command { exit_code: USAGE, error })
        }
    }
}
