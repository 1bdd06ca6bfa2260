//! The formatting conventions of different carriers.

use std::assert_matches;

use super::*;

#[test]
fn the_same_rate_is_imported_from_every_known_format() {
    let mut wrong = Vec::new();
    for file in [
        "prefix,iso_country_code,rate_name,rate_cost,rate_increment,rate_minimum,rate_surcharge\n4915,DE,DE-M,0.018,6,30,0",
        "prefix,rate_cost,internal_rate_cost,direction,billing\n4915,0.018,0.01,outbound,30/6\n4915,0,0,inbound,1/1",
        "4915,DE,\"Germany, mobile\",0.01,0.018,30/6\n33,FR,France,0.1,0.2,1/1",
        "Our prices\n4915;Germany;0,018;30/6;01.11.2026",
        "Dial Code\tOld Rate\tCurrent Rate\tNew Rate\tBilling Terms\n004915\t1\t2\t$0.018\t30+6",
        "DESTINATION | CODES | USD/MIN | PULSE\n------|----|----|---\nGermany | 0114914;0114915 | .018 | 30-6",
        "sep=;\nZiel;Vorwahl;Preis (ct/min);Taktung;gültig ab\nMobil;=\"+49 (0)15\";1,8;30/6;1. März 2026",
        "Pays;Indicatif;Tarif;Incrément;Date d'effet\nAllemagne;'4915;0,018 €;30s/6s;1 août 2026",
        "Country Code,Prefix,Price,First Interval,Next Interval\nDE,4915.0,0.017999999999999999,30,6",
        "Country Code,Dial Code,Price,Min Duration,Increment\n49,4915,EUR 0.018,30,6",
        "CountryCode,CityCodes,RatePerMin,InitialIncrement,SubsequentIncrement\n49,14 15 16,1.8e-2,30,6",
        "CC,Code,Previous Rate,Peak Rate,Rounding\n49,\"14\n15–17\",\"0,01\",\"0,018\",30/6",
        "Tech Prefix,Rate Code,Code,Rate Difference,Rate,Billing\n9901,1001,4915,0.001,0.018,30/6",
        "Code,Rate (per second billing),Increment\n4915,0.018,30/6",
        "Code,Rate per 6 sec,Increment\n4915,0.0018,30/6",
        "Code,Rate (c/min),Increment\n4915,1.8,30/6",
        "Code,Rate,Increment,End Date\n4915,0.018,30/6,0000-00-00 00:00:00",
        "All rates are in US cents per minute\nBilling increment: 30/6.\nCode,Rate\n4915,1.8",
        "Rates are rounded to cents; a fee is 5 cents\nBilling desk 24/7\nBilling,30+6\nCode,Rate\n4915,0.018",
        "Rates in cents\nBilling 1/1\nCode,Rate (USD),Increment\n4915,0.018,30/6",
        "Code,First Price,Next Price,First Interval,Next Interval\n4915,0.02,0.018,30,6",
        "Code,First Price,Billing,Date,Time Zone\n4915,0.018,30/6,2026-11-01,Europe/Berlin",
        "Rate Plan,Number,Price,Billing\nGold,4915,0.018,30/6",
        "Code From,Code To,Rate per second,Increment\n4910,4919,0.0003,30/6",
        "Destination,Description,Interval 1,Interval N,Price 1,Price N,Forbidden\n4915,DE,30,6,0.018,0.018,N",
        "Code,Rate,Increment,Notes\n49-15,0.018,30/6,calls without CLI are blocked\n49-50,0.1,1/1,",
        "Rate notice, prefix 1234#\nAccount,4711,Balance,10.50\n\nName,Code,Rate,Step\nEurope,,,\nName,Code,Rate,Step\nDE,4915*,0.018,30/6,,\nTotal,,0.018,\n",
    ] {
        let found = read(file)
            .map(|deck| ["+491511", "+81"].map(|to| describe(&deck.table, to, TODAY)).join(", "));
        if found.as_deref() != Ok("4915 0.0180 30/6, none") {
            wrong.push(format!("{file}\n→ {found:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn north_american_decks_get_country_code_1() {
    for file in [
        "NPANXX,Inter,Intra\n205201,0.002,0.01",
        "NPA,NXX,LATA,OCN,Rate Center,Interstate Rate,Intrastate Rate\n205,201,476,9419,X,0.002,0.01",
        "NPA-NXX,rate_inter,rate_intra\n205-201,0.002,0.01",
        "NPA-NXX,rate_inter,rate_intra\n205-201,0.002,0.01\n205-300,0.1,0.1",
        "Prefix,Inter,Intra,Non-Jurisdictional\n1-205-201,0.002,0.003,0.01",
    ] {
        let table = read(file).expect(file).table;
        assert_eq!(table.prefixes(), file.lines().count() - 1, "{file}");
        assert_eq!(describe(&table, "+12052010123", TODAY), "1205201 0.0020 60/60", "{file}");
        let tariff = lookup(&table, "+12052010123", TODAY).unwrap().tariff;
        assert_eq!(tariff.rate(Indeterminate).to_string(), "0.0100", "{file}");
    }
}

#[test]
fn character_encodings_are_detected() {
    let western = "Name\tCode\tPrice €\r\nCôte\t225\t0,3\r\n";
    let russian = "Направление;Код;Цена\nКот;225;0,3";
    let utf16 =
        |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
    for (file, name) in [
        (encoding_rs::WINDOWS_1252.encode(western).0.into_owned(), "Côte"),
        (encoding_rs::WINDOWS_1251.encode(russian).0.into_owned(), "Кот"),
        (utf16(&format!("\u{feff}{western}"), u16::to_le_bytes), "Côte"),
        (utf16(&format!("\u{feff}{western}"), u16::to_be_bytes), "Côte"),
    ] {
        assert_eq!(lookup(&read(file).unwrap().table, "225", TODAY).unwrap().destination(), name);
    }
    assert_matches!(read(b"PK\x03\x04"), Err(ImportError::Table(_)));
}

#[test]
fn all_date_formats_are_parsed() {
    let start = |file: String| {
        lookup(&read(&file).expect(&file).table, "49", "2030-01-01").unwrap().tariff.from
    };
    let dates = "2026-10-13|2026/10/13|20261013|13.10.26|13/10/2026|10/13/2026 12:00:00 AM|13-Oct-26|46308|\
        Tuesday, October 13th, 2026|2026-10-13T02:00:00.000+02:00|2026-10-12 7:00 PM GMT-5|1791849600|13OCT2026";
    for date in dates.split('|') {
        assert_eq!(start(format!("code;rate;effective\n49;1;{date}")), at("2026-10-13"), "{date}");
        assert_eq!(
            start(format!("Effective date:;{date}\ncode;rate\n49;1")),
            at("2026-10-13"),
            "{date}"
        );
    }
    let apart = "code,rate,Effective Date,Effective Time\n49,1,2026-10-13,14:30";
    assert_eq!(start(apart.to_owned()), at("2026-10-13T14:30"));
    assert_eq!(start(apart.replace("Time", "Time (GMT+2)")), at("2026-10-13T12:30"));
}

#[test]
fn the_detected_layout_applies_to_the_next_file() {
    let next = "code,rate,date\n49,1,2/1/2027";
    assert!(
        read(next).unwrap().report.doubts.iter().any(|doubt| doubt.contains("--dates month_first"))
    );
    let with =
        |file: &str| import(file.as_bytes(), read(US).unwrap().report.layout, None, at(TODAY));
    let table = with(next).unwrap().table;
    assert_eq!(lookup(&table, "49", "2030-01-01").unwrap().tariff.from, at("2027-02-01"));
    assert_matches!(with(AZ), Err(ImportError::OtherCurrency { .. }));
}

#[test]
fn unrecognised_columns_can_be_mapped_explicitly() {
    let file = "A,B,Gold,Silver,Date\n030,1,0.2,0.1,2026-12-18";
    assert_matches!(read(file), Err(ImportError::NoColumn { column: Column::Prefix, .. }));
    let with = |rate| {
        let layout = json!({"columns": {"prefix": ["a", "2"], "rate": rate}, "country_code": 49, "utc_offset": "+01:00"});
        import(file.as_bytes(), serde_json::from_value(layout).unwrap(), None, at(TODAY))
    };
    assert_eq!(
        describe(&with("Silver").unwrap().table, "493012", "2026-12-17T23:00"),
        "49301 0.1000 60/60"
    );
    assert_matches!(with("Bronze"), Err(ImportError::UnknownHeading { .. }));
}

#[test]
fn prefixes_can_expire_be_deleted_and_be_blocked() {
    let file = "Code,Rate,Start Date,End Date,Flag,Blocked\n4,0.5,,,,no\n41,0.1,,2026-12-18,,\n42,0.2,,,,\n\
        42,,2026-12-19,,Deleted,\n43,BLOCKED,,,,\n44,0.4,,,,yes\n";
    let table = read(file).unwrap().table;
    let all =
        |time| ["41", "42", "43", "44"].map(|number| describe(&table, number, time)).join(", ");
    assert_eq!(all("2026-12-18T23:59"), "41 0.1000 60/60, 42 0.2000 60/60, 43 blocked, 44 blocked");
    assert_eq!(all("2026-12-19"), "4 0.5000 60/60, 4 0.5000 60/60, 43 blocked, 44 blocked");
}

#[test]
fn an_invalid_row_is_never_imported_as_a_rate() {
    for (row, problem) in [
        ("49,0,018,1/1,,x", RowProblem::TooManyCells),
        ("49,0.0", RowProblem::Truncated),
        ("49,0.1,1/1,,\"x\n39,0.1,1/1,,y\n", RowProblem::OpenQuote),
        ("49,0.1,1-Jan,,", RowProblem::Increment),
        ("49,0.1,,31/02/2026,", RowProblem::Date),
        ("49,,,,", RowProblem::NoPrice),
        ("49,#REF!,,,", InvalidPrice::Letter('R').into()),
        ("49,\"1,234\",,,", RowProblem::AmbiguousPrice),
        ("49,$0.1,,,", RowProblem::Currency("EUR".parse().unwrap())),
        ("\"49,152\",0.1,,,", RowProblem::AmbiguousPrefix),
        ("\"4,9152E+12\",0.1,,,", RowProblem::Scientific),
        ("4919-4915,0.1,,,", RowProblem::Range),
        ("4900000000-4999999999,0.1,,,", RowProblem::Range),
        (",0.1,,,Germany - Other", RowProblem::NoPrefix),
        ("030,0.1,,,", RowProblem::NoCountry),
        ("\"49 151, 160\",0.1,,,", RowProblem::NoCountry),
        ("5-Jan,0.1,,,", RowProblem::Prefix),
        ("5-Jan,blocked,,,", RowProblem::Prefix),
        ("4915123456789012,0.1,,,", RowProblem::Prefix),
    ] {
        let rejected = read(format!("code,EUR,increment,date,name\n\n33,0.1,,,\"a\nb\"\n{row}"));
        let Err(ImportError::Rows { errors, .. }) = rejected else { panic!("{row}: {rejected:?}") };
        let found: Vec<_> = errors.into_iter().map(|error| (error.line, error.problem)).collect();
        assert_eq!(found, [(5, problem)], "{row}");
    }
    assert_eq!(read("code,rate\n").unwrap_err(), ImportError::Empty);
}

#[test]
fn a_record_count_in_the_footer_is_not_read_as_a_country_code() {
    let table = read("NPANXX,Inter,Intra\n205201,0.002,0.01\n164000 records\n").unwrap().table;
    assert_eq!(describe(&table, "+12052010123", TODAY), "1205201 0.0020 60/60");
}

#[test]
fn a_status_is_distinguished_from_a_remark() {
    let priced = "4915 0.1000 60/60";
    let blocked = "4915 blocked";
    let deleted = "49 0.0100 60/60";
    for (heading, cell, expected) in [
        ("Status", "Blocked - no change", blocked),
        ("Status", "Blocked due to fraud", blocked),
        ("Status", "Block removed", priced),
        ("Comments", "Surcharge removed", priced),
        ("Comments", "Blocked without a valid CLI", priced),
        ("Previous Status", "Blocked", priced),
        ("Change Type", "Code Deleted", deleted),
        ("Discontinued", "Y", deleted),
    ] {
        let file = format!("Code,Rate,{heading}\n49,0.01,\n4915,0.1,{cell}\n");
        assert_eq!(describe(&read(&file).unwrap().table, "+491511", TODAY), expected, "{file}");
    }
}

#[test]
fn an_origin_surcharge_is_not_a_connect_fee() {
    let table = read("Code,Rate,Non-EEA Surcharge\n49,0.01,0.2\n").unwrap().table;
    assert_eq!(lookup(&table, "49", TODAY).unwrap().tariff.connect_fee, Price::default());
}

#[test]
fn a_section_title_sets_the_status_of_its_rows() {
    let file = "Code,Rate\n4,0.5\nClosed user groups\n41,0.1\nDeleted codes\nCode,Rate\nEurope\n42,0.2\n\
        Blocked destinations\n43,\nNew codes\nDeleted codes: none\n44,0.4\n";
    let table = read(file).unwrap().table;
    let all = ["41", "42", "43", "44"].map(|number| describe(&table, number, TODAY)).join(", ");
    assert_eq!(all, "41 0.1000 60/60, 4 0.5000 60/60, 43 blocked, 44 0.4000 60/60");
}

#[test]
fn doubtful_input_is_imported_with_a_warning() {
    for (file, warning) in [
        ("Code,Rate\n49,0.1\nDeleted codes\n33,0.1", "not priced"),
        ("Code,Rate,Name\n33,0.2,France\n,0.1,Rest of World", "the default"),
        ("Code,Rate,Name\n33,0.2,France\n*,0.1,Zone 9", "the default"),
    ] {
        let deck = read(file).expect(file);
        assert!(describe(&deck.table, "49", TODAY).ends_with("0.1000 60/60"), "{file}");
        assert!(deck.report.warnings.iter().any(|line| line.contains(warning)), "{file}");
    }
}

#[test]
fn lists_of_prefixes_are_read_in_every_notation() {
    let prefixes = |cell: &str| {
        let table = read(format!("code\trate\n{cell}\t0.1\n"))?.table;
        let rows = table.csv_rows(0..100);
        let codes: Vec<_> = rows.lines().filter_map(|row| row.split(',').next()).collect();
        Ok::<_, ImportError>(codes.join(" "))
    };
    let notations = "4366/4367#4366 / 4367#+4366/+4367#004366/004367#4366/7#4366/67#4366\\4367#\
        4366 & 4367#4366 and 4367#4366 + 4367#43(66,67)#+43 (66, 67)#43(66|67)#43(66/67)#43{66-67}#\
        436[67]#436[6-7]#436[6,7]#43[66-67]#^436[67]*#4366 thru 4367#4366...4367#43 66/43 67";
    for cell in notations.split('#') {
        assert_eq!(prefixes(cell).as_deref(), Ok("4366 4367"), "{cell}");
    }
    for (cell, expected) in [
        ("43660/61/64, 4367", "43660 43661 43664 4367"),
        ("436[1-35]0", "43610 43620 43630 43650"),
        ("4930 (1234, 1235)", "49301234 49301235"),
        ("4360-4361/4365", "4360 4361 4365"),
        ("420/421", "420 421"),
        ("(+49) 151", "49151"),
    ] {
        assert_eq!(prefixes(cell).as_deref(), Ok(expected), "{cell}");
    }
    // Each of these is also a way to write one prefix.
    for cell in ["49/30", "43/660", "1/268", "4930/1234", "4367/6"] {
        let error = prefixes(cell).unwrap_err().to_string();
        assert!(error.contains("could be one prefix or several"), "{cell}: {error}");
    }
    let areas = read("country code,area code,rate\n43,660/664,0.1\n").unwrap().table;
    assert_eq!(describe(&areas, "+436641", TODAY), "43664 0.1000 60/60");
}

#[test]
fn invalid_rows_count_toward_the_bound_on_expansion() {
    for cell in ["4900000-4999999", "49[0-9][0-9][0-9][0-9][0-9]"] {
        let file = format!("code,rate\n{}", format!("{cell},-1\n").repeat(100_000));
        let Err(ImportError::Rows { count, .. }) = read(file) else { panic!("{cell}") };
        assert!(count <= 121, "{cell}: {count} rows were expanded");
    }
}

#[test]
fn a_canceled_import_stops() {
    let canceled = std::sync::atomic::AtomicBool::new(true);
    let importer = Importer { canceled: Some(&canceled), ..Importer::default() };
    let file = format!("code,rate\n{}", "4900000-4999999,0.1\n".repeat(50));
    assert_eq!(
        importer.import(file.as_bytes()).unwrap_err(),
        holdline_table::TableError::Canceled.into()
    );
}
