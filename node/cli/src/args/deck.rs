//! Arguments of `holdline deck`.

use std::path::PathBuf;

use clap::{Args as ClapArgs, Subcommand};
use holdline_deck::{
    Column, Currency, DateOrder, DeckLayout, DialPrefix, Headings, Price, ZoneOffset,
};
use holdline_model::Millis;

use super::config::ApplyArgs;
use crate::human;

#[derive(Debug, Subcommand)]
pub(crate) enum RateDeckCommand {
    /// Validate a carrier's CSV file and show how its columns are interpreted
    ///
    /// Needs no cluster. Exits with code 2 if the file is invalid.
    Validate {
        /// CSV file, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        layout: LayoutArgs,
    },
    /// Show what importing a CSV file would change
    Plan(DeckFileArgs),
    /// Import a CSV file, atomically replacing the deck's rates
    ///
    /// The layout options are saved and reused for the deck's next import.
    Apply {
        #[command(flatten)]
        deck: DeckFileArgs,
        #[command(flatten)]
        options: ApplyArgs,
    },
    /// List rate decks
    List,
    /// Show a rate deck and its saved layout options
    Show {
        /// Deck name
        name: String,
    },
    /// Look up the price of a call in each deck
    Lookup(LookupArgs),
    /// Remove a rate deck. Its trunks become eligible for every number again
    Remove {
        /// Deck name
        name: String,
        #[command(flatten)]
        options: ApplyArgs,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct DeckFileArgs {
    /// Deck name
    pub(crate) name: String,
    /// CSV file, or - for standard input
    pub(crate) file: PathBuf,
    /// Outbound trunks that the deck prices, comma-separated. A new deck defaults to the trunk of
    /// the same name
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(crate) trunk: Vec<String>,
    /// Value of one unit of the deck's currency in the currency of the decks it is compared with
    #[arg(long, value_name = "RATE")]
    pub(crate) exchange_rate: Option<Price>,
    #[command(flatten)]
    pub(crate) layout: LayoutArgs,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct LookupArgs {
    /// Called number, including the country code
    #[arg(value_parser = number)]
    pub(crate) number: DialPrefix,
    /// Calling number, which determines the jurisdiction
    #[arg(long, value_name = "NUMBER", value_parser = number)]
    pub(crate) caller: Option<DialPrefix>,
    /// Start time of the call. Defaults to now
    #[arg(long, value_name = "TIME", value_parser = human::instant)]
    pub(crate) at: Option<Millis>,
    /// Duration of the call
    #[arg(long = "duration", value_name = "DURATION", default_value = "1m", value_parser = seconds)]
    pub(crate) seconds: u32,
    /// Only this deck
    #[arg(long, value_name = "NAME")]
    pub(crate) deck: Option<String>,
    /// Look up the price in this CSV file, without a cluster
    #[arg(long, conflicts_with = "deck")]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) layout: LayoutArgs,
}

#[derive(Debug, ClapArgs)]
#[group(requires = "file")]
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
    /// UTC offset of times that have no time zone, such as +01:00. Defaults to UTC
    #[arg(long, value_name = "OFFSET", allow_hyphen_values = true)]
    utc_offset: Option<ZoneOffset>,
    /// Country code to prepend to every prefix
    #[arg(long, value_name = "CODE")]
    country_code: Option<u16>,
}

impl LayoutArgs {
    pub(crate) fn layout(&self) -> DeckLayout {
        let Self { ref column, ref currency, dates, utc_offset, country_code } = *self;
        let columns = column.iter().map(|(field, heading)| {
            let all: Vec<_> =
                column.iter().filter(|it| it.0 == *field).map(|it| it.1.clone()).collect();
            (
                *field,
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
    let (field, heading) =
        text.split_once('=').ok_or("expected FIELD=COLUMN, such as rate=Premium")?;
    Ok((field.parse::<Column>().map_err(|error| error.to_string())?, heading.to_owned()))
}

fn number(text: &str) -> Result<DialPrefix, &'static str> {
    DialPrefix::of_number(&text.replace([' ', '-', '.', '(', ')'], ""))
        .ok_or("expected a phone number, such as +4915112345678")
}

fn seconds(text: &str) -> Result<u32, String> {
    u32::try_from(human::seconds(text)?).map_err(|_| "the duration is too long".to_owned())
}
