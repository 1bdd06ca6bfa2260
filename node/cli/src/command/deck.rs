//! `holdline deck`: carrier rate decks.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Subcommand;
use holdline_api as api;
use holdline_api::{
    ClientError, DeckFileView, DeckQuery, DeckRateView, DeckView, PageView, RateQuery, RatedCall,
};
use holdline_deck::{
    Column, Currency, DateOrder, DeckImport, DeckLayout, DialPrefix, Headings, Jurisdiction,
    MAX_FILE_BYTES, Price, ZoneOffset,
};
use holdline_model::Millis;
use serde_json::{Value, json};

use super::config::{ApplyArgs, change, print_change};
use crate::error::CliError;
use crate::human::{self, dash};
use crate::output::Console;
use crate::target::ClusterTarget;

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
    /// Import a CSV file atomically: a complete deck, or with --merge a sheet of changes
    ///
    /// Nothing changes before the file's effective dates. The layout options are saved and reused for the deck's next import.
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
    /// List the versions of a deck's rates, which CDRs cite
    History {
        /// Deck name
        name: String,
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
    /// CSV file, or - for standard input
    file: PathBuf,
    /// The file lists only changes: keep the prefixes that it omits
    #[arg(long)]
    merge: bool,
    /// Outbound trunks that the deck prices, comma-separated. A new deck defaults to the trunk of
    /// the same name
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    trunk: Vec<String>,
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
    /// Calling number, which determines the jurisdiction
    #[arg(long, value_name = "NUMBER", value_parser = number)]
    caller: Option<DialPrefix>,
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
    #[arg(long = "deck-version", value_name = "VERSION", conflicts_with = "file")]
    version: Option<String>,
    /// Look up the price in this CSV file, without a cluster
    #[arg(long, conflicts_with = "deck")]
    file: Option<PathBuf>,
    #[command(flatten)]
    layout: LayoutArgs,
}

#[derive(Debug, clap::Args)]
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
    fn layout(&self) -> DeckLayout {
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
            currency: *currency,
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

pub(super) fn run(
    target: &ClusterTarget,
    command: &RateDeckCommand,
    output: &mut Console,
) -> Result<(), CliError> {
    let is_json = target.is_json();
    match command {
        RateDeckCommand::Validate { file, layout } => {
            let view = DeckFileView::from(import(file, layout.layout())?.report);
            if is_json { output.line(&json!(view).to_string())? } else { show_file(&view, output)? }
        }
        RateDeckCommand::Plan(deck) => {
            upload(target, deck, &ApplyArgs { dry_run: true, ..ApplyArgs::default() }, output)?
        }
        RateDeckCommand::Apply { deck, options } => upload(target, deck, options, output)?,
        RateDeckCommand::Lookup(args) => {
            let rates = lookup(target, args)?;
            if is_json {
                output.line(&json!(rates).to_string())?
            } else {
                show_rates(rates.items, output)?
            }
        }
        RateDeckCommand::List => {
            let Some(page) = target.fetch(api::list_decks(), output)? else { return Ok(()) };
            output.table(&HEADER, &[2, 3], page.items.iter().map(row).collect())?;
        }
        RateDeckCommand::Show { name } => {
            let Some(deck) = target.fetch(api::get_deck(name), output)? else { return Ok(()) };
            show(&deck, output)?;
        }
        RateDeckCommand::History { name } => {
            let request = api::list_deck_versions(name);
            let Some(page) = target.fetch(request, output)? else { return Ok(()) };
            let header =
                ["VERSION", "CONFIG", "ACTIVATED", "REPLACED", "STORED", "AUTHOR", "COMMENT"];
            output.table(&header, &[1], page.items.into_iter().map(version_row).collect())?;
        }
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

fn upload(
    target: &ClusterTarget,
    deck: &DeckFileArgs,
    options: &ApplyArgs,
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
    let trunks = (!deck.trunk.is_empty()).then(|| deck.trunk.join(","));
    let merge = deck.merge.then_some(true);
    let exchange_rate = deck.exchange_rate.map(|rate| rate.to_string());
    let request = api::put_deck(
        &deck.name,
        &DeckQuery { merge, trunks, exchange_rate, ..DeckQuery::default() },
    );
    let request = request.query(&keys(&deck.layout.layout())).csv(file);
    let client = target.client()?.with_timeout(UPLOAD_TIMEOUT);
    let request = |yes, version| request.clone().query(&options.query(yes, version));
    // A confirmation must name a version. Naming the active one in advance saves a second upload.
    let is_confirmed = is_large && target.yes && options.if_version.is_none();
    let active = is_confirmed.then(|| client.fetch(api::get_config())).transpose()?;
    let sent = active.map(|active| client.send(request(true, Some(active.version))));
    let is_outdated = |it: &Result<_, _>| matches!(it, Err(ClientError::Rejected(it)) if it.is_version_conflict());
    let response = match sent.filter(|it| !is_outdated(it)) {
        Some(response) => response?,
        None => target.send_confirmed(&client, output, request)?,
    };
    let Some(changed) = target.view(&response, output)? else { return Ok(()) };
    show_file(&changed.file, output)?;
    print_change(changed.config, options.dry_run, output)
}

fn lookup(target: &ClusterTarget, args: &LookupArgs) -> Result<PageView<DeckRateView>, CliError> {
    let LookupArgs { number: to, caller: from, at, seconds, .. } = *args;
    let Some(file) = &args.file else {
        let query = RateQuery {
            callee: to.to_string(),
            caller: from.map(|from| from.to_string()),
            at: at.map(|at| at.to_string()),
            duration_s: Some(seconds),
            deck: args.deck.clone(),
            version: args.version.clone(),
        };
        return Ok(target.client()?.fetch(api::look_up_rates(&query))?);
    };
    let jurisdiction = Jurisdiction::of(&from.unwrap_or_default().to_string(), &to.to_string());
    let call = RatedCall { to, at: at.unwrap_or_else(human::now), jurisdiction, seconds };
    let (name, deck) = (file.file_name().unwrap_or_default(), import(file, args.layout.layout())?);
    Ok(PageView {
        items: vec![DeckRateView::new(&name.to_string_lossy(), &deck.table, call)],
        next: None,
    })
}

fn show_file(file: &DeckFileView, output: &mut Console) -> Result<(), CliError> {
    for (column, headings) in &file.columns {
        let origin = if file.explicit_columns.contains(column) { "explicit:" } else { "detected:" };
        output.line(&format!("{origin} {column} is in column \"{}\"", headings.join("\" + \"")))?;
    }
    for guess in &file.guesses {
        output.line(&format!("detected: {guess}"))?;
    }
    if let Some(at) = &file.effective_at {
        output.line(&format!("the file changes nothing before {} UTC", human::time(at)))?;
    }
    for warning in &file.warnings {
        output.error(&format!("warning: {warning}"));
    }
    let DeckFileView { rows, prefixes, blocked, future: later, .. } = file;
    Ok(output.line(&format!(
        "rows: {rows}, prefixes: {prefixes}, blocked: {blocked}, future rates: {later}"
    ))?)
}

fn show_rates(rates: Vec<DeckRateView>, output: &mut Console) -> Result<(), CliError> {
    let rows = rates.into_iter().map(|it| {
        let rate = match (it.rate, it.jurisdiction, it.interstate.zip(it.intrastate)) {
            (None, ..) => if it.blocked { "blocked" } else { "no rate" }.to_owned(),
            (Some(rate), Some(kind), Some((inter, intra))) => {
                format!("{rate} {kind} (inter {inter}, intra {intra})")
            }
            (Some(rate), ..) => rate,
        };
        vec![
            it.deck,
            dash(it.prefix.map(|prefix| if prefix.is_empty() { "any".to_owned() } else { prefix })),
            dash(it.destination),
            dash(it.effective_at.as_deref().map(human::time)),
            rate,
            dash(it.connect_fee),
            dash(it.minimum_s.zip(it.increment_s).map(|(first, step)| format!("{first}/{step}"))),
            dash(it.billed_seconds.map(|seconds| format!("{seconds} s"))),
            dash(it.price.map(|price| format!("{price} {}", it.currency.unwrap_or_default()))),
        ]
    });
    let header = [
        "DECK",
        "PREFIX",
        "DESTINATION",
        "EFFECTIVE",
        "PER MINUTE",
        "CONNECT FEE",
        "INCREMENT",
        "BILLED",
        "PRICE",
    ];
    Ok(output.table(&header, &[7], rows.collect())?)
}

fn show(deck: &DeckView, output: &mut Console) -> Result<(), CliError> {
    let layout = keys(&DeckLayout { currency: None, ..deck.layout.clone() });
    for (key, value) in HEADER.map(str::to_lowercase).into_iter().zip(row(deck)).chain(layout) {
        output.line(&format!("{key:<15}{value}"))?;
    }
    Ok(())
}

fn version_row(it: api::DeckVersionView) -> Vec<String> {
    vec![
        it.version,
        it.config_version.to_string(),
        human::time(&it.activated_at),
        dash(it.replaced_at.as_deref().map(human::time)),
        if it.stored { "yes" } else { "no" }.to_owned(),
        it.author,
        it.comment,
    ]
}

fn row(deck: &DeckView) -> Vec<String> {
    vec![
        deck.name.clone(),
        dash(Some(deck.trunks.join(",")).filter(|trunks| !trunks.is_empty())),
        deck.prefixes.to_string(),
        format!("{} KiB", deck.memory_bytes.div_ceil(1 << 10)),
        dash(deck.currency.as_ref()),
        dash(deck.exchange_rate.as_ref()),
        dash(deck.rates.as_ref()),
    ]
}

/// Returns the options that a layout sets, as API query parameters.
fn keys(layout: &DeckLayout) -> Vec<(String, String)> {
    let Value::Object(keys) = json!(layout) else { return Vec::new() };
    let present = keys.into_iter().filter(|(_, value)| !value.is_null());
    present
        .map(|(key, value)| (key, value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
        .collect()
}

fn import(file: &Path, layout: DeckLayout) -> Result<DeckImport, CliError> {
    let imported = holdline_deck::import(&read(file, MAX_FILE_BYTES)?, layout, None, human::now());
    imported.map_err(|error| CliError::Deck { path: file.to_owned(), error })
}

pub(super) fn read(path: &Path, max_bytes: usize) -> Result<Vec<u8>, CliError> {
    let (mut bytes, limit) = (Vec::new(), max_bytes as u64 + 1);
    let read = match path == Path::new("-") {
        true => std::io::stdin().take(limit).read_to_end(&mut bytes),
        false => std::fs::File::open(path).and_then(|file| {
            // Growing by doubling would copy the file, and touch several times its size in memory.
            bytes.reserve_exact(usize::try_from(file.metadata()?.len().min(limit)).unwrap_or(0));
            file.take(limit).read_to_end(&mut bytes)
        }),
    };
    let error = match read {
        Ok(length) if length <= max_bytes => return Ok(bytes),
        Ok(_) => std::io::Error::other(format!("the file is larger than {} MiB", max_bytes >> 20)),
        Err(error) => error,
    };
    Err(CliError::File { path: path.to_owned(), error })
}

const HEADER: [&str; 7] =
    ["DECK", "TRUNKS", "PREFIXES", "MEMORY", "CURRENCY", "EXCHANGE RATE", "VERSION"];

/// Uploading a larger file takes several seconds, so a notice is printed first.
const LARGE_BYTES: usize = 4 << 20;

/// Total time allowed for uploading and activating a rate deck.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30 * 60);
