//! The words that carriers use for columns, prefix statuses and currencies, in several languages.

use holdline_table::is_among;

use crate::{Column, Currency, RateStatus};

/// A text split into lower-case words. Camel case is split too, so `RatePerMin` has three words.
pub(super) struct CellWords(Vec<String>);

/// The meaning of a heading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeadingKind {
    Holds(Column),
    /// The first part of a prefix that is split over several columns.
    CountryCode,
    /// The second part of a prefix: the area code (NPA).
    AreaCode,
    /// The third part of a prefix: the exchange (NXX).
    Exchange,
    /// The time of day that belongs to a date column.
    Time,
}

impl CellWords {
    pub(super) fn of(text: &str) -> Self {
        let mut spaced = String::new();
        let mut last = ' ';
        for c in text.chars().take(MAX_CHARS) {
            if c.is_uppercase() && last.is_lowercase() {
                spaced.push(' ');
            }
            spaced.extend(if c.is_alphanumeric() { c } else { ' ' }.to_lowercase());
            last = c;
        }
        Self(spaced.split_whitespace().map(str::to_owned).collect())
    }

    /// Returns whether any word matches one of the space-separated patterns. `a*` matches words
    /// that start with `a`, and `*a` words that contain it.
    pub(super) fn has(&self, words: &str) -> bool {
        words.split(' ').any(|wanted| {
            self.0.iter().any(|word| match (wanted.strip_suffix('*'), wanted.strip_prefix('*')) {
                (Some(head), _) => word.starts_with(head),
                (None, Some(part)) => word.contains(part),
                (None, None) => word == wanted,
            })
        })
    }

    /// Interprets the text as a heading. Returns its meaning and a rank; the higher rank wins
    /// between competing columns.
    pub(super) fn heading(&self) -> Option<(HeadingKind, u8)> {
        if self.0.len() > 8 || self.has(IRRELEVANT) {
            return None;
        }
        let fits = |(_, _, all): &&(_, _, &[&str])| all.iter().all(|words| self.has(words));
        let (kind, rank, _) = HEADINGS.iter().find(fits)?;
        let is_lesser = self.has("current off offpeak weekend night internal");
        let is_better = self.has("new neu* nouveau nuev*");
        Some(((*kind)?, rank * 3 + u8::from(is_better) - u8::from(is_lesser)))
    }

    /// Returns whether two words follow each other.
    pub(super) fn has_pair(&self, first: &str, second: &str) -> bool {
        self.0.iter().zip(self.0.iter().skip(1)).any(|(a, b)| a == first && b == second)
    }

    /// Returns whether the first word is among the space-separated `words`.
    pub(super) fn starts_with(&self, words: &str) -> bool {
        self.0.first().is_some_and(|word| is_among(word, words))
    }

    /// Returns whether the last word is among the space-separated `words`.
    pub(super) fn ends_with(&self, words: &str) -> bool {
        self.0.last().is_some_and(|word| is_among(word, words))
    }

    /// Returns the column for the callers that the text names.
    pub(super) fn origin(&self) -> Option<Column> {
        if let Some(at) = self.0.iter().position(|word| is_among(word, EEA)) {
            let is_negated = self.has("noneea noneu")
                || self.0.iter().take(at).any(|word| is_among(word, NEGATIONS));
            return Some(if is_negated { Column::NonEea } else { Column::Eea });
        }
        let is_unknown = self.has("anonymous invalid missing withheld nocli")
            || (self.has("no without unknown") && self.has(ORIGIN));
        let is_local = self.has("local national domestic");
        is_unknown.then_some(Column::NoCallerId).or(is_local.then_some(Column::Local))
    }

    /// Returns the column for the time band that the text names.
    pub(super) fn band(&self) -> Option<Column> {
        let is_off_peak = self.has("offpeak evening* eve night* nebenzeit")
            || self.has_pair("off", "peak")
            || self.has_pair("non", "peak");
        let is_peak =
            self.has("peak daytime hauptzeit") || (self.has("day") && !self.has("all any per of"));
        match (self.has("weekend* wkend wknd wochenende"), is_off_peak) {
            (true, _) => Some(Column::Weekend),
            (false, true) => Some(Column::OffPeak),
            (false, false) => is_peak.then_some(Column::Peak),
        }
    }

    /// Interprets the text as the status of a prefix.
    pub(super) fn status(&self) -> Option<RateStatus> {
        if self.has("not no non nicht") {
            return self.has("available offered supported service").then_some(RateStatus::Blocked);
        }
        // In "Surcharge removed", the prefix itself is not deleted.
        if self.has(DELETED) && self.has("block surcharge* fee discount promo*") {
            return None;
        }
        let deleted = || self.has(DELETED).then_some(RateStatus::Deleted);
        self.has(BLOCKED).then_some(RateStatus::Blocked).or_else(deleted)
    }

    /// Returns whether the text starts with "blocked" and adds only a reason or a date, not a
    /// condition on the caller.
    pub(super) fn begins_blocked(&self) -> bool {
        let first = self.0.first().map_or("", String::as_str);
        matches!(first, "blocked" | "barred" | "gesperrt")
            && !self.has("cli ani origin* without if ohne")
    }

    /// Returns whether a note states that prices are in cents. "A fee of 5 cents" and "rounded to
    /// cents" do not count.
    pub(super) fn announces_cents(&self) -> bool {
        let words = self.0.iter().filter(|word| !is_among(word, "us usd eur euro gbp"));
        let mut pairs = words.clone().zip(words.skip(1));
        self.has("rates prices preise tarif* currency unit")
            && pairs.any(|(before, word)| {
                is_among(before, "in en are rates prices currency unit") && is_among(word, CENTS)
            })
    }

    /// Returns whether every word is among the space-separated `words`.
    pub(super) fn has_only(&self, words: &str) -> bool {
        self.0.iter().all(|word| is_among(word, words))
    }

    /// Interprets the text as a section title, and returns the status of the rows below it. A title
    /// such as "Europe" returns `None`.
    pub(super) fn section(&self) -> Option<RateStatus> {
        let is_of_codes = self.0.len() == 1 || self.has(CODE) || self.has("dest* rates breakout*");
        let is_remark = self.0.len() > 6 || self.has("no not none marked shown in if");
        match self.status() {
            Some(status) => (is_of_codes && !is_remark).then_some(status),
            None => self
                .has("new neu* add* *change increase* decrease* current active other rate* price*")
                .then_some(RateStatus::Priced),
        }
    }

    /// Returns the currency that the text names by its code or name.
    pub(super) fn currency(&self) -> Option<Currency> {
        let code = CURRENCIES.split(' ').find(|code| self.has(code));
        let named =
            [("euro euros eurocent*", "eur"), ("pence sterling gbx", "gbp"), ("yen", "jpy")];
        code.or_else(|| Some(named.iter().find(|(names, _)| self.has(names))?.1))?.parse().ok()
    }
}

/// Returns the currency that a text names by its code, name or symbol.
pub(super) fn currency(text: &str) -> Option<Currency> {
    let signed = || SIGNS.iter().find(|(sign, _)| text.contains(*sign))?.1.parse().ok();
    CellWords::of(text).currency().or_else(signed)
}

pub(super) const CENTS: &str = "cent cents ct cts eurocent eurocents pence öre øre grosz groszy rappen rp centime centimes \
    centavos céntimos centesimi paise коп gbx usc usx usdc eurc zac";
/// The words of which the destination name of a default row may consist.
pub(super) const DEFAULT_DESTINATION: &str = "default all any other others everything everywhere else rest of the world worldwide \
    row catch international destinations countries numbers rate alle sonstige übrige der welt";

const SIGNS: [(char, &str); 5] =
    [('€', "EUR"), ('£', "GBP"), ('$', "USD"), ('₹', "INR"), ('₽', "RUB")];
const CURRENCIES: &str = "usd eur gbp chf cad aud nzd sek nok dkk pln czk huf rub uah jpy cny hkd \
    sgd inr brl mxn zar aed ils";

pub(super) const BLOCKED: &str = "block blocked barred banned forbidden disabled inactive suspended \
    unavailable reject* deny denied prohibited restricted gesperrt bloqu* bloccat* geblokkeerd заблок*";
pub(super) const ENABLED: &str = "enabled active aktiv allow allowed permitted routable";
pub(super) const DELETED: &str =
    "delete* remove* closed terminated discontinued gelöscht entfällt supprim* eliminad* удал*";
pub(super) const TOTAL: &str = "total totals totale subtotal sum summe gesamt* average итого";

/// Words that mark a column as irrelevant: it describes the previous deck or the call's origin, or
/// holds an identifier.
pub(super) const IRRELEVANT: &str =
    "old prev* prior alt alter bisher* ancien anterior origin* ani iso lata ocn id";
pub(super) const EEA: &str = "eea eu eu27 ewr eer eee noneea noneu";
pub(super) const NEGATIONS: &str = "non not nicht outside except excluding excl extra ex hors";
/// The words for the calling side.
pub(super) const ORIGIN: &str = "origin* cli ani caller source obr";
pub(super) const PRICE: &str = "rate* *price cost* charge* fee tarif* *preis *gebühr prix precio prezzo preço tarief \
    pris cena цена тариф стоимость";
const CODE: &str = "code* *prefix préfixe* präfix* prefijo* prefiss* prefiks *vorwahl indicatif* código* codigo* \
    dialcode* dialstring digits e164 164 npanxx* код* префикс*";
const DATE: &str = "date* datum day fecha data valid* gültig* effective дата";

/// Rules for headings, as (meaning, rank, word lists). The first rule applies for which the heading
/// has a word from every list. If two headings have the same meaning, the higher rank wins.
const HEADINGS: &[(Option<HeadingKind>, u8, &[&str])] = {
    use Column as C;
    use HeadingKind::{AreaCode, CountryCode, Exchange, Time};
    const fn is(column: Column) -> Option<HeadingKind> {
        Some(HeadingKind::Holds(column))
    }
    &[
        (is(C::Expires), 2, &["expir* enddate validto until till"]),
        (is(C::Expires), 2, &["end to through thru stop bis fin hasta", DATE]),
        (is(C::Status), 1, &["change", "type"]),
        (None, 1, &["tech technical techprefix diff difference delta variance"]),
        (None, 1, &["time", "zone"]),
        (None, 1, &["surcharge", "eea eu cli obr"]),
        (None, 1, &["issue* created modified updated sent nocharge center centre type version"]),
        (is(C::Effective), 4, &["effective* eff start* valid* effet", "date*"]),
        (Some(Time), 1, &["effective eff", "time"]),
        (
            is(C::Effective),
            3,
            &["effective* eff valid* gültig* gueltig* startdate vigencia decorrenza"],
        ),
        (is(C::Effective), 2, &["date* datum fecha data дата"]),
        (
            is(C::Status),
            1,
            &["status statut estado stato change* action indicator änderung статус"],
        ),
        (
            is(C::Status),
            1,
            &["comment* remark* note notes bemerkung* blocked barred forbidden enabled active"],
        ),
        (
            is(C::Status),
            1,
            &[
                "reject* deny denied prohibited restricted disabled inactive suspended banned gesperrt",
            ],
        ),
        (is(C::Status), 1, &[ENABLED]),
        (None, 1, &["grace free included includedseconds disconnect* discount*"]),
        (
            is(C::ConnectFee),
            2,
            &["connect* conn setup surcharge flagfall verbindungs* connexion conexión"],
        ),
        (is(C::ConnectFee), 1, &["set", "up"]),
        (is(C::ConnectFee), 1, &["per", "call"]),
        (is(C::ConnectFee), 1, &["ppc"]),
        (None, 1, &["minimum minimal", "charge cost price fee"]),
        (is(C::Minimum), 2, &["first initial 1st", "*increment interval* sec* duration"]),
        (is(C::Increment), 3, &["next subsequent", "*increment interval* sec* duration"]),
        (is(C::Rate), 2, &["first initial 1st", "price cost rate"]),
        (is(C::Rate), 3, &["next subsequent", "price cost rate"]),
        (
            is(C::Minimum),
            2,
            &[
                "minimum minimal initial init first mcd mindest* mindur* mintime *initblock interval1",
            ],
        ),
        (is(C::Minimum), 2, &["min 1 1st", "duration dur time sec* interval increment billing"]),
        (
            is(C::Increment),
            3,
            &[
                "*increment inc incr incrément interval* subsequent pulse *takt step rounding billingblock",
            ],
        ),
        (is(C::Indeterminate), 2, &["ij ijrate indet* undet* *jurisdictional nonjur* unknown"]),
        (is(C::Intrastate), 2, &["intra intrastate* intrarate"]),
        (is(C::Interstate), 2, &["inter interstate* interrate"]),
        (is(C::Destination), 3, &["name description", "rate dest* code prefix"]),
        (is(C::Currency), 2, &["currency", "code rate"]),
        (is(C::RangeEnd), 1, &["end to last bis", CODE]),
        (Some(CountryCode), 2, &["country pays país pais", CODE]),
        (Some(CountryCode), 2, &["cc countrycode ländervorwahl landesvorwahl ländercode"]),
        (is(C::Prefix), 3, &["npa", "nxx"]),
        (Some(AreaCode), 2, &["area city network", CODE]),
        (Some(AreaCode), 2, &["npa ndc areacode* citycode* ortsvorwahl"]),
        (Some(Exchange), 2, &["nxx"]),
        (is(C::Prefix), 3, &["*prefix dial*"]),
        (is(C::Prefix), 1, &["rate tariff product", "code"]),
        (is(C::Prefix), 2, &[CODE]),
        (is(C::Rate), 3, &[PRICE]),
        (is(C::Rate), 2, &["peak minute ppm cpm buy buyrate euro cents pence"]),
        (is(C::Rate), 2, &[CURRENCIES]),
        (is(C::Rate), 2, &["per", "min"]),
        (is(C::Currency), 2, &["currency curr cur ccy währung devise moneda valuta валюта"]),
        (is(C::Prefix), 1, &["number* pattern range breakout* rufnummer*"]),
        (is(C::Status), 1, &["increase* trend discontinued deleted"]),
        (is(C::Direction), 2, &["direction"]),
        (is(C::Increment), 2, &["billing* next additional"]),
        (is(C::Minimum), 1, &["duration min"]),
        (is(C::Effective), 1, &["from start ab since"]),
        (Some(Time), 1, &["time uhrzeit"]),
        (is(C::Destination), 2, &["dest* desc* name ziel* bestemming направление"]),
        (is(C::Destination), 1, &["country region zone location land pays país"]),
    ]
};

/// The number of characters of a cell that are examined.
const MAX_CHARS: usize = 200;
