//! Finds the rates in an XLSX workbook: on one sheet, or as prices on one and codes on another.

use std::collections::BTreeMap;

use holdline_table::{Sheet, SheetReader, SheetRow, Workbook, shortened};

use super::ImportError;
use super::header::SheetHeader;
use super::vocabulary::CellWords;
use crate::{Column, DeckLayout};

/// The sheet with the rates.
pub(super) struct Worksheet {
    pub(super) sheet: Sheet<'static>,
    /// The other sheets that look like rates.
    pub(super) others: Vec<String>,
    /// For two sheets that were joined, the row of the codes from which each line was made.
    pub(super) rows: Vec<u32>,
}

/// Returns the sheet that the layout names, or else the longest visible one that has a prefix and a
/// price column.
pub(super) fn read(
    file: &[u8],
    layout: &DeckLayout,
    is_canceled: &dyn Fn() -> bool,
) -> Result<Worksheet, ImportError> {
    let mut workbook = Workbook::open(file, is_canceled)?;
    let mut names = workbook.names(layout.sheet.is_none());
    if let Some(wanted) = &layout.sheet {
        let named = names.iter().find(|name| name.trim().eq_ignore_ascii_case(wanted.trim()));
        let named = named.ok_or_else(|| ImportError::UnknownSheet {
            sheet: shortened(wanted),
            sheets: names.iter().map(|name| shortened(name)).collect(),
        })?;
        names = vec![named.clone()];
    }
    let mut sheets = Vec::new();
    for name in &names {
        let sheet = workbook.sheet(name)?;
        sheets.push((SheetHeader::best(&sheet, layout), sheet));
    }
    let is_complete = |header: &SheetHeader| header.missing_column().is_none();
    let with_rates = sheets.iter().filter(|(header, _)| header.as_ref().is_some_and(is_complete));
    let mut others: Vec<String> = with_rates.filter_map(|(_, sheet)| sheet.name.clone()).collect();
    let best = sheets.iter().enumerate().rev().max_by_key(|(_, (header, sheet))| {
        let has = |test: &dyn Fn(&SheetHeader) -> bool| header.as_ref().is_some_and(test);
        let rows = sheet.text.lines().filter(|line| !line.is_empty()).count();
        let is_main = is_main(sheet.name.as_deref().unwrap_or_default());
        (has(&is_complete), has(&SheetHeader::has_headings), is_main, has(&has_prices), rows)
    });
    let best = best.ok_or(ImportError::Empty)?.0;
    let (header, sheet) = sheets.remove(best);
    others.retain(|name| Some(name) != sheet.name.as_ref());
    let has_names = |header: &SheetHeader| header.has(Column::Destination);
    let lacks_codes = |own: &SheetHeader| has_names(own) && has_prices(own) && !is_complete(own);
    if let Some(header) = header.filter(lacks_codes) {
        if layout.sheet.is_some() {
            for name in workbook.names(true).iter().filter(|name| !names.contains(name)) {
                let sheet = workbook.sheet(name)?;
                sheets.push((SheetHeader::best(&sheet, layout), sheet));
            }
        }
        let name = |sheet: &Sheet<'_>| sheet.name.clone().unwrap_or_default();
        let headed = sheets.iter().filter_map(|(header, sheet)| Some((header.as_ref()?, sheet)));
        let (coded, rest): (Vec<_>, Vec<_>) = headed
            .filter(|(header, sheet)| has_names(header) && is_main(&name(sheet)))
            .partition(|(header, _)| header.has(Column::Prefix));
        if let [codes] = coded.as_slice() {
            let rivals = rest.iter().filter(|(header, _)| has_prices(header));
            others.extend(rivals.filter(|_| layout.sheet.is_none()).map(|(_, sheet)| name(sheet)));
            return Ok(Worksheet { others, ..joined((&header, &sheet), *codes)? });
        }
    }
    Ok(Worksheet { sheet, others, rows: Vec::new() })
}

/// Returns whether the name of a sheet leaves open that it has a complete deck.
pub(super) fn is_main(name: &str) -> bool {
    !CellWords::of(name).has("old prev* change* origin* surcharge* obr note* terms summary")
}

fn has_prices(header: &SheetHeader) -> bool {
    header.has(header.main_price())
}

type Headed<'a> = (&'a SheetHeader, &'a Sheet<'static>);

/// Returns a sheet with a line for each code and each price of its destination. The lines up to the
/// header are those of the prices.
fn joined(
    (priced, prices): Headed<'_>,
    (coded, codes): Headed<'_>,
) -> Result<Worksheet, ImportError> {
    let key = |header: &SheetHeader, row: &SheetRow| {
        shortened(header.cell(row, Column::Destination)).to_lowercase()
    };
    let cells = |row: &SheetRow, width: usize| -> String {
        let cell = |index| row.record.get(index).unwrap_or_default().replace('"', "\"\"");
        (0..width).map(|index| format!("\"{}\"\t", cell(index))).collect()
    };
    let mut by_name = BTreeMap::<String, Vec<String>>::new();
    let mut reader = SheetReader::new(&prices.text, priced.delimiter);
    let mut bytes = 0;
    while let Some(row) = reader.next_after(priced.line)? {
        let line = cells(row, prices.width);
        bytes += line.len();
        by_name.entry(key(priced, row)).or_default().push(line);
        (bytes <= MAX_JOINED_BYTES).ok_or(ImportError::TooManyRates(row.line))?;
    }
    let head: Vec<&str> = prices.text.lines().take(priced.line as usize).collect();
    let mut text = head.join("\n");
    text.extend((priced.headings.len()..=prices.width).map(|_| '\t'));
    text.extend([&coded.headings.join("\t"), "\n"]);
    let mut rows: Vec<u32> = (1..=priced.line).collect();
    let unpriced = vec!["\t".repeat(prices.width)];
    let mut reader = SheetReader::new(&codes.text, coded.delimiter);
    while let Some(row) = reader.next_after(coded.line)? {
        let own = cells(row, codes.width);
        for price in by_name.get(&key(coded, row)).unwrap_or(&unpriced) {
            text.extend([price, &own, "\n"]);
            rows.push(row.line);
            (text.len() <= MAX_JOINED_BYTES).ok_or(ImportError::TooManyRates(row.line))?;
        }
    }
    let mut sheet = Sheet::default();
    sheet.text = text.into();
    sheet.width = prices.width + codes.width + 1;
    sheet.name =
        codes.name.clone().zip(prices.name.as_ref()).map(|(one, other)| one + " + " + other);
    Ok(Worksheet { sheet, others: Vec::new(), rows })
}

/// Each code repeats the cells of its price.
const MAX_JOINED_BYTES: usize = 64 << 20;
