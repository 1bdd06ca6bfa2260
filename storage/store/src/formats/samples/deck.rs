//! Samples of rate deck commands, which contain both rate deck records.

use holdline_model::deck::*;
use holdline_model::{Command, Millis};

pub(super) fn commands() -> [(&'static str, Command); 3] {
    let id = RatesId([7; 16]);
    let at = Millis(5);
    let chunk = RatesChunk("b".into());
    let seen =
        StoredRates { id, deck: "a".into(), chunks: 3, staged: 2, pinned_for: 4, touched_at: at };
    [
        (
            "stage_rates",
            DeckCommand::Stage { id, deck: "a".into(), chunks: 3, index: 2, chunk, at },
        ),
        ("pin_rates", DeckCommand::Pin { id, version: 4, at }),
        ("drop_rates", DeckCommand::Drop { seen, version: 6 }),
    ]
    .map(|(name, command)| (name, Command::Deck(Box::new(command))))
}
