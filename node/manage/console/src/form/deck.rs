//! The form that uploads a rate deck, merges changes into it, or removes it.

use axum::body::Body;
use holdline_api as api;
use holdline_api::{
    DeckChangedView, DeckFileView, DeckQuery, Grid, Name, PriceChangesView, Problem,
};
use maud::{Html, html};

use super::field::{Field, Input};
use super::{Draft, Layout, Outcome, Section};
use crate::client::ConsoleUser;
use crate::text::{dash, grouped, quoted, sentence, with_options};

pub(super) async fn layout(user: &ConsoleUser, name: &str) -> Result<Layout, Problem> {
    let known = if name.is_empty() { None } else { Some(user.read(api::get_deck(name)).await?) };
    let trunks = known.iter().flat_map(|deck| &deck.trunks).map(Name::as_str);
    let trunks = trunks.collect::<Vec<_>>().join(", ");
    let hint = "The carrier's CSV or XLSX file as it is, or your own price list.";
    let mut fields = vec![
        Field::subject("Name", name),
        Field::new("file", "File").input(Input::File(super::TABLE_FILES)).required().hint(hint),
    ];
    let modes = [("", "the whole deck"), ("true", "changes to merge")];
    let hint =
        "A whole deck replaces all rates. A merge keeps the prefixes that the file does not list.";
    fields.extend(
        known.is_some().then(|| Field::new("merge", "The file has").choice(&modes).hint(hint)),
    );
    fields.extend([
        Field::new("trunks", "Trunks").placeholder(&trunks).hint(
            "The carriers whose costs it has, separated by commas. Leave it empty for a sell deck.",
        ),
        Field::new("inbound_trunks", "Inbound trunks")
            .hint("The carriers that charge these prices for the calls that they deliver."),
        Field::new("currency", "Currency").hint("Such as `EUR`, if the file does not name it."),
        Field::comment(),
    ]);
    let orders = [("", "detect"), ("day_first", "day first"), ("month_first", "month first")];
    let more = vec![
        Field::new("columns", "Columns")
            .hint("Headings by field, as JSON: `{\"rate\":\"Premium\"}`."),
        Field::new("dates", "Dates such as 2/1/2027").choice(&orders),
        Field::new("utc_offset", "UTC offset").hint("For times without a zone, such as `+01:00`."),
        Field::new("time_zone", "Time zone")
            .hint("Of peak hours and effective dates, such as `Europe/Berlin`."),
        Field::new("peak", "Peak hours").hint("Such as `mon-fri 07:00-19:00`."),
        Field::new("sheet", "Sheet").hint("Of a workbook, if the wrong one is detected."),
        Field::new("ignore", "Ignore a column")
            .hint("Its heading, or several as JSON: `[\"Buy rate\", \"Grace\"]`."),
        Field::new("increment", "Increment").hint("For the rows that state none, such as `60/1`."),
        Field::new("scale", "Scale")
            .hint("Converts the prices to whole units, such as `0.01` for cents."),
        Field::new("decimal", "Prices such as 1,250").choice(&[
            ("", "detect"),
            ("point", "decimal point"),
            ("comma", "decimal comma"),
        ]),
        Field::new("country_code", "Country code").hint("Is put before every prefix."),
        Field::new("exchange_rate", "Exchange rate")
            .hint("The value of one unit of the deck's currency."),
    ];
    let title =
        if name.is_empty() { "Add a rate deck".into() } else { format!("Update deck {name}") };
    let sections = vec![Section::collapsed("How to read the file", more)];
    Ok(Layout { title, fields, sections, can_remove: known.is_some(), back: None })
}

pub(super) async fn submit(
    user: &ConsoleUser,
    draft: &Draft,
    file: Body,
) -> Result<Outcome, Problem> {
    let name = draft.required("name")?;
    let options = draft.config_query()?;
    if draft.is_set("remove") {
        let changed = user.client.fetch(api::remove_deck(name, &options)).await?;
        return Ok(Outcome::of_config(changed, format!("deck remove {}", quoted(name))));
    }
    let trunks = draft.text("trunks").replace(' ', "");
    let inbound = draft.compact("inbound_trunks").unwrap_or_default();
    let mut query = vec![("trunks", trunks.as_str()), ("inbound_trunks", inbound.as_str())];
    query.extend(SETTINGS.map(|name| (name, draft.text(name))));
    query.retain(|(_, value)| !value.is_empty());
    let request = api::put_deck(name, &DeckQuery::default()).query(&query).query(&options);
    let DeckChangedView { file, prices, config } = user.client.upload(request, file).await?;
    let merge = if draft.is_set("merge") { " --merge" } else { "" };
    let flags = [
        "currency",
        "dates",
        "utc_offset",
        "time_zone",
        "peak",
        "sheet",
        "ignore",
        "increment",
        "scale",
        "decimal",
        "country_code",
        "exchange_rate",
        "comment",
    ];
    let flags = flags.map(|name| (name.replace('_', "-"), draft.text(name)));
    let mut options = vec![("trunk", trunks.as_str()), ("inbound-trunk", inbound.as_str())];
    options.extend(flags.iter().map(|(flag, value)| (flag.as_str(), *value)));
    let command = with_options(&format!("deck apply {} FILE{merge}", quoted(name)), &options);
    let mut outcome = Outcome::of_config(config, command);
    outcome.details = html! {
        (interpretation(&file))
        @if let Some(prices) = prices.filter(|prices| prices.count > 0) { (price_changes(user, &prices)) }
        (outcome.details)
    };
    outcome.warnings.extend(file.warnings);
    Ok(outcome)
}

fn price_changes(user: &ConsoleUser, prices: &PriceChangesView) -> Html {
    let grid = Grid::new(&prices.items).without_empty(&["Destination", "Calls", "Difference"]);
    html! { div #prices {
        @if let Some(summary) = prices.summary() { p.more { (sentence(&summary)) } }
        details open[prices.count <= 50] {
            summary.more { "Changed prices: " (grouped(prices.count as u64)) }
            (crate::list::grid(&grid, user.now(), ""))
        }
    } }
}

fn interpretation(file: &DeckFileView) -> Html {
    let counts = [
        ("Rows", file.rows),
        ("Prefixes", file.prefixes),
        ("Blocked", file.blocked),
        ("Future rates", file.future),
    ];
    html! { dl.details.more {
        @for (name, count) in counts { dt { (name) } dd { (grouped(count as u64)) } }
        dt { "Currency" } dd { (dash(file.currency.as_ref())) }
        @if let Some(at) = &file.effective_at { dt { "Takes effect" } dd { (at.to_string()) } }
        dt { "Columns" }
        dd { @for (field, headings) in &file.columns { div { code { (field) } " from “" (headings.join("”, “")) "”" } } }
        dt { "First rows" } dd { @for line in &file.preview { div { (line) } } }
        @if !file.guesses.is_empty() { dt { "Detected" } dd { @for guess in &file.guesses { div { (guess) } } } }
    } }
}

/// The fields that are query parameters of the same name.
const SETTINGS: [&str; 14] = [
    "merge",
    "currency",
    "columns",
    "dates",
    "utc_offset",
    "time_zone",
    "peak",
    "sheet",
    "ignore",
    "increment",
    "scale",
    "decimal",
    "country_code",
    "exchange_rate",
];
