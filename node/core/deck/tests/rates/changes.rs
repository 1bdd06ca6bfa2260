//! What an import does to the previous deck: future dates, merges, outliers and exports.

use std::assert_matches;

use super::*;

const NEXT_WEEK: &str = "2026-12-25";
const OLD: &str = "code,name,rate,increment,setup\n49,Germany,0.005,1/1,0.01\n\
    4915,Mobile,0.09,1/1,0.01\n33,France,0.01,30/6,0\n";

/// Imports a file over `old`, and checks that importing it again changes nothing.
fn over(old: &RateTable, file: &str, is_merge: bool) -> DeckImport {
    let run = |before: &RateTable| {
        let before = Some(before);
        let importer = Importer { before, is_merge, now: at(TODAY), ..Importer::default() };
        importer.import(file.as_bytes()).unwrap()
    };
    let first = run(old);
    assert_eq!(run(&first.table).table.csv_rows(0..999), first.table.csv_rows(0..999), "{file}");
    first
}

fn old() -> RateTable {
    read(OLD).unwrap().table
}

fn prices(table: &RateTable, time: &str) -> String {
    let price = |number| {
        let rate =
            lookup(table, number, time).filter(|rate| rate.tariff.status == RateStatus::Priced);
        rate.map_or("-".to_owned(), |rate| rate.tariff.rate(Interstate).to_string())
    };
    ["+4930", "+49151", "+331", "+391"].map(price).join(" ")
}

#[test]
fn a_deck_dated_next_week_changes_nothing_today() {
    for file in [
        "code,rate,date\n49,0.006,2026-12-25\n39,0.02,2026-12-25\n",
        "Effective date: 2026-12-25\ncode,rate\n49,0.006\n39,0.02\n",
        "Effective date: 2026-12-25\ncode,rate,date\n49,0.006,\n39,0.02,2026-12-25\n",
        "code,rate (EUR),date\n49,0.006,2026-12-25\n39,0.02,2026-12-25\n",
        // The rate that has expired does not bridge the week.
        "code,rate,effective,expires\n49,0.004,2026-01-01,2026-06-30\n49,0.006,2026-12-25,\n39,0.02,2026-12-25,\n",
    ] {
        let DeckImport { table, report } = over(&old(), file, false);
        for time in [TODAY, "2026-12-24T23:59"] {
            assert_eq!(prices(&table, time), "0.0050 0.0900 0.0100 -", "{file}");
        }
        assert_eq!(prices(&table, NEXT_WEEK), "0.0060 0.0060 - 0.0200", "{file}");
        assert_eq!(report.start, Some(at(NEXT_WEEK)));
        assert_eq!(old().changes(&table, at(TODAY)).removed, 2, "the plan shows what will go");
        let warning = "price far out of line: +4915 falls from 0.0900 to 0.0060, the price of +49";
        assert!(report.warnings.iter().any(|line| line == warning), "{:?}", report.warnings);
    }
}

#[test]
fn unchanged_rows_with_their_old_dates_do_not_make_a_deck_effective_today() {
    let file =
        "code,rate,increment,setup,date\n49,0.005,1/1,0.01,2026-01-01\n33,0.02,30/6,0,2026-12-25\n";
    let table = over(&old(), file, false).table;
    assert_eq!(prices(&table, TODAY), "0.0050 0.0900 0.0100 -");
    assert_eq!(prices(&table, NEXT_WEEK), "0.0050 0.0050 0.0200 -");
    // Here the only change is an omission, and only the text above the header has its date.
    let omits = format!("Effective date: 2026-12-25\n{}", file.split("33,").next().unwrap());
    let table = over(&old(), &omits, false).table;
    assert_eq!(prices(&table, TODAY), "0.0050 0.0900 0.0100 -");
    assert_eq!(prices(&table, NEXT_WEEK), "0.0050 0.0050 - -");
}

#[test]
fn an_omitted_prefix_stays_until_the_shorter_one_that_takes_its_calls_is_effective() {
    let file = "code,rate,date\n49,0.08,2026-12-25\n39,0.02,\n";
    let table = over(&old(), file, false).table;
    assert_eq!(prices(&table, TODAY), "0.0050 0.0900 - 0.0200");
    assert_eq!(prices(&table, NEXT_WEEK), "0.0800 0.0800 - 0.0200");
}

#[test]
fn a_row_that_is_taken_out_of_the_current_file_goes_at_once() {
    let file = "code,rate,date\n49,0.005,\n49,0.006,2027-06-01\n";
    let current = read(format!("{file}33,0.01,\n")).unwrap().table;
    assert_eq!(prices(&over(&current, file, false).table, TODAY), "0.0050 0.0050 - -");
}

#[test]
fn a_merge_changes_only_what_its_sheet_lists() {
    let sheet = "code,rate,date,status\n4915,0.08,2026-12-25,decrease\n39,0.02,,new\n33,,2026-12-25,deleted\n";
    let table = over(&old(), sheet, true).table;
    assert_eq!(prices(&table, TODAY), "0.0050 0.0900 0.0100 0.0200");
    assert_eq!(prices(&table, NEXT_WEEK), "0.0050 0.0800 - 0.0200");
    // The sheet has no column for the increments, the connect fee or the name.
    let rate = lookup(&table, "+49151", NEXT_WEEK).unwrap();
    assert_eq!(
        (rate.destination(), rate.tariff.connect_fee.to_string().as_str()),
        ("Mobile", "0.0100")
    );
    assert_eq!(describe(&table, "+49151", NEXT_WEEK), "4915 0.0800 1/1");

    let DeckImport { table, report } = over(&table, "code,rate\n4915,0.07\n", true);
    assert_eq!(prices(&table, TODAY), "0.0050 0.0700 0.0100 0.0200");
    assert_eq!(prices(&table, NEXT_WEEK), "0.0050 0.0800 - 0.0200");
    assert!(
        report.warnings.iter().any(|warning| warning.contains("announced")),
        "{:?}",
        report.warnings
    );
}

#[test]
fn a_merged_rate_that_expires_gives_way_to_the_old_one_unless_it_only_ends_it() {
    let sheet = "code,rate,effective,expires\n4915,0.05,,2026-12-24\n33,0.01,,2026-12-24\n";
    let table = over(&old(), sheet, true).table;
    assert_eq!(prices(&table, TODAY), "0.0050 0.0500 0.0100 -");
    assert_eq!(prices(&table, NEXT_WEEK), "0.0050 0.0900 - -");
}

#[test]
fn rates_in_two_currencies_are_never_combined() {
    let euros = read("code,EUR\n49,0.01\n33,0.01\n").unwrap().table;
    let run = |file: &str, is_merge| {
        let before = Some(&euros);
        let now = at(TODAY);
        Importer { before, is_merge, now, ..Importer::default() }.import(file.as_bytes())
    };
    for (file, is_merge) in
        [("code,USD\n49,0.01\n", true), ("code,USD,date\n49,0.01,2026-12-25\n", false)]
    {
        assert_matches!(run(file, is_merge), Err(ImportError::MixedCurrencies { .. }), "{file}");
    }
    assert_eq!(run("code,USD\n49,0.01\n", false).unwrap().table.prefixes(), 1);
}

#[test]
fn prices_far_out_of_line_are_flagged() {
    let flagged = |report: ImportReport| {
        let warnings = report.warnings.iter();
        let found: Vec<_> = warnings
            .filter_map(|warning| warning.strip_prefix("price far out of line: "))
            .collect();
        (report.outliers, found.join("; "))
    };
    let first =
        read("code,rate\n49,0.01\n33,0.012\n34,0.011\n390-399,1.1\n44,0.02\n1200-1299,0.01\n");
    let expected = "line 5: +390 costs 1.1000, but the deck's median is 0.0100";
    assert_eq!(flagged(first.unwrap().report), (1, expected.to_owned()));
    let changed = over(&old(), "code,rate\n4915,0.009\n33,0.04\n49,0.1\n", true);
    let expected = "+49 rises from 0.0050 to 0.1000; +4915 falls from 0.0900 to 0.0090";
    assert_eq!(flagged(changed.report), (2, expected.to_owned()));
    assert_eq!(flagged(over(&old(), OLD, false).report), (0, String::new()));
}

#[test]
fn an_absurd_price_is_flagged_in_the_smallest_deck() {
    for (file, outliers) in [
        ("code,rate\n49,0.01\n33,1.2\n", 1),
        ("code,EUR\n49,35\n33,41\n", 2),
        ("code,EUR,setup\n49,0.01,500\n", 1),
        ("code,JPY\n49,35\n33,41\n", 0),
        ("code,rate\n49,0.01\n33,0.2\n", 0),
    ] {
        assert_eq!(read(file).unwrap().report.outliers, outliers, "{file}");
    }
}

#[test]
fn an_export_imports_as_the_same_deck() {
    let future =
        over(&old(), "code,name,rate,date\n*,\"All, \"\"the\"\" rest\",0.5,2026-12-25\n", false)
            .table;
    for table in [read(US).unwrap().table, read(AZ).unwrap().table, future] {
        let file = |table: &RateTable| table.csv_header() + &table.csv_rows(0..999);
        assert_eq!(file(&read(file(&table)).unwrap().table), file(&table));
    }
}
