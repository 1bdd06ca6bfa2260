//! XLSX workbooks. `files/workbooks.py` writes them.

use std::assert_matches;

use super::*;

const ORIGINS: &[u8] = include_bytes!("files/origins.xlsx");

fn of_sheet(sheet: &str) -> Result<DeckImport, ImportError> {
    let layout = DeckLayout { sheet: Some(sheet.to_owned()), ..DeckLayout::default() };
    import(ORIGINS, layout, None, at(TODAY))
}

#[test]
fn the_sheet_with_the_rates_is_found_and_its_cells_are_read_as_they_are_shown() {
    let DeckImport { table, report } = read(ORIGINS).unwrap();
    assert_eq!(report.guesses[0], "XLSX, sheet \"Rates\", header on line 4");
    assert_eq!(report.ignored, ["9"]);
    assert!(report.warnings.iter().any(|warning| warning.contains("[\"Changes\"]")));
    assert_eq!(table.currency().unwrap().as_str(), "EUR");
    assert_eq!(describe(&table, "+49160", TODAY), "4916 0.3000 60/60");
    assert_eq!(describe(&table, "+4915200000000", TODAY), "4915200000000 0.00001 1/1");
    let tariff = lookup(&table, "+331", "2027-01-05").unwrap().tariff;
    assert_eq!([tariff.from, tariff.until], [at("2027-01-04T14:30"), at("2027-02-01")]);
}

#[test]
fn times_of_day_are_read_from_a_named_sheet() {
    let table = of_sheet("bands").unwrap().table;
    assert_eq!(describe(&table, "+49", "2027-01-04T17:59"), "49 0.0200 60/60");
    assert_eq!(describe(&table, "+49", "2027-01-04T18:00"), "49 0.0100 60/60");
}

#[test]
fn an_error_names_the_sheet_and_the_row() {
    let error = of_sheet("Changes").unwrap_err().to_string();
    assert!(error.starts_with("sheet \"Changes\": 1 row is invalid\nrow 1000000, "), "{error}");
    assert_matches!(of_sheet("Gold"), Err(ImportError::UnknownSheet { .. }));
    let xls = read(b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1").unwrap_err().to_string();
    assert!(xls.contains("save it as XLSX"), "{xls}");
}

#[test]
fn a_hostile_or_damaged_workbook_is_rejected() {
    let hostile: [&[u8]; 4] = [
        include_bytes!("files/hostile-styles.xlsx"),
        include_bytes!("files/hostile-strings.xlsx"),
        include_bytes!("files/hostile-sheets.xlsx"),
        include_bytes!("files/hostile-links.xlsx"),
    ];
    for file in hostile {
        let error = read(file).unwrap_err();
        assert_matches!(
            error,
            ImportError::Table(holdline_table::TableError::WorkbookTooLarge { .. })
        );
    }
    for place in (4..ORIGINS.len()).step_by(61) {
        let mut damaged = ORIGINS.to_vec();
        damaged[place] ^= 0xff;
        let _either = read(&damaged);
        assert!(read(&ORIGINS[..place]).is_err(), "{place}");
    }
}

#[test]
fn fuzzed_workbooks_cause_no_panic() {
    holdline_fuzz::bytes(&[ORIGINS], 100, |file| read(file).is_ok());
}
