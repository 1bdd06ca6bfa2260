//! Samples of spend limits, top-ups and reservations.

use std::collections::BTreeMap;

use holdline_model::balance::{Funds, Reservation, SpendLimits, TopUp};
use holdline_model::limit::LimitReason;
use holdline_model::{Millis, Money, Name};

pub(super) fn limits() -> BTreeMap<Name, SpendLimits> {
    let credit = Some(Money::ONE);
    let daily = Some(Money(2));
    let low_balance = Some(Money(3));
    let limits = SpendLimits { currency: "EUR".parse().ok(), credit, daily, low_balance };
    BTreeMap::from([("prepaid".into(), limits)])
}

pub(super) fn top_up() -> TopUp {
    let [key, note, actor] = ["k", "n", "a"].map(str::to_owned);
    TopUp { tenant: "acme".into(), key, amount: Money(i128::MIN), note, actor, at: Millis(1000) }
}

pub(super) fn funds() -> Box<Funds> {
    let until = Some(Millis(9000));
    let exhausted = Some(LimitReason::Balance);
    let held = Reservation { party: Some(1), amount: Money(7), paid_ms: 6000, until, exhausted };
    Box::new(Funds { reservations: vec![held], checked_at: 8 })
}
