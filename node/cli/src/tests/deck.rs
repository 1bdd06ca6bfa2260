//! Tests of `holdline deck`, using the sample files of `node/core/deck`.

use super::*;

fn sample(name: &str) -> String {
    format!("{}/../core/deck/tests/rates/files/{name}.csv", env!("CARGO_MANIFEST_DIR"))
}

fn written(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

#[test]
fn validate_works_without_a_cluster() {
    let checked = holdline(&["deck", "validate", &sample("az-spreadsheet")]).out;
    assert!(
        checked.contains("detected: prefix is in column \"Country Code\" + \"Area Code\""),
        "{checked}"
    );
    let (code, error) =
        holdline(&["deck", "validate", &sample("damaged-by-a-spreadsheet")]).error();
    assert!(code == 2 && error.matches("\nline ").count() == 4, "{error}");
}

#[test]
fn a_lookup_prices_a_call_by_its_jurisdiction() {
    let cluster = TestCluster::of(1);
    shown(&cluster, &["deck", "apply", "a", &sample("us-jurisdiction"), "--yes"]);
    let lookup = [
        "deck",
        "lookup",
        "+12052010123",
        "--caller=+13125550123",
        "--at=2026-12-18",
        "--duration=205s",
    ];
    let found = shown(&cluster, &lookup);
    assert!(found.ends_with("210 s  0.00665 USD\n"), "{found}");
}

#[test]
fn the_column_mapping_is_remembered_and_config_apply_keeps_the_rates() {
    let cluster = TestCluster::of(1);
    let with = |words: &[&str], text| {
        shown(&cluster, &[words, &[written(text).path().to_str().unwrap()]].concat())
    };
    let price = || shown(&cluster, &["deck", "lookup", "+4930", "--deck", "a"]);
    with(&["deck", "apply", "a", "--yes", "--column=prefix=X", "--column=rate=Y"], "X,Y\n49,0.1 €");
    let planned = with(&["deck", "apply", "a", "--dry-run"], "Y;X\n0,2;49");
    assert!(planned.contains("explicit: rate") && planned.contains("1 increased"), "{planned}");
    assert!(price().ends_with("0.1000 EUR\n"), "a plan changes nothing");
    with(&["deck", "apply", "a"], "Y;X\n0,2;49");
    with(&["config", "apply", "--yes"], "[[deck]]\nname = \"a\"\n");
    assert!(price().ends_with("0.2000 EUR\n"));
    let damaged = sample("damaged-by-a-spreadsheet");
    let (_, error) = holdline(&["deck", "apply", "a", &damaged, "--url", &cluster.url]).error();
    assert_eq!(error.matches("\nline ").count(), 4, "{error}");
    assert!(price().ends_with("0.2000 EUR\n"), "a damaged file changes nothing");
    shown(&cluster, &["deck", "remove", "a", "--yes"]);
    assert_eq!(shown(&cluster, &["deck", "list"]).lines().count(), 1);
}

#[test]
fn a_trunk_has_one_deck_and_mixed_currencies_need_an_exchange_rate() {
    let cluster = TestCluster::of(1);
    shown(&cluster, &["group", "add", "lcr", "members=a,carrier-a", "policy=least_cost"]);
    shown(&cluster, &["deck", "apply", "carrier-a", &sample("az-spreadsheet")]);
    let dollars = sample("us-jurisdiction");
    let apply = |option| {
        holdline(&["deck", "apply", "a", &dollars, option, "--yes", "--url", &cluster.url])
    };
    for (option, expected) in [
        ("--trunk=a", "would compare prices in USD with prices in EUR"),
        ("--trunk=carrier-a", "already has the deck \"carrier-a\""),
        ("--trunk=carier-a", "did you mean \"carrier-a\"?"),
        ("--exchange-rate=0", "makes every call free"),
    ] {
        let (_, error) = apply(option).error();
        assert!(error.contains(expected), "{error}");
    }
    apply("--exchange-rate=0.92").assert_success();
    let deck = shown(&cluster, &["deck", "show", "a"]);
    let rate = deck.lines().find_map(|line| line.strip_prefix("exchange rate"));
    assert_eq!(rate.map(str::trim), Some("0.9200"), "{deck}");
}

#[test]
fn changes_are_merged_and_each_version_can_be_looked_up() {
    let cluster = TestCluster::of(1);
    let with = |words: &[&str], text| {
        let file = written(text);
        holdline(&[words, &[file.path().to_str().unwrap(), "--url", &cluster.url]].concat())
    };
    let price = |more: &[&str]| shown(&cluster, &[&["deck", "lookup", "+49151"], more].concat());
    let changes = "code,rate\n4915,0.009\n";
    has(&with(&["deck", "apply", "a", "--merge"], changes).error().1, &["no rates to merge into"]);
    let complete = "code,EUR,increment\n49,0.005,1/1\n4915,0.09,1/1\n";
    with(&["deck", "apply", "a", "--yes"], complete).assert_success();
    let planned = with(&["deck", "apply", "a", "--merge", "--dry-run"], changes).out;
    has(&planned, &["0 removed or blocked", "1 decreased", "prices far out of line: 1"]);
    with(&["deck", "apply", "a", "--merge", "--yes"], changes).assert_success();
    has(&price(&[]), &["1/1 60 s 0.0090 EUR"]);
    has(&shown(&cluster, &["deck", "export", "a"]), &["49,\"\",0.0050,", "4915,\"\",0.0090,"]);
    let history = shown(&cluster, &["deck", "history", "a"]);
    let versions: Vec<_> =
        history.lines().skip(1).filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(versions.len(), 2, "{history}");
    has(&shown(&cluster, &["deck", "show", "a"]), &[versions[0]]);
    has(&price(&["--deck-version", versions[1]]), &["0.0900 EUR"]);
    has(&shown(&cluster, &["deck", "export", "a", "--deck-version", versions[1]]), &["0.0900"]);
    let unknown =
        ["deck", "lookup", "+49", "--deck-version", &"0".repeat(32), "--url", &cluster.url];
    has(&holdline(&unknown).error().1, &["is not stored"]);
}

#[test]
fn a_large_file_that_is_confirmed_in_advance_is_uploaded_once() {
    // The first deck of a trunk needs confirmation.
    let audited_uploads = |padding: usize| {
        let cluster = TestCluster::of(1);
        let file = written(&format!("prefix,EUR\n49,0.1\n{}", "\n".repeat(padding)));
        shown(&cluster, &["deck", "apply", "a", "--yes", file.path().to_str().unwrap()]);
        shown(&cluster, &["audit", "export"]).matches("/v1/decks/a").count()
    };
    let small = audited_uploads(0);
    let large = audited_uploads(5 << 20);
    assert!(large > 0 && small == 2 * large, "{small} and {large} audit entries");
}

#[test]
fn a_markup_follows_the_workbooks_that_are_imported_into_its_base() {
    let cluster = TestCluster::of(1);
    let workbook = sample("origins").replace(".csv", ".xlsx");
    let imported = shown(&cluster, &["deck", "apply", "a", &workbook, "--yes"]);
    has(&imported, &["XLSX, sheet \"Rates\""]);
    let markup = ["deck", "markup", "retail", "--base=a", "--percent=25", "--per-minute=0.001"];
    shown(&cluster, &markup);
    let price = |caller| shown(&cluster, &["deck", "lookup", "+49151", "--deck=retail", caller]);
    has(&price("--caller=+33123456789"), &["0.0235 for origin EEA"]);
    has(&price("--caller=anonymous"), &["0.3760 for origin non-EEA"]);
    let next = written("code,EUR,increment\n4915,0.02,60/60\n");
    let next = next.path().to_str().unwrap();
    shown(&cluster, &["deck", "apply", "a", next, "--yes"]);
    has(&price("--caller=anonymous"), &["0.0260 EUR"]);
    has(&shown(&cluster, &["deck", "show", "retail"]), &["a + 25% + 0.0010 per minute"]);
    assert_eq!(shown(&cluster, &["deck", "history", "retail"]).lines().count(), 3);
    let error =
        |words: &[&str]| holdline(&[words, &["--yes", "--url", &cluster.url]].concat()).error().1;
    has(&error(&["deck", "remove", "a"]), &["retail"]);
    has(&error(&["deck", "apply", "retail", next]), &["is a markup"]);
    has(&error(&["deck", "markup", "a", "--base=retail"]), &["costs of a carrier"]);
}
