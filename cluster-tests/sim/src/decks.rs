//! Applies rate decks during faults, through any node.
//!
//! Invariant: the rates that the configuration refers to are stored completely, and at the end they
//! are active on every node.

use std::sync::Arc;

use futures::FutureExt as _;
use holdline_config::{ConfigEdit, ConfigSection, NewConfig, ResourceChange};
use holdline_control::{ConfigChange, Control, DeckUpload};
use holdline_model::Millis;
use holdline_model::deck::{RatesId, StoredRates};

use crate::host::Host;

/// Applies a deck if one is due. Earlier decks recur, which races with their garbage collection.
pub(crate) fn apply(hosts: &[Host], now_ms: u64) {
    let round = usize::try_from(now_ms / EVERY_MS).unwrap_or(0);
    if now_ms.is_multiple_of(EVERY_MS)
        && let Some(host) = hosts.get(round % hosts.len())
        && let Some(started) = host.started()
    {
        // Any step may fail during a fault.
        host.spawn(put(started.control, round % 5).map(drop));
    }
}

async fn put(control: Arc<Control>, cents: usize) -> anyhow::Result<()> {
    // Large enough for two chunks. The calls that must succeed after healing are free.
    let file = format!(
        "prefix,rate,duration,increment\n1,0.{cents}1,1,1\n2,0.{cents}1,2,2\n10,0,1,1\n\
         3000000-3006998,0.1,1,1"
    );
    let upload = DeckUpload {
        file: file.into_bytes(),
        layout: Default::default(),
        before: Arc::default(),
        stored_as: None,
        is_merge: false,
        now: Millis(0),
    };
    let rates = control.decks.import(upload).await??;
    control.decks.stage("callee".into(), &rates).await?;
    let change =
        ResourceChange::Put([("rates".to_owned(), Some(rates.id.to_string().into()))].into());
    let edit = ConfigEdit { section: ConfigSection::Deck, name: "callee".to_owned(), change };
    // The first deck of a trunk needs confirmation.
    control
        .configuration
        .change(ConfigChange { yes: true, ..ConfigChange::new(NewConfig::Edited(edit)) })
        .await?;
    // The caller buys at the same prices, within a credit limit that rises and falls.
    let keys = [("sell_deck", "callee".to_owned()), ("credit_limit", format!("0.0{cents}"))];
    let change =
        ResourceChange::Put(keys.map(|(key, value)| (key.to_owned(), Some(value.into()))).into());
    let edit = ConfigEdit { section: ConfigSection::Tenant, name: "caller".to_owned(), change };
    control
        .configuration
        .change(ConfigChange { yes: true, ..ConfigChange::new(NewConfig::Edited(edit)) })
        .await?;
    Ok(())
}

/// Returns a description if the configured rates are not stored and active on the node.
pub(crate) fn missing(host: &Host) -> Option<String> {
    let started = host.started()?;
    let state = started.raft.state();
    let id = RatesId::named_in(&state.config()?.text).next()?;
    let is_stored =
        state.keyed::<StoredRates>(&id.0).ok().flatten().is_some_and(|rates| rates.is_whole());
    let active = host.within(|started, _| started.control.decks.active().now_or_never()?.ok())?;
    let mut decks = active.iter().flat_map(|active| &active.decks);
    let is_active =
        decks.any(|deck| deck.config.rates == Some(id) && deck.table.prefixes() == 7_002);
    (!is_stored || !is_active)
        .then(|| format!("{}: rates {id} stored: {is_stored}, active: {is_active}", host.id))
}

const EVERY_MS: u64 = 1_700;
