//! `holdline deck`: carrier rate decks.

use std::io::Read as _;
use std::path::Path;
use std::process::ExitCode;

use holdline_api::{DeckChangedView, DeckFileView, DeckRateView, DeckView, PageView, RatedCall};
use holdline_deck::{DeckImport, DeckLayout, Jurisdiction, MAX_FILE_BYTES};
use serde_json::{Value, json};

use super::config::{change, print_change, query};
use crate::args::{
    ApplyArgs, ClusterTarget, DeckFileArgs, LookupArgs, OutputFormat, RateDeckCommand,
};
use crate::client::{AdminClient, encoded};
use crate::human::{self, dash};
use crate::output::Console;
use crate::{CliError, send_confirmed};

pub(super) fn run(
    target: &ClusterTarget,
    command: &RateDeckCommand,
    output: &mut Console,
) -> Result<ExitCode, CliError> {
    let is_json = target.output == OutputFormat::Json;
    match command {
        RateDeckCommand::Validate { file, layout } => {
            let view = DeckFileView::from(import(file, layout.layout())?.report);
            if is_json { output.line(&json!(view).to_string())? } else { show_file(&view, output)? }
        }
        RateDeckCommand::Plan(deck) => upload(target, deck, None, output)?,
        RateDeckCommand::Apply { deck, options } => upload(target, deck, Some(options), output)?,
        RateDeckCommand::Lookup(args) => {
            let rates = lookup(target, args)?;
            if is_json {
                output.line(&json!(rates).to_string())?
            } else {
                show_rates(rates.items, output)?
            }
        }
        RateDeckCommand::List => {
            let response = AdminClient::new(target)?.get("/v1/decks", &[])?;
            if is_json {
                output.line(&response.body)?
            } else {
                list(&response.read::<PageView<_>>()?.items, output)?
            }
        }
        RateDeckCommand::Show { name } => {
            let response = AdminClient::new(target)?.get(&path(name), &[])?;
            if is_json { output.line(&response.body)? } else { show(&response.read()?, output)? }
        }
        RateDeckCommand::Remove { name, options } => {
            change(target, &path(name), options, output, AdminClient::delete)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Uploads a deck. Without `options`, only shows the plan.
fn upload(
    target: &ClusterTarget,
    deck: &DeckFileArgs,
    options: Option<&ApplyArgs>,
    output: &mut Console,
) -> Result<(), CliError> {
    let mut keys = keys(&deck.layout.layout());
    keys.extend((!deck.trunk.is_empty()).then(|| ("trunks".to_owned(), deck.trunk.join(","))));
    keys.extend(deck.exchange_rate.map(|rate| ("exchange_rate".to_owned(), rate.to_string())));
    let mut pairs = vec![options.map_or_else(|| "dry_run=true".to_owned(), query)];
    pairs.extend(keys.iter().map(|(key, value)| format!("{key}={}", encoded(value))));
    let file = read(&deck.file)?;
    if file.len() > LARGE_BYTES {
        output.note(&format!(
            "uploading {} MiB; the rates change only when the upload is complete",
            file.len() >> 20
        ));
    }
    let path = format!("{}?{}", path(&deck.name), pairs.join("&"));
    let client = AdminClient::new(target)?;
    let response = send_confirmed(target, output, &path, |path| client.upload(path, &file))?;
    if target.output != OutputFormat::Json {
        show_file(&response.read::<DeckChangedView>()?.file, output)?;
    }
    print_change(target, &response, options.is_none_or(|options| options.dry_run), output)
}

fn lookup(target: &ClusterTarget, args: &LookupArgs) -> Result<PageView<DeckRateView>, CliError> {
    let LookupArgs { number: to, caller: from, at, seconds, .. } = *args;
    let Some(file) = &args.file else {
        let query = [
            ("callee", Some(to.to_string())),
            ("caller", from.map(|from| from.to_string())),
            ("at", at.map(|at| at.to_string())),
            ("duration_s", Some(seconds.to_string())),
            ("deck", args.deck.clone()),
        ];
        return Ok(AdminClient::new(target)?.get("/v1/rates", &query)?.read()?);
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

fn list(decks: &[DeckView], output: &mut Console) -> Result<(), CliError> {
    Ok(output.table(&HEADER, &[2, 3], decks.iter().map(row).collect())?)
}

fn show(deck: &DeckView, output: &mut Console) -> Result<(), CliError> {
    let layout = keys(&DeckLayout { currency: None, ..deck.layout.clone() });
    for (key, value) in HEADER.map(str::to_lowercase).into_iter().zip(row(deck)).chain(layout) {
        output.line(&format!("{key:<15}{value}"))?;
    }
    Ok(())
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
    let imported = holdline_deck::import(&read(file)?, layout, None, human::now());
    imported.map_err(|error| CliError::Deck { path: file.to_owned(), error })
}

fn read(path: &Path) -> Result<Vec<u8>, CliError> {
    let (mut bytes, limit) = (Vec::new(), MAX_FILE_BYTES as u64 + 1);
    let read = match path == Path::new("-") {
        true => std::io::stdin().take(limit).read_to_end(&mut bytes),
        false => {
            std::fs::File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes))
        }
    };
    let error = match read {
        Ok(length) if length <= MAX_FILE_BYTES => return Ok(bytes),
        Ok(_) => {
            std::io::Error::other(format!("the file is larger than {} MiB", MAX_FILE_BYTES >> 20))
        }
        Err(error) => error,
    };
    Err(CliError::File { path: path.to_owned(), error })
}

fn path(name: &str) -> String {
    format!("/v1/decks/{}", encoded(name))
}

const HEADER: [&str; 7] =
    ["DECK", "TRUNKS", "PREFIXES", "MEMORY", "CURRENCY", "EXCHANGE RATE", "RATES"];

/// Uploading a larger file takes several seconds, so a notice is printed first.
const LARGE_BYTES: usize = 4 << 20;
