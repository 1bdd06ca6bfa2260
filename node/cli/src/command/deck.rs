//! `holdline deck`: carrier rate decks.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{
    Client, ClientError, ConfigChangedView, ConfigQuery, DeckChangedView, DeckFileView,
    DeckMarkupBody, DeckQuery, DialPrefix, Millis, Price, RateQuery, Request, ToCell as _,
};
use serde_json::json;

use super::config::{ApplyArgs, change, print_change, print_rollout_plan};
use super::rollout::{self, Change, RolloutArgs};
use crate::error::{CliError, USAGE};
use crate::file::read;
use crate::human;
use crate::local::deck_file::{self, LayoutArgs, MAX_FILE_BYTES};
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum RateDeckCommand {
    /// Validate a carrier's CSV or XLSX file and show how its columns are interpreted
    ///
    /// Needs no cluster. Exits with code 2 if the file is invalid.
    Validate {
        /// CSV or XLSX file, or - for standard input
        file: PathBuf,
        #[command(flatten)]
        layout: LayoutArgs,
    },
    /// Import a file atomically: a complete deck, or with --merge a sheet of changes
    ///
    /// Nothing changes before the file's effective dates. The layout options are saved and reused for the deck's next import.
    Apply {
        #[command(flatten)]
        deck: DeckFileArgs,
        #[command(flatten)]
        options: ApplyArgs,
        #[command(flatten)]
        rollout: RolloutArgs,
    },
    /// Make a sell deck a markup on another deck
    ///
    /// Its prices follow every import of the base. Run the command again to change the markup.
    Markup {
        /// Name of the sell deck
        name: String,
        /// Deck whose prices are marked up
        #[arg(long, value_name = "NAME")]
        base: String,
        /// Percentage to add to each price and connect fee
        #[arg(long, value_name = "PERCENT")]
        percent: Option<Price>,
        /// Amount to add to each price per minute, after the percentage
        #[arg(long, value_name = "AMOUNT")]
        per_minute: Option<Price>,
        #[command(flatten)]
        options: ApplyArgs,
    },
    /// Set the price of one prefix
    ///
    /// In a markup, this is a special price on top of the base. Longer prefixes keep their own prices.
    Set {
        /// Deck name
        name: String,
        /// Prefix with its country code, or * for all other numbers
        prefix: String,
        /// Price per minute, optionally with increments and a connect fee, as in 0.018 60/1 +0.01, or blocked
        #[arg(required_unless_present = "remove")]
        price: Vec<String>,
        /// Remove the price, so that the base or a shorter prefix applies
        #[arg(long, conflicts_with = "price")]
        remove: bool,
        #[command(flatten)]
        options: ApplyArgs,
    },
    /// Print a deck's rates as a CSV file
    Export {
        /// Deck name
        name: String,
        /// Version of the rates. Defaults to the current one
        #[arg(long = "deck-version", value_name = "VERSION")]
        version: Option<String>,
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

#[derive(Debug, clap::Args)]
pub(crate) struct DeckFileArgs {
    /// Deck name
    name: String,
    /// CSV or XLSX file, or - for standard input
    file: PathBuf,
    /// The file lists only changes: keep the prefixes that it omits
    #[arg(long)]
    merge: bool,
    /// Outbound trunks that the deck prices, comma-separated. A new deck defaults to the trunk of
    /// the same name
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    trunk: Vec<String>,
    /// Carriers that charge these prices for the calls that they deliver, comma-separated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    inbound_trunk: Vec<String>,
    /// Value of one unit of the deck's currency in the currency of the decks it is compared with
    #[arg(long, value_name = "RATE")]
    exchange_rate: Option<Price>,
    #[command(flatten)]
    layout: LayoutArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct LookupArgs {
    /// Called number, including the country code
    #[arg(value_parser = number)]
    number: DialPrefix,
    /// Calling number, which determines the jurisdiction and the origin. Without one, the most
    /// expensive origin applies
    #[arg(long, value_name = "NUMBER")]
    caller: Option<String>,
    /// Start time of the call. Defaults to now
    #[arg(long, value_name = "TIME", value_parser = human::instant)]
    at: Option<Millis>,
    /// Duration of the call
    #[arg(long = "duration", value_name = "DURATION", default_value = "1m", value_parser = seconds)]
    seconds: u32,
    /// Only this deck
    #[arg(long, value_name = "NAME")]
    deck: Option<String>,
    /// Only this version of a deck's rates, as a CDR cites it
    #[arg(long = "deck-version", value_name = "VERSION")]
    version: Option<String>,
}

fn number(text: &str) -> Result<DialPrefix, &'static str> {
    DialPrefix::of_number(&text.replace(SEPARATORS, ""))
        .ok_or("expected a phone number, such as +4915112345678")
}

fn seconds(text: &str) -> Result<u32, String> {
    u32::try_from(human::seconds(text)?).map_err(|_| "the duration is too long".to_owned())
}

pub(super) fn run(
    target: &ClusterTarget,
    command: &RateDeckCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    match command {
        RateDeckCommand::Validate { file, layout } => {
            let view = deck_file::validate(file, &read(file, MAX_FILE_BYTES)?, layout)?;
            match target.is_json() {
                true => output.line(&json!(view).to_string())?,
                false => show_file(&view, output)?,
            }
        }
        RateDeckCommand::Apply { deck, options, rollout } => {
            upload(target, deck, options, rollout, output)?
        }
        RateDeckCommand::Markup { name, base, percent, per_minute, options } => {
            let body =
                DeckMarkupBody { base: base.clone(), percent: *percent, per_minute: *per_minute };
            change(target, options, output, |query| api::put_deck_markup(name, query, &body))?;
        }
        RateDeckCommand::Set { name, prefix, price, remove, options } => {
            let price = (!remove).then(|| price.join(" ").parse::<api::SpecialPrice>()).transpose();
            let price = price
                .map_err(|error| CliError::Command { exit_code: USAGE, error: error.into() })?;
            let body = api::DeckPriceBody { price };
            change(target, options, output, |query| {
                api::put_deck_price(name, prefix, query, &body)
            })?;
        }
        RateDeckCommand::Lookup(args) => lookup(target, args, output)?,
        RateDeckCommand::Export { name, version } => {
            let request =
                api::export_deck(name, &api::DeckExportQuery { version: version.clone() });
            super::number::download(target, request, "the exported rates", output)?;
        }
        RateDeckCommand::Remove { name, options } => {
            change(target, options, output, |query| api::remove_deck(name, query))?;
        }
    }
    Ok(())
}

/// An import that is the same for every cluster of a rollout.
struct Import(Request<DeckChangedView>);

impl Change for Import {
    type View = DeckChangedView;

    fn send(
        &self,
        _cluster: &str,
        client: &Client,
        query: &ConfigQuery,
    ) -> Result<DeckChangedView, ClientError> {
        client.clone().with_timeout(UPLOAD_TIMEOUT).fetch(self.0.clone().query(query))
    }

    fn outcome(view: &DeckChangedView) -> &ConfigChangedView {
        &view.config
    }

    fn print_plan(
        view: &DeckChangedView,
        is_dry_run: bool,
        output: &mut Console,
    ) -> Result<(), CliError> {
        show_import(view, output)?;
        print_rollout_plan(&view.config, is_dry_run, output)
    }
}

fn upload(
    target: &ClusterTarget,
    deck: &DeckFileArgs,
    options: &ApplyArgs,
    args: &RolloutArgs,
    output: &mut Console,
) -> Result<(), CliError> {
    let file = read(&deck.file, MAX_FILE_BYTES)?;
    let is_large = file.len() > LARGE_BYTES;
    if is_large {
        output.note(&format!(
            "uploading {} MiB; the rates change only when the upload is complete",
            file.len() >> 20
        ));
    }
    let query = DeckQuery {
        merge: deck.merge.then_some(true),
        trunks: (!deck.trunk.is_empty()).then(|| deck.trunk.join(",")),
        inbound_trunks: (!deck.inbound_trunk.is_empty()).then(|| deck.inbound_trunk.join(",")),
        exchange_rate: deck.exchange_rate.map(|rate| rate.to_string()),
        ..DeckQuery::default()
    };
    let request = api::put_deck(&deck.name, &query).query(&deck.layout.query()).csv(file);
    if args.selection.is_set() {
        let clusters = args.selection.select(target)?;
        let query = options.query(false, None);
        let observe = Duration::from_secs(args.observe);
        return rollout::run(target, &clusters, &Import(request), &query, observe, output);
    }
    let client = target.client()?.with_timeout(UPLOAD_TIMEOUT);
    let request = |yes, version| request.clone().query(&options.query(yes, version));
    // A confirmation must name a version. Naming the active one in advance saves a second upload.
    let is_confirmed = is_large && target.yes && options.if_version.is_none();
    let active = is_confirmed.then(|| client.fetch(api::get_config())).transpose()?;
    let sent =
        active.map(|active| crate::progress::send(&client, request(true, Some(active.version))));
    let response = match sent {
        Some(Err(ClientError::Rejected(problem))) if problem.is_version_conflict() => {
            target.send_confirmed(&client, output, request)?
        }
        Some(response) => response?,
        None => target.send_confirmed(&client, output, request)?,
    };
    let Some(changed) = target.view(&response, output)? else { return Ok(()) };
    show_import(&changed, output)?;
    print_change(changed.config, options.dry_run, output)
}

fn lookup(target: &ClusterTarget, args: &LookupArgs, output: &mut Console) -> Result<(), CliError> {
    let request = api::look_up_rates(&RateQuery {
        callee: args.number.to_string(),
        caller: args.caller.as_ref().map(|number| number.replace(SEPARATORS, "")),
        at: args.at.map(|at| at.to_string()),
        duration_s: Some(args.seconds),
        deck: args.deck.clone(),
        version: args.version.clone(),
    });
    let Some(rates) = target.fetch(request, output)? else { return Ok(()) };
    Ok(output.table(&rates.items)?)
}

fn show_import(view: &DeckChangedView, output: &mut Console) -> Result<(), CliError> {
    show_file(&view.file, output)?;
    let Some(prices) = view.prices.as_ref().filter(|prices| prices.count > 0) else {
        return Ok(());
    };
    // Only a dry run has calls, and is read for its list.
    let shown = prices.items.len().min(if prices.calls.is_some() { usize::MAX } else { 10 });
    output.grid(&api::Grid::new(&prices.items[..shown]).without_empty(&[
        "Destination",
        "Calls",
        "Difference",
    ]))?;
    let more = (prices.count > shown).then(|| format!("and {} more", prices.count - shown));
    Ok(more.into_iter().chain(prices.summary()).try_for_each(|line| output.line(&line))?)
}

fn show_file(file: &DeckFileView, output: &mut Console) -> Result<(), CliError> {
    for (column, headings) in &file.columns {
        let origin = if file.explicit_columns.contains(column) { "explicit:" } else { "detected:" };
        output.line(&format!("{origin} {column} is in column \"{}\"", headings.join("\" + \"")))?;
    }
    for guess in &file.guesses {
        output.line(&format!("detected: {guess}"))?;
    }
    file.preview.iter().try_for_each(|line| output.line(line))?;
    if let Some(at) = &file.effective_at {
        output.line(&format!("the file changes nothing before {} UTC", at.to_cell()))?;
    }
    for warning in &file.warnings {
        output.error(&format!("warning: {warning}"));
    }
    let DeckFileView { rows, prefixes, blocked, future, .. } = file;
    Ok(output.line(&format!(
        "rows: {rows}, prefixes: {prefixes}, blocked: {blocked}, future rates: {future}"
    ))?)
}

/// The characters that people write between the digits of a number.
const SEPARATORS: [char; 5] = [' ', '-', '.', '(', ')'];

/// Uploading a larger file takes several seconds, so a notice is printed first.
const LARGE_BYTES: usize = 4 << 20;

/// Total time allowed for uploading and activating a rate deck.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30 * 60);
