//! Least-cost routing (LCR): the price of a call on a trunk, and whether its rate deck allows it.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_deck::{DeckRate, DialPrefix, Jurisdiction, Price, RateStatus, RateTable};
use holdline_model::Name;

use super::outbound::Exclusion;
use super::{ResolvedMember, Routing, Trunk};
use crate::CallOrigin;

/// The rate deck of a trunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrunkDeck {
    /// Name of the deck.
    pub name: Name,
    pub table: Arc<RateTable>,
    /// Value of one unit of the deck's currency in the currency used to compare trunks.
    pub exchange_rate: Price,
}

impl Routing {
    /// Adds rate decks, keyed by trunk name.
    #[must_use]
    pub fn with_decks(self, decks: BTreeMap<Name, TrunkDeck>) -> Self {
        Self { decks, ..self }
    }

    /// Returns the reason why a trunk's deck excludes a call to `number`, if it does.
    pub(super) fn unrated(
        &self,
        trunk: &Trunk,
        number: &str,
        origin: &CallOrigin<'_>,
    ) -> Option<Exclusion> {
        match self.decks.get(&trunk.name)?.rate(number, origin) {
            None => Some(Exclusion::NoRate),
            Some(rate) => (rate.tariff.status != RateStatus::Priced).then_some(Exclusion::Blocked),
        }
    }

    /// Returns the price of a one-minute call on a group member: from its deck if it has one,
    /// otherwise its configured cost.
    pub(super) fn cost(
        &self,
        member: &ResolvedMember,
        number: &str,
        origin: &CallOrigin<'_>,
    ) -> Option<Price> {
        let Some(deck) = self.decks.get(&self.trunks.get(member.trunk)?.name) else {
            return member.cost.map(Price::from_millionths);
        };
        let rate = deck.rate(number, origin).filter(|it| it.tariff.status == RateStatus::Priced)?;
        let minute = rate.tariff.price(Jurisdiction::of(origin.caller, number), 60);
        Some(minute.exchanged(deck.exchange_rate))
    }

    /// Describes the rate that a trunk's deck has for `number`.
    pub(super) fn explain_rate(
        &self,
        trunk: &Trunk,
        number: &str,
        origin: &CallOrigin<'_>,
    ) -> Option<String> {
        let deck = self.decks.get(&trunk.name)?;
        let Some(rate) = deck.rate(number, origin) else {
            return Some(format!("deck \"{}\" has no rate for {number}", deck.name));
        };
        let (tariff, jurisdiction) = (rate.tariff, Jurisdiction::of(origin.caller, number));
        let priced = [
            Some(format!("at {}", tariff.rate(jurisdiction))),
            deck.table.currency().map(ToString::to_string),
            deck.table.has_jurisdictions().then(|| jurisdiction.as_str().to_owned()),
            Some(format!("per minute, billed {}/{}", tariff.minimum_s, tariff.increment_s)),
            (tariff.connect_fee > Price::default())
                .then(|| format!("plus {} per call", tariff.connect_fee)),
        ];
        let terms = match tariff.status {
            RateStatus::Priced => priced.into_iter().flatten().collect::<Vec<_>>().join(" "),
            RateStatus::Blocked | RateStatus::Deleted => "blocked".to_owned(),
        };
        let destination = Some(rate.destination()).filter(|name| !name.is_empty());
        let destination = destination.map(|name| format!(" ({name})")).unwrap_or_default();
        Some(format!("deck \"{}\" has +{}{destination} {terms}", deck.name, rate.prefix))
    }
}

impl TrunkDeck {
    fn rate(&self, number: &str, origin: &CallOrigin<'_>) -> Option<DeckRate<'_>> {
        // Switches treat a trailing # as end of dialing, not as part of the number.
        let number = number.trim_end_matches("%23").trim_end_matches('#');
        self.table.lookup(DialPrefix::of_number(number)?, origin.now)
    }
}
