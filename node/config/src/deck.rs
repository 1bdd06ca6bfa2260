//! `[[deck]]`: a carrier's rate deck. The configuration names its rates; they are stored apart.

use std::collections::{BTreeMap, BTreeSet};

use holdline_deck::{Column, Currency, DateOrder, DeckLayout, Headings, Price, ZoneOffset};
use holdline_model::Name;
use holdline_model::deck::{InvalidRatesId, RatesId};
use holdline_routing::{Policy, TrunkGroup};
use serde::Deserialize;
use toml::Spanned;

use super::error::{ConfigFault, nearest};
use super::locate::ConfigChecker;
use super::{ConfigEdit, ConfigSection, EditError, ThingChange, TrunkConfig};

/// A rate deck.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeckConfig {
    /// Unique among decks.
    pub name: Name,
    /// Whose calls it prices; each has no other deck.
    pub trunks: Vec<Name>,
    /// `None`: no file was applied yet, and it decides nothing.
    pub rates: Option<RatesId>,
    /// What one unit of its currency is worth in that in which trunks are compared.
    pub exchange_rate: Option<Price>,
    /// How the carrier writes its files.
    pub layout: DeckLayout,
}

/// What is wrong with a deck.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeckFault {
    /// Its `rates`.
    #[error(transparent)]
    Rates(InvalidRatesId),
    /// A trunk has one deck.
    #[error("trunk \"{trunk}\" has the deck \"{other}\" already")]
    SecondDeck {
        /// Which.
        trunk: Name,
        /// Its deck.
        other: Name,
    },
    /// Its prices would be held against those of another currency.
    #[error("group \"{group}\" would compare its {own} with {other}")]
    Currencies {
        /// Where.
        group: Name,
        /// The deck's.
        own: Currency,
        /// Another member's.
        other: Currency,
    },
    /// Its trunks would get all calls.
    #[error("0 makes every call free")]
    ExchangeRate,
}

impl DeckFault {
    pub(super) fn next_step(&self) -> String {
        match self {
            Self::Rates(_) => "leave it out: holdline deck apply sets it".to_owned(),
            Self::SecondDeck { .. } => "take it out of the `trunks` of one".to_owned(),
            Self::Currencies { own, other, .. } => {
                format!("say what one {own} is in {other}, with exchange_rate or --exchange-rate")
            }
            Self::ExchangeRate => "write a rate like \"1.08\"".to_owned(),
        }
    }
}

/// As it is written.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawDeck {
    name: Spanned<String>,
    trunks: Option<Vec<Spanned<String>>>,
    rates: Option<Spanned<String>>,
    exchange_rate: Option<Spanned<Price>>,
    #[serde(default)]
    columns: BTreeMap<Column, Headings>,
    currency: Option<Currency>,
    dates: Option<DateOrder>,
    utc_offset: Option<ZoneOffset>,
    country_code: Option<u16>,
}

pub(super) fn build_all(
    check: &mut ConfigChecker<'_>,
    raw: Vec<Spanned<RawDeck>>,
    trunks: &[TrunkConfig],
    groups: &[TrunkGroup],
) -> Vec<DeckConfig> {
    let mut decks: Vec<DeckConfig> = Vec::new();
    for raw in raw.into_iter().map(Spanned::into_inner) {
        let span = raw.name.span();
        let deck = raw.build(check, trunks);
        if decks.iter().any(|other| other.name == deck.name) {
            check.fault("deck.name", span, ConfigFault::Duplicate { value: deck.name.to_string() });
        } else if let Some(fault) = decks.iter().find_map(|other| deck.conflict(other, groups)) {
            check.fault("deck", span, ConfigFault::Deck(fault));
        }
        if deck.trunks.is_empty() {
            check.warn(format!(
                "deck \"{}\" prices no trunk: name them in its `trunks`, or with --trunk",
                deck.name
            ));
        }
        decks.push(deck);
    }
    decks
}

/// A text in which decks without `rates` have those that they had `before`, and what their files have proved.
pub(super) fn keep_rates(mut text: String, before: &str) -> Result<String, EditError> {
    let section = ConfigSection::Deck;
    let old: BTreeMap<_, _> = section.list(before).into_iter().collect();
    if old.is_empty() {
        return Ok(text);
    }
    for (name, new) in section.list(&text) {
        let Some(old) = old.get(&name).filter(|_| !new.contains_key("rates")) else { continue };
        let kept = ["rates", "currency", "dates"].into_iter().filter(|key| !new.contains_key(*key));
        let change =
            ThingChange::Set(kept.map(|key| (key.to_owned(), old.get(key).cloned())).collect());
        text = ConfigEdit { section, name, change }.apply(&text)?;
    }
    Ok(text)
}

impl RawDeck {
    fn build(self, check: &mut ConfigChecker<'_>, known: &[TrunkConfig]) -> DeckConfig {
        let Self {
            name,
            trunks,
            rates,
            exchange_rate,
            columns,
            currency,
            dates,
            utc_offset,
            country_code,
        } = self;
        check.name("deck.name", &name);
        let is_known = |name: &Spanned<String>| known.iter().any(|it| *it.name == **name.get_ref());
        let trunks =
            trunks.unwrap_or_else(|| Some(name.clone()).into_iter().filter(is_known).collect());
        for trunk in trunks.iter().filter(|trunk| !is_known(trunk)) {
            let found = trunk.get_ref().clone();
            let nearest = nearest(&found, known.iter().map(|trunk| trunk.name.as_str()));
            check.fault("deck.trunks", trunk.span(), ConfigFault::UnknownTrunk { found, nearest });
        }
        if let Some(zero) = exchange_rate.as_ref().filter(|it| *it.get_ref() == Price::default()) {
            check.fault(
                "deck.exchange_rate",
                zero.span(),
                ConfigFault::Deck(DeckFault::ExchangeRate),
            );
        }
        let rates = rates.and_then(|text| {
            // Without escapes, or `RatesId::named_in` would miss it.
            let id = text
                .get_ref()
                .parse()
                .ok()
                .filter(|_| text.span().len() == text.get_ref().len() + 2);
            if id.is_none() {
                let fault = DeckFault::Rates(InvalidRatesId(text.get_ref().clone()));
                check.fault("deck.rates", text.span(), ConfigFault::Deck(fault));
            }
            id
        });
        let trunks: BTreeSet<Name> = trunks.into_iter().map(|it| it.into_inner().into()).collect();
        DeckConfig {
            name: name.into_inner().into(),
            trunks: trunks.into_iter().collect(),
            rates,
            exchange_rate: exchange_rate.map(Spanned::into_inner),
            layout: DeckLayout { columns, currency, dates, utc_offset, country_code },
        }
    }
}

impl DeckConfig {
    fn conflict(&self, other: &Self, groups: &[TrunkGroup]) -> Option<DeckFault> {
        if let Some(trunk) = self.trunks.iter().find(|trunk| other.trunks.contains(trunk)) {
            return Some(DeckFault::SecondDeck { trunk: trunk.clone(), other: other.name.clone() });
        }
        let currency =
            |deck: &Self| deck.layout.currency.clone().filter(|_| deck.exchange_rate.is_none());
        let (own, others) = currency(self).zip(currency(other)).filter(|(a, b)| a != b)?;
        let group =
            groups.iter().filter(|group| group.policy == Policy::LeastCost).find(|group| {
                [self, other]
                    .iter()
                    .all(|deck| group.members.iter().any(|it| deck.trunks.contains(&it.trunk)))
            })?;
        Some(DeckFault::Currencies { group: group.name.clone(), own, other: others })
    }
}
