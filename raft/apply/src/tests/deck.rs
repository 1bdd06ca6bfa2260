use std::assert_matches;

use holdline_model::deck::*;
use holdline_model::{ConfigVersion, ConfirmConfig, Rejection, State as _};

use super::*;

const fn id(byte: u8) -> RatesId {
    RatesId([byte; 16])
}

impl Cluster {
    fn deck(&mut self, command: DeckCommand) -> Reply {
        self.run(&Command::Deck(Box::new(command)))
    }

    fn stage(&mut self, rates: u8, index: u16, chunks: u16) -> Reply {
        let chunk = RatesChunk(self.index.to_string().into());
        let at = Millis(0);
        self.deck(DeckCommand::Stage { id: id(rates), deck: "a".into(), chunks, index, chunk, at })
    }

    fn pin(&mut self, rates: u8) -> Reply {
        let version = self.state.configs.len() as u64 + 1;
        self.deck(DeckCommand::Pin { id: id(rates), version, at: Millis(0) })
    }

    fn switch_to(&mut self, rates: u8) {
        let text = format!("rates = \"{}\"", id(rates));
        let next = config::version(self.state.configs.len() as u64 + 1);
        self.run(&Command::SetConfig(Box::new(config::command(ConfigVersion { text, ..next }))));
    }

    fn garbage(&self, now: u64) -> Vec<DeckCommand> {
        let all: Vec<_> =
            self.state.scan_keyed(&[], 99).unwrap().into_iter().map(|row| row.1).collect();
        let configs: Vec<_> = self.state.configs.values().cloned().collect();
        StoredRates::garbage(&all, &configs, Millis(now))
    }

    /// Drops all garbage, and returns the rates ID of each remaining chunk.
    fn collect(&mut self, now: u64) -> Vec<u8> {
        for drop in self.garbage(now) {
            self.deck(drop);
        }
        self.state.scan_keyed::<RatesChunk>(&[], 99).unwrap().iter().map(|row| row.0[0]).collect()
    }
}

#[test]
fn chunks_are_staged_in_order_and_only_complete_rates_are_pinned() {
    let mut cluster = Cluster::new();
    let unknown = Reply::Rejected(Rejection::UnknownRates(id(1)));
    assert_eq!(cluster.stage(1, 1, 2), unknown);
    cluster.stage(1, 0, 2);
    let once = cluster.state.clone();
    assert_matches!(cluster.stage(1, 0, 2), Reply::At(_));
    assert_eq!(cluster.pin(1), unknown);
    assert_matches!(cluster.stage(1, 2, 3), Reply::Rejected(Rejection::OutOfBounds { .. }));
    assert_matches!(cluster.stage(2, 0, u16::MAX), Reply::Rejected(Rejection::OverLimit { .. }));
    assert_eq!(cluster.state, once);
    cluster.stage(1, 1, 2);
    assert_matches!(cluster.pin(1), Reply::At(_));
    assert_eq!(cluster.actions, [Action::RatesPinned]);
}

#[test]
fn abandoned_and_old_rates_are_dropped() {
    let mut cluster = Cluster::new();
    for rates in 1..=5 {
        cluster.stage(rates, 0, 1);
        cluster.pin(rates);
        cluster.switch_to(rates);
    }
    cluster.stage(9, 0, 3);
    cluster.stage(9, 1, 3);
    assert_eq!(cluster.collect(0), [1, 2, 3, 4, 5, 9, 9], "no version is confirmed");
    cluster.run(&Command::ConfirmConfig(ConfirmConfig { version: 5, at: Millis(0) }));
    assert_eq!(cluster.collect(ABANDONED_MS - 1), [3, 4, 5, 9, 9]);
    assert_eq!(cluster.collect(ABANDONED_MS), [3, 4, 5]);
}

#[test]
fn a_drop_that_races_with_an_activation_never_removes_active_rates() {
    for (decided, applied) in [(0, 0), (0, 1), (0, 2), (1, 1), (1, 2), (2, 2)] {
        let mut cluster = Cluster::new();
        let mut drops = Vec::new();
        let mut is_pinned = false;
        cluster.stage(1, 0, 1);
        for step in 0..3 {
            if step == decided {
                drops = cluster.garbage(ABANDONED_MS);
            }
            for drop in drops.iter().filter(|_| step == applied) {
                cluster.deck(drop.clone());
            }
            match step {
                0 => is_pinned = matches!(cluster.pin(1), Reply::At(_)),
                1 if is_pinned => cluster.switch_to(1),
                _ => {}
            }
        }
        let is_stored = cluster.collect(ABANDONED_MS) == [1];
        assert_eq!((is_pinned, is_stored), (applied > 0, applied > 0), "{decided} {applied}");
    }
}
