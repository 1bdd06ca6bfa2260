//! The grammar of `holdline deck`.

use std::path::PathBuf;

use clap::{Args as ClapArgs, Subcommand};
use holdline_admin::view::time;
use holdline_deck::{
    Column, Currency, DateOrder, DeckLayout, DialPrefix, Headings, Price, ZoneOffset,
};
use holdline_model::Millis;

use super::config::ApplyArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum RateDeckCommand {
    /// Say how a carrier's CSV is read, without a cluster; exit code 2 if it is refused
    Check {
        /// The file, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        layout: LayoutArgs,
    },
    /// Say how it is read and what it would change, and change nothing
    Plan(DeckFileArgs),
    /// Put it in force as a whole; the options of its layout are remembered for the next file
    Apply {
        #[command(flatten)]
        deck: DeckFileArgs,
        #[command(flatten)]
        how: ApplyArgs,
    },
    /// List the decks
    List,
    /// Show one, with what is remembered of its files
    Show {
        /// The deck
        name: String,
    },
    /// Say what a call costs by each deck
    Lookup(LookupArgs),
    /// Remove one: its trunks are tried for every number again
    Remove {
        /// The deck
        name: String,
        #[command(flatten)]
        how: ApplyArgs,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct DeckFileArgs {
    /// The deck
    pub(crate) name: String,
    /// The carrier's CSV, or - for standard input
    pub(crate) file: PathBuf,
    /// Whose calls it prices; at first the trunk of its name
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(crate) trunk: Vec<String>,
    /// What one unit of its currency is worth in that of the decks that it is compared with
    #[arg(long, value_name = "RATE")]
    pub(crate) exchange_rate: Option<Price>,
    #[command(flatten)]
    pub(crate) layout: LayoutArgs,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct LookupArgs {
    /// The called number, with its country code
    #[arg(value_parser = number)]
    pub(crate) number: DialPrefix,
    /// The calling number, for the jurisdiction
    #[arg(long, value_name = "NUMBER", value_parser = number)]
    pub(crate) from: Option<DialPrefix>,
    /// When the call begins (2027-01-01, 2027-01-01T12:00:00Z); else now
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub(crate) at: Option<Millis>,
    /// How long it is
    #[arg(long, default_value_t = 60)]
    pub(crate) seconds: u32,
    /// Only by this deck
    #[arg(long, value_name = "NAME")]
    pub(crate) deck: Option<String>,
    /// By a carrier's CSV, without a cluster
    #[arg(long, conflicts_with = "deck")]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) layout: LayoutArgs,
}

#[derive(Debug, ClapArgs)]
#[group(requires = "file")]
pub(crate) struct LayoutArgs {
    /// Name a column of the file: rate=Premium, or rate=4; prefix may be given several times
    #[arg(long, value_name = "WHAT=HEADING", value_parser = column)]
    column: Vec<(Column, String)>,
    /// Of the file's prices
    #[arg(long, value_name = "CODE")]
    currency: Option<Currency>,
    /// How 2/1/2027 is read: day_first or month_first
    #[arg(long, value_name = "ORDER")]
    dates: Option<DateOrder>,
    /// Of the file's times that name no zone (+01:00); else UTC
    #[arg(long, value_name = "OFFSET", allow_hyphen_values = true)]
    utc_offset: Option<ZoneOffset>,
    /// Put before every prefix of the file
    #[arg(long, value_name = "CODE")]
    country_code: Option<u16>,
}

impl LayoutArgs {
    pub(crate) fn layout(&self) -> DeckLayout {
        let Self { ref column, ref currency, dates, utc_offset, country_code } = *self;
        let columns = column.iter().map(|(what, heading)| {
            let all: Vec<_> =
                column.iter().filter(|it| it.0 == *what).map(|it| it.1.clone()).collect();
            (
                *what,
                if all.len() == 1 {
                    Headings::One(heading.clone())
                } else {
                    Headings::Several(all)
                },
            )
        });
        DeckLayout {
            columns: columns.collect(),
            currency: currency.clone(),
            dates,
            utc_offset,
            country_code,
        }
    }
}

fn column(text: &str) -> Result<(Column, String), String> {
    let (what, heading) = text.split_once('=').ok_or("write it as rate=Premium")?;
    Ok((what.parse::<Column>().map_err(|error| error.to_string())?, heading.to_owned()))
}

fn number(text: &str) -> Result<DialPrefix, &'static str> {
    DialPrefix::of_number(&text.replace([' ', '-', '.', '(', ')'], ""))
        .ok_or("write it as +4915112345678")
}

fn moment(text: &str) -> Result<Millis, &'static str> {
    let day = || time::parse(&format!("{text}T00:00:00Z"));
    time::parse(text).or_else(day).ok_or("write 2027-01-01 or 2027-01-01T12:00:00Z")
}
