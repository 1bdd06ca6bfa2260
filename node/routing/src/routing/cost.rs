//! Least-cost routing: what a call costs at a trunk by its rate deck, and whether the carrier takes it at all.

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
    /// The deck's.
    pub name: Name,
    /// Its rates.
    pub table: Arc<RateTable>,
    /// What one unit of its currency is worth in that in which trunks are compared.
    pub exchange_rate: Price,
}

impl Routing {
    /// The same with rate decks, by the names of their trunks.
    #[must_use]
    pub fn with_decks(self, decks: BTreeMap<Name, TrunkDeck>) -> Self {
        Self { decks, ..self }
    }

    /// Why a trunk's deck keeps a call to `number` from it.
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

    /// What a call of one minute costs at a member of a group: by its deck if it has one.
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

    /// What a trunk's deck says of a number, for people.
    pub(super) fn explain_rate(
        &self,
        trunk: &Trunk,
        number: &str,
        origin: &CallOrigin<'_>,
    ) -> Option<String> {
        let deck = self.decks.get(&trunk.name)?;
        let Some(rate) = deck.rate(number, origin) else {
            return Some(format!("deck \"{}\" has no prefix of {number}", deck.name));
        };
        let (tariff, jurisdiction) = (rate.tariff, Jurisdiction::of(origin.caller, number));
        let priced = [
            Some(format!("at {}", tariff.rate(jurisdiction))),
            deck.table.currency().map(ToString::to_string),
            deck.table.has_jurisdictions().then(|| jurisdiction.as_str().to_owned()),
            Some(format!("a minute, billed {}/{}", tariff.minimum_s, tariff.increment_s)),
            (tariff.connect_fee > Price::default())
                .then(|| format!("and {} a call", tariff.connect_fee)),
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
        // Exchanges take a # for the end of the number.
        let number = number.trim_end_matches("%23").trim_end_matches('#');
        self.table.lookup(DialPrefix::of_number(number)?, origin.now)
    }
}
