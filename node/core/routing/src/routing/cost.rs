//! Least-cost routing (LCR): the price of a call on a trunk, and whether its rate deck allows it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use holdline_deck::{DeckRate, DialPrefix, Jurisdiction, Price, RateStatus, RateTable};
use holdline_model::deck::RatesId;
use holdline_model::{Currency, DialedNumber, Name, NumberForm, Rate, country_code_digits};

use super::outbound::Exclusion;
use super::{ResolvedMember, Routing, Trunk};
use crate::{CallOrigin, RuleStage, Rules};

/// A rate deck, as it prices the calls of a trunk or a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateDeck {
    pub name: Name,
    /// The ID of its rates.
    pub version: RatesId,
    pub table: Arc<RateTable>,
    /// Value of one unit of the deck's currency in `currency`, if they differ.
    pub exchange_rate: Option<Price>,
    /// The currency in which amounts are recorded and compared.
    pub currency: Option<Currency>,
}

impl Routing {
    /// Adds rate decks, keyed by trunk name.
    #[must_use]
    pub fn with_decks(self, decks: BTreeMap<Name, RateDeck>) -> Self {
        Self { decks: Arc::new(decks), ..self }
    }

    /// Returns the rate that a trunk's carrier charges for a call to `number`.
    #[must_use]
    pub fn cost_rate(
        &self,
        trunk: &Name,
        number: &str,
        origin: &CallOrigin<'_>,
    ) -> Option<Arc<Rate>> {
        let caller = self.caller_shown_to(trunk, number, origin);
        let origin = CallOrigin { caller: &caller, presented: None, ..*origin };
        self.decks.get(trunk)?.priced(number, &origin).ok().map(Arc::new)
    }

    /// Returns the caller ID by which a trunk's carrier determines the jurisdiction and the origin:
    /// the one that is left after the route and the trunk have screened it.
    fn caller_shown_to<'a>(
        &'a self,
        trunk: &Name,
        number: &str,
        origin: &CallOrigin<'a>,
    ) -> Cow<'a, str> {
        let deck = self.decks.get(trunk).filter(|deck| deck.table.depends_on_caller());
        let Some(deck) = deck else { return Cow::Borrowed(origin.caller) };
        // The jurisdiction of a forwarded call is that of the forwarding number.
        let presented = origin.presented.filter(|_| !deck.table.has_jurisdictions());
        let mut caller = presented.unwrap_or(origin.caller);
        if !self.has_rules() {
            return Cow::Borrowed(caller);
        }
        let route = self.route(&format!("sip:{number}@invalid"), origin);
        let stages = [
            (RuleStage::Route, route.map_or(Rules::NONE, |route| &route.rules)),
            (
                RuleStage::Outbound,
                self.trunk(trunk).map_or(Rules::NONE, |trunk| &trunk.policy.outbound),
            ),
        ];
        // A translation usually changes only the format of a number, so `caller` does not follow it.
        let mut shown = caller.to_owned();
        for (stage, rules) in stages {
            let Some(next) = rules.calling(stage, &shown, origin) else { break };
            if next != rules.translated_caller(&shown) {
                caller = rules.default_caller_id.as_deref().unwrap_or(caller);
            }
            shown = next.into_owned();
        }
        // A number with a + has only one meaning, even if a translation has put it there.
        if shown.starts_with('+') { Cow::Owned(shown) } else { Cow::Borrowed(caller) }
    }

    /// Returns the reason why a trunk's deck excludes a call to `number`, if it does.
    pub(super) fn unrated(
        &self,
        trunk: &Trunk,
        number: &str,
        origin: &CallOrigin<'_>,
    ) -> Option<Exclusion> {
        let deck = self.decks.get(&trunk.name)?;
        let caller = self.caller_shown_to(&trunk.name, number, origin);
        match deck.rate(number, &CallOrigin { caller: &caller, presented: None, ..*origin }) {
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
        let trunk = &member.trunk;
        let Some(deck) = self.decks.get(trunk) else {
            return member.cost.map(Price::from_millionths);
        };
        let caller = self.caller_shown_to(trunk, number, origin);
        let origin = &CallOrigin { caller: &caller, presented: None, ..*origin };
        let rate =
            deck.rate(number, origin).filter(|rate| rate.tariff.status == RateStatus::Priced)?;
        let minute = rate.tariff.price(Jurisdiction::of(origin.caller, number), 60);
        Some(minute.exchanged(deck.exchange_rate.unwrap_or(Price::ONE)))
    }

    /// Describes the rate that a trunk's deck has for `number`.
    pub(super) fn explain_rate(
        &self,
        trunk: &Trunk,
        number: &str,
        origin: &CallOrigin<'_>,
    ) -> Option<String> {
        let deck = self.decks.get(&trunk.name)?;
        let caller = self.caller_shown_to(&trunk.name, number, origin);
        Some(deck.describe(number, &CallOrigin { caller: &caller, presented: None, ..*origin }))
    }
}

impl RateDeck {
    /// Returns the rate for a call to `number`, or why the deck has none.
    pub(super) fn priced(&self, number: &str, origin: &CallOrigin<'_>) -> Result<Rate, Exclusion> {
        let DeckRate { prefix, tariff, .. } = self.rate(number, origin).ok_or(Exclusion::NoRate)?;
        if tariff.status != RateStatus::Priced {
            return Err(Exclusion::Blocked);
        }
        Ok(Rate {
            deck: self.name.clone(),
            version: self.version,
            prefix: prefix.to_string().into(),
            terms: tariff.terms(Jurisdiction::of(origin.caller, number)),
            exchange_rate: self.exchange_rate,
            currency: self.currency,
        })
    }

    /// Describes the rate for a call to `number`.
    pub(super) fn describe(&self, number: &str, origin: &CallOrigin<'_>) -> String {
        let Some(rate) = self.rate(number, origin) else {
            return format!("deck \"{}\" has no rate for {number}", self.name);
        };
        let tariff = rate.tariff;
        let jurisdiction = Jurisdiction::of(origin.caller, number);
        let priced = [
            Some(format!("at {}", tariff.rate(jurisdiction))),
            self.table.currency().map(ToString::to_string),
            self.table.has_jurisdictions().then(|| jurisdiction.as_str().to_owned()),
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
        let calls = rate.restriction().map(|calls| format!(", {calls}")).unwrap_or_default();
        format!("deck \"{}\" has +{}{destination} {terms}{calls}", self.name, rate.prefix)
    }

    fn rate(&self, number: &str, origin: &CallOrigin<'_>) -> Option<DeckRate<'_>> {
        let digits = DialPrefix::of_number(number)?;
        let mut rate = self.table.lookup_from(origin.caller, digits, origin.now)?;
        // The carrier charges for the caller ID that it is shown, but a PBX can claim to forward any.
        if let Some(presented) = origin.presented {
            let other = self.table.lookup_from(presented, digits, origin.now)?;
            let jurisdiction = Jurisdiction::of(origin.caller, number);
            rate = std::cmp::max_by_key(other, rate, |rate| {
                (rate.tariff.status != RateStatus::Priced, rate.tariff.price(jurisdiction, 60))
            });
        }
        // 11833 is not +1, and extension 882 is not +882: a short code needs a row of its own.
        let dialed = DialedNumber::new(number);
        let code = dialed.digits().unwrap_or_default();
        let is_own_row = rate.prefix == digits
            && dialed.exit().is_empty()
            && code.len() > country_code_digits(code.as_bytes());
        let applies = dialed.form() != NumberForm::ShortCode
            || is_own_row
            || rate.prefix == DialPrefix::default();
        applies.then_some(rate)
    }
}
