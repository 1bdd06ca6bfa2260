//! Prices by the caller's origin and by time band.

use super::*;

const FRANCE: &str = "+33123456789";
const USA: &str = "+12125550100";

pub(super) const BY_COLUMNS: &str = "Peak: Mon-Fri 07:00-19:00 CET\n\
    Code,EEA Peak,EEA Off-Peak,Non-EEA Peak,Non-EEA Off-Peak\n4915,0.02,0.01,0.04,0.03\n";

pub(super) const BY_ROWS: &str = "Code,Origin,Days,Start Time,End Time,Rate,Time Zone\n\
    4915,EEA,Mon-Fri,07:00:00,18:59:59,0.02,Europe/Berlin\n\
    4915,EEA,1-5,19:00,07:00,0.01,Europe/Berlin\n\
    4915,EEA,\"SAT, SUN\",00:00,23:59,0.01,Europe/Berlin\n\
    4915,non-EEA,WD,0700,1900,0.04,Europe/Berlin\n\
    4915,non-EEA,All,,,0.03,Europe/Berlin\n";

fn price(table: &RateTable, caller: &str, number: &str, time: &str) -> String {
    match table.lookup_from(caller, DialPrefix::of_number(number).unwrap(), at(time)) {
        Some(rate) if rate.tariff.status == RateStatus::Priced => {
            rate.tariff.rate(Interstate).to_string()
        }
        Some(_) => "blocked".to_owned(),
        None => "none".to_owned(),
    }
}

/// Returns the prices of a call to a German mobile from France, from the USA and without caller ID.
fn by_origin(table: &RateTable, time: &str) -> String {
    [FRANCE, USA, "anonymous"].map(|caller| price(table, caller, "+491511", time)).join(" ")
}

/// Imports a file, and returns its table as another node reads it, and as its export imports.
fn tables(file: &str) -> [RateTable; 2] {
    let table = read(file).expect(file).table;
    let export = table.csv_header() + &table.csv_rows(0..999);
    [RateTable::decode(&table.encode()).unwrap(), read(&export).expect(&export).table]
}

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

#[test]
fn the_same_origins_are_imported_from_every_known_format() {
    for file in [
        "Code,Rate EEA,Rate Non-EEA\n4915,0.01,0.2\n",
        "Code;EU (ct/min);Non-EU (ct/min)\n4915;1,0;20,0\n",
        "Code,Rate,Non EEA Rate\n93,0.3,\n4915,0.01,0.2\n",
        "Code,Rate,EEA Origin Rate\n4915,0.2,0.01\n",
        "Code,Rate,OBR Surcharge\n4915,0.01,0.19\n",
        "Code,Origin,Rate\n4915,EEA,0.01\n4915,Non-EEA,0.2\n",
        "Code,CLI,Rate\n4915,From EEA,0.01\n4915,ROW,0.2\n",
        "Name,Code,Rate\nGermany Mobile - from EEA,4915,0.01\nGermany Mobile,4915,0.2\n",
        "ISO,Country,Origination Prefixes,Destination Prefixes,Interval 1,Interval N,Rate\n\
         DE,Germany,\"33,351\",4915,60,60,0.01\nDE,Germany,,4915,60,60,0.2\n",
        "Code,Origin,Rate\n4915,33,0.01\n49,,0.2\n",
    ] {
        for table in tables(file) {
            assert_eq!(by_origin(&table, TODAY), "0.0100 0.2000 0.2000", "{file}");
        }
    }
}

#[test]
fn the_closest_origin_applies_and_an_invalid_caller_id_pays_the_most() {
    let file = "Code,Origin,Rate\n49,,0.05\n49,EEA,0.02\n49,local,0.01\n49,\"33, 34\",0.03\n\
        49,336,0.04\n49,86,0.9\n49,7,blocked\n33,,0.1\n33,No CLI,0.07\n";
    for table in tables(file) {
        let from = |caller| price(&table, caller, "+4930123", TODAY);
        let valid = [USA, "+390612345678", "004930123456", FRANCE, "+33612345678", "+74951234567"];
        assert_eq!(valid.map(from).join(" "), "0.0500 0.0200 0.0100 0.0300 0.0400 blocked");
        for invalid in ["", "anonymous", "030123456", "+4930", "+4930123456789012", "49"] {
            assert_eq!(from(invalid), "0.9000", "{invalid}");
        }
        assert_eq!(price(&table, "", "+331", TODAY), "0.0700");
    }
}

#[test]
fn groups_of_origins_are_defined_in_the_layout() {
    let file = "Code,Origin Group,Rate\n4915,Zone 1,0.1\n4915,EEA,0.01\n4915,Non-EEA,0.2\n";
    assert!(read(file).unwrap_err().to_string().contains("--origin"));
    let layout = json!({"origins": {"zone 1": "1", "EEA": "EEA, 44"}});
    let layout = serde_json::from_value(layout).unwrap();
    let table = import(file.as_bytes(), layout, None, at(TODAY)).unwrap().table;
    assert_eq!(by_origin(&table, TODAY), "0.0100 0.1000 0.2000");
    assert_eq!(price(&table, "+442071234567", "+49151", TODAY), "0.0100");
}

#[test]
fn time_bands_follow_the_daylight_saving_time_of_the_deck() {
    let peak = "0.0200 0.0400 0.0400";
    let off_peak = "0.0100 0.0300 0.0300";
    // 4 January and 5 July 2027 are Mondays.
    for table in tables(BY_COLUMNS).into_iter().chain(tables(BY_ROWS)) {
        for (time, expected) in [
            ("2027-01-04T05:59", off_peak),
            ("2027-01-04T06:00", peak),
            ("2027-01-04T17:59", peak),
            ("2027-07-05T05:00", peak),
            ("2027-07-05T17:00", off_peak),
            ("2027-07-04T12:00", off_peak),
        ] {
            assert_eq!(by_origin(&table, time), expected, "{time}");
        }
    }
}

#[test]
fn a_weekend_price_wins_and_assumed_hours_are_reported() {
    for file in [
        "Code,Peak,Off-Peak,Weekend\n49,0.03,0.02,0.01\n",
        "Code,Day,Evening,Weekend\n49,0.03,0.02,0.01\n",
        "Code,Rate,Offpeak Rate,Weekend Rate\n49,0.03,0.02,0.01\n",
        "Code,Period,Rate\n49,Peak,0.03\n49,Off-peak,0.02\n49,Weekend,0.01\n",
    ] {
        for table in tables(file) {
            let times = ["2027-01-04T08:00", "2027-01-04T18:00", "2027-01-09T12:00"];
            let found = times.map(|time| price(&table, USA, "+4930", time));
            assert_eq!(found.join(" "), "0.0300 0.0200 0.0100", "{file}");
        }
        let doubts = read(file).unwrap().report.doubts.join("\n");
        assert!(doubts.contains("--peak") && doubts.contains("--time-zone"), "{doubts}");
    }
}

#[test]
fn a_later_row_supersedes_every_price_of_an_earlier_one() {
    let file = "Code,Rate,Non-EEA,Date\n4915,0.01,0.2,\n4915,0.02,,2027-01-01\n\
        4915,blocked,,2027-02-01\n";
    for table in tables(file) {
        assert_eq!(by_origin(&table, TODAY), "0.0100 0.2000 0.2000");
        assert_eq!(by_origin(&table, "2027-01-01"), "0.0200 0.0200 0.0200");
        assert_eq!(by_origin(&table, "2027-02-01"), "blocked blocked blocked");
    }
}

#[test]
fn the_next_file_changes_only_its_origins_and_only_from_its_date() {
    let old = read("Code,EEA,Non-EEA\n4915,0.01,0.2\n").unwrap().table;
    let was = "0.0100 0.2000 0.2000";
    for (file, is_merge, expected) in [
        ("Code,Rate,Date\n4915,0.02,2027-01-01\n", false, "0.0200 0.0200 0.0200"),
        ("Code,Origin,Rate,Date\n4915,non-EEA,0.3,2027-01-01\n", true, "0.0100 0.3000 0.3000"),
        ("Code,Rate,Date\n4915,blocked,2027-01-01\n", true, "blocked blocked blocked"),
    ] {
        let table = over(&old, file, is_merge).table;
        assert_eq!(by_origin(&table, TODAY), was, "{file}");
        assert_eq!(by_origin(&table, "2027-01-01"), expected, "{file}");
    }
    let warnings = over(&old, "Code,Rate\n4915,0.02\n", true).report.warnings;
    assert!(warnings.iter().any(|warning| warning.contains("does not list")), "{warnings:?}");
    let dearer = over(&old, "Code,EEA,Non-EEA\n4915,0.01,0.25\n", false).table;
    let increased = RateChanges { increased: 1, ..RateChanges::default() };
    assert_eq!(old.changes(&dearer, at(TODAY)), increased);
    let plain = "Code,Rate\n4915,0.02\n";
    assert_eq!(over(&old, plain, false).table.encode(), read(plain).unwrap().table.encode());
}

#[test]
fn a_markup_is_exact_and_applies_to_every_origin() {
    let cost = read("Code,EEA,Non-EEA,Setup\n4915,0.0001,blocked,0.01\n").unwrap().table;
    let markup = Markup {
        percent: "12.5".parse().unwrap(),
        per_minute: "0.002".parse().unwrap(),
        prices: vec![],
    };
    let sell = cost.marked_up(&markup);
    assert_eq!(by_origin(&sell, TODAY), "0.0021125 blocked blocked");
    let rate = sell.lookup_from(FRANCE, DialPrefix::of_number("4915").unwrap(), at(TODAY));
    assert_eq!(rate.unwrap().tariff.connect_fee.to_string(), "0.01125");
}

#[test]
fn every_ignored_column_is_reported() {
    let report = read("Code,Rate,Gold,Quality,\n49,0.01,0.02,A,\n").unwrap().report;
    assert_eq!(report.ignored, ["Gold", "Quality"]);
    assert!(report.doubts.iter().any(|doubt| doubt.contains("\"Gold\"")), "{report:?}");
    assert!(report.guesses.contains(&"ignored columns: Gold, Quality".to_owned()), "{report:?}");
}

#[test]
fn a_tariff_has_not_grown() {
    assert_eq!(size_of::<Tariff>(), 56);
}
