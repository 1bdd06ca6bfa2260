//! The units of a file's prices, as their headings and its notes state them.

use std::collections::BTreeMap;

use super::ImportReport;
use super::header::SheetHeader;
use super::row::RATES;
use super::variants::Amount;
use super::vocabulary::{self, CENTS, CellWords};
use crate::{Column, Price};

/// For each cell with a price, the fraction that converts its values to whole units of the currency, and
/// to a minute.
pub(super) type Scales = BTreeMap<usize, (u64, u64)>;

/// Returns the scales, and the fees that have no unit although the prices per minute are in cents.
pub(super) fn scales(header: &SheetHeader, report: &mut ImportReport) -> (Scales, Vec<usize>) {
    let in_cents = header.notes().any(|note| CellWords::of(&note).announces_cents());
    let is_per_second = header.notes().map(|note| CellWords::of(&note)).any(|note| {
        note.has("rate rates price prices")
            && note.has_pair("per", "second")
            && !note.has("bill* charged increment* rounding min minute")
    });
    let is_british = report.layout.currency.is_some_and(|currency| currency.as_str() == "GBP");
    let general = RATES.into_iter().chain([Column::ConnectFee]);
    let general = general.filter_map(|own| Some((header.first(own)?, own == Column::ConnectFee)));
    let variants =
        header.variants.iter().map(|cell| (cell.index, cell.amount == Amount::ConnectFee));
    let mut scales = Scales::new();
    let mut bare = Vec::new();
    let mut has_cents = false;
    for (index, is_fee) in general.chain(variants).collect::<BTreeMap<_, _>>() {
        let name = header.name(index);
        let signs = ["¢", "(c/", "(c)", "€c", "$c", "GBp"].into_iter();
        let heading = signs.fold(name.clone(), |heading, sign| heading.replace(sign, " cent "));
        let words = CellWords::of(&heading);
        let has_no_unit = vocabulary::currency(&heading).is_none();
        let mut scale = (1_u64, 1_u64);
        if let Some(factor) = report.layout.scale {
            report.doubts.extend(
                (factor == Price(0)).then(|| "a scale of 0 makes every call free".to_owned()),
            );
            report.guesses.push(format!("the column {name:?} is multiplied by {factor}"));
            scale = (factor.0, Price::ONE.0);
        } else if is_per_second && !is_fee && !words.has("min minute sec second") {
            report.doubts.push(format!(
                "line {}, column {name:?}: a note says that the prices are per second: use --scale 60 if \
                 they are, or --scale 1 if they are per minute",
                header.line
            ));
        } else if words.has(UNCLEAR)
            || (!is_british && (name.contains("(p)") || name.contains("(p/")))
        {
            report.doubts.push(format!(
                "line {}, column {name:?}: the unit of the prices is unclear: use --scale 1 for whole \
                 units of the currency, --scale 0.01 for cents, or another factor",
                header.line
            ));
        } else if words.has(CENTS)
            || (has_no_unit && (in_cents || (is_british && words.has(PENCE))))
        {
            let unit = if is_british { "pence" } else { "cents" };
            report.guesses.push(format!("the column {name:?} is in {unit}"));
            scale.1 = 100;
            has_cents = true;
        } else if has_no_unit {
            bare.push(index);
        }
        let mut numbers = heading.split(|c: char| !c.is_ascii_digit());
        let number = numbers.find_map(|number| number.parse::<u8>().ok()).unwrap_or(1).max(1);
        let seconds = match words.has("hour hr stunde heure hora") && !words.has("peak busy hours")
        {
            true => Some(3_600),
            false => (words.has("sec secs second seconds sekunde")
                || words.has_pair("per", &format!("{number}s")))
            .then_some(u64::from(number)),
        };
        if let Some(seconds) = seconds.filter(|_| !is_fee && !words.has("60 min minute bill*")) {
            report.guesses.push(format!("the column {name:?} is the price for {seconds} s"));
            scale = (scale.0.saturating_mul(60), scale.1 * seconds);
        }
        scales.insert(index, scale);
    }
    bare.retain(|_| has_cents);
    (scales, bare)
}

/// Pence per minute or per call. Outside Britain, `ppm` is the price per minute.
const PENCE: &str = "ppm ppc p";

/// `cpm` is the cost per minute, or cents per minute.
const UNCLEAR: &str =
    "cpm mil mils mill mills milli* micro* 100 1000 10000 x100 x1000 x10000 hundredths thousandths";
