//! What libphonenumber knows about each country: how numbers are dialed there, its emergency numbers and
//! its premium ranges. `.ci/dial-plans` derives the table.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{LazyLock, OnceLock};

use holdline_model::{DialedNumber, country_code_digits};
use regex::bytes::{Regex, RegexBuilder};

/// The calling codes of satellite and other global networks, and of international premium services.
const GLOBAL_CODES: [&str; 7] = ["870", "878", "881", "882", "883", "888", "979"];

/// A premium number of this length stays one if digits are appended, which carriers ignore. A shorter
/// one may be the start of an ordinary number.
const OVERDIALED_DIGITS: usize = 8;

/// Sorted by calling code, with the main territory of each first.
static PLANS: LazyLock<Vec<DialPlan>> = LazyLock::new(|| {
    let rows = include_str!("dial_plans.tsv").lines().filter(|line| !line.starts_with('#'));
    rows.map(DialPlan::parse).collect()
});

/// The numbering of one territory.
pub struct DialPlan {
    /// The ISO 3166 code, such as `DE`.
    pub region: &'static str,
    /// The calling code, without `+`.
    pub code: &'static str,
    /// The usual international prefix, or `+` if it depends on the carrier.
    pub(super) exit: &'static str,
    exits: Pattern,
    /// The national prefix. May be empty.
    pub(super) trunk: &'static str,
    /// What else may precede a national number, such as a carrier's code, and what replaces it.
    trunks: Pattern,
    transform: &'static str,
    lengths: Vec<usize>,
    any: Pattern,
    mobile: Pattern,
    premium: Pattern,
    helplines: Pattern,
    emergency: &'static str,
}

/// A regular expression that is compiled when it is first used. An empty one matches nothing.
struct Pattern {
    text: &'static str,
    start: OnceLock<Option<Regex>>,
    whole: OnceLock<Option<Regex>>,
}

impl DialPlan {
    fn parse(row: &'static str) -> Self {
        let mut cells = row.split('\t');
        let mut cell = || cells.next().unwrap_or_default();
        Self {
            region: cell(),
            code: cell(),
            exit: cell(),
            exits: Pattern::new(cell()),
            trunk: cell(),
            trunks: Pattern::new(cell()),
            transform: cell(),
            lengths: cell().split(' ').filter_map(|length| length.parse().ok()).collect(),
            any: Pattern::new(cell()),
            mobile: Pattern::new(cell()),
            premium: Pattern::new(cell()),
            helplines: Pattern::new(cell()),
            emergency: cell().trim_start_matches('-'),
        }
    }

    /// Returns the plan of a territory by its ISO 3166 code, ignoring case.
    #[must_use]
    pub fn of_region(region: &str) -> Option<&'static Self> {
        let is_territory = region.len() == 2;
        PLANS.iter().find(|plan| is_territory && plan.region.eq_ignore_ascii_case(region))
    }

    /// Returns the plans that share a calling code, the main one first.
    pub(crate) fn of_code(code: &str) -> &'static [Self] {
        let start = PLANS.partition_point(|plan| plan.code < code);
        let end = PLANS.partition_point(|plan| plan.code <= code);
        &PLANS[start..end]
    }

    /// Returns the numbers of the police, the ambulance and the fire brigade.
    pub fn emergency_numbers(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.emergency.split_whitespace()
    }

    /// Returns whether any country has this emergency number.
    pub(crate) fn is_emergency_anywhere(number: &str) -> bool {
        static ALL: LazyLock<BTreeSet<&str>> =
            LazyLock::new(|| PLANS.iter().flat_map(DialPlan::emergency_numbers).collect());
        ALL.contains(number)
    }

    /// Returns whether a short code is a further service for people in distress, such as 988 in the US.
    pub(crate) fn is_helpline(&self, number: &str) -> bool {
        self.helplines.is_all_of(number)
    }

    /// Returns whether any country has this helpline.
    pub(crate) fn is_helpline_anywhere(number: &str) -> bool {
        PLANS.iter().any(|plan| plan.is_helpline(number))
    }

    /// Returns a number without the international prefix, if it has one.
    pub(super) fn without_exit<'a>(&self, number: &'a str) -> Option<&'a str> {
        if self.exits.text == self.exit {
            return number.strip_prefix(self.exit);
        }
        number.get(self.exits.start()?.find(number.as_bytes())?.end()..)
    }

    /// Returns the national number that digits with a carrier's code or a local shortcut stand for.
    pub(super) fn without_carrier_code(&self, digits: &str) -> Option<String> {
        let found = self.trunks.start()?.captures(digits.as_bytes())?;
        let mut national = Vec::new();
        if found.iter().last().flatten().is_some() {
            found.expand(self.transform.as_bytes(), &mut national);
        }
        national.extend_from_slice(digits.as_bytes().get(found.get_match().end()..)?);
        String::from_utf8(national).ok().filter(|national| self.is_national(national))
    }

    /// Returns whether digits without any prefix can be a full number of the country.
    pub(crate) fn is_national(&self, digits: &str) -> bool {
        digits.len() >= DialedNumber::MIN_DIGITS && self.any.is_all_of(digits)
    }

    /// Returns whether they are a mobile number, which some countries dial without their prefix. In North
    /// America that covers every geographic number.
    pub(crate) fn is_mobile(&self, digits: &str) -> bool {
        digits.len() >= DialedNumber::MIN_DIGITS && self.mobile.is_all_of(digits)
    }

    /// Returns whether a country code and a national number have a length that is in use there.
    pub(crate) fn is_possible(international: &str) -> bool {
        let (code, national) = split(international);
        Self::of_code(code).iter().any(|plan| plan.lengths.contains(&national.len()))
    }

    /// Returns digits in E.164 as a caller at `home` may have meant them, if that is as a national number.
    /// Without a country it is North America, which dials ten digits without any prefix.
    pub(crate) fn as_national(digits: &str, home: Option<&'static Self>) -> Option<String> {
        let mut plans = Self::of_code(home.map_or("1", |home| home.code)).iter();
        let plan =
            plans.find(|plan| plan.lengths.contains(&digits.len()) && plan.is_mobile(digits));
        plan.map(|plan| format!("+{}{digits}", plan.code))
    }

    /// Returns the countries that dial numbers of this length without any prefix.
    pub(crate) fn without_prefix(length: usize) -> impl Iterator<Item = &'static Self> {
        PLANS.iter().filter(move |plan| plan.trunk.is_empty() && plan.lengths.contains(&length))
    }

    /// Returns a country code and a national number without the 0 between them, as in `+44 (0)20…`, if they
    /// have one. Some carriers drop it, so it must not hide the number.
    pub(crate) fn without_zero(international: &str) -> Option<String> {
        let (code, national) = split(international);
        let rest = national.strip_prefix('0')?;
        let plans = Self::of_code(code);
        let is_prefix =
            plans.first()?.trunk == "0" && !plans.iter().any(|plan| plan.is_national(national));
        is_prefix.then(|| [code, rest].concat())
    }

    /// Returns whether a country code and a national number reach a satellite network, or a premium
    /// service outside the country `home`.
    pub(crate) fn is_foreign_premium(international: &str, home: Option<&Self>) -> bool {
        let plain = Self::without_zero(international);
        let (code, national) = split(plain.as_deref().unwrap_or(international));
        let is_premium = |plan: &Self| {
            let found = plan.premium.start().and_then(|start| start.find(national.as_bytes()));
            found.is_some_and(|found| {
                found.end() >= OVERDIALED_DIGITS || plan.premium.is_all_of(national)
            })
        };
        GLOBAL_CODES.contains(&code)
            || (home.is_none_or(|home| home.code != code)
                && Self::of_code(code).iter().any(is_premium))
    }
}

fn split(international: &str) -> (&str, &str) {
    let length = country_code_digits(international.as_bytes());
    international.split_at_checked(length).unwrap_or((international, ""))
}

impl PartialEq for DialPlan {
    fn eq(&self, other: &Self) -> bool {
        (self.region, self.code) == (other.region, other.code)
    }
}

impl Eq for DialPlan {}

impl fmt::Debug for DialPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.region)
    }
}

impl Pattern {
    const fn new(text: &'static str) -> Self {
        Self { text, start: OnceLock::new(), whole: OnceLock::new() }
    }

    fn start(&self) -> Option<&Regex> {
        self.start.get_or_init(|| self.compile("")).as_ref()
    }

    fn is_all_of(&self, digits: &str) -> bool {
        let whole = self.whole.get_or_init(|| self.compile("$"));
        whole.as_ref().is_some_and(|whole| whole.is_match(digits.as_bytes()))
    }

    fn compile(&self, end: &str) -> Option<Regex> {
        if self.text.is_empty() {
            return None;
        }
        RegexBuilder::new(&format!("^(?:{}){end}", self.text)).unicode(false).build().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_every_pattern_compiles() {
        assert!(PLANS.len() > 240 && PLANS.is_sorted_by_key(|plan| plan.code));
        for plan in PLANS.iter() {
            for pattern in
                [&plan.exits, &plan.trunks, &plan.any, &plan.mobile, &plan.premium, &plan.helplines]
            {
                assert_eq!(pattern.compile("").is_none(), pattern.text.is_empty(), "{plan:?}");
            }
        }
    }

    #[test]
    fn satellites_and_the_premium_ranges_of_other_countries_are_recognized() {
        let germany = DialPlan::of_region("de");
        for (number, expected) in [
            ("870773111632", true),
            ("881612345678", true),
            ("449098790000", true),
            ("44909879000012", true),
            ("19005550123", true),
            ("499001234567", false),
            ("442079460000", false),
            ("12125550123", false),
            ("8613123456789", false),
        ] {
            assert_eq!(DialPlan::is_foreign_premium(number, germany), expected, "{number}");
        }
        assert!(DialPlan::is_foreign_premium("499001234567", None));
    }
}
