//! Samples of spend limits, top-ups and reservations.

use std::collections::BTreeMap;

use holdline_model::announcements::{BalanceWarning, CallSounds, Ringback};
use holdline_model::audio::{Sound, Tone};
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

pub(super) fn sounds() -> CallSounds {
    CallSounds {
        rejection: Some(Sound::Prompt("p".into())),
        low_balance: Some((Sound::Tone(Tone::Beep), std::time::Duration::from_secs(30))),
        ringback: Ringback::Sound(Sound::Tone(Tone::RingbackUk)),
        hold_music: Some(Sound::Url("u".to_owned())),
    }
}

pub(super) fn funds() -> Box<Funds> {
    let until = Some(Millis(9000));
    let exhausted = Some(LimitReason::Balance);
    let held = Reservation { party: Some(1), amount: Money(7), paid_ms: 6000, until, exhausted };
    let warning = BalanceWarning { due_at: until, number: 1, top_ups: Some(2), plays_until: until };
    Box::new(Funds { reservations: vec![held], checked_at: 8, warning: Some(Box::new(warning)) })
}
