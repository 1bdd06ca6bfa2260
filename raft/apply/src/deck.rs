//! `DeckCommand`: stages, pins and drops the rates of rate decks. Apply treats their bytes as
//! opaque.

use holdline_model::deck::{
    CHUNK_BYTES, DeckCommand, MAX_CHUNKS, MAX_STORED_RATES, RatesChunk, StoredRates,
};
use holdline_model::{Rejection, Reply, State, limits};

use crate::outcome::{out_of_bounds, over_limit};
use crate::{Action, ApplyOutcome, LogPosition};

pub(crate) fn apply<S: State>(
    state: &mut S,
    position: LogPosition,
    command: &DeckCommand,
    actions: &mut Vec<Action>,
) -> Result<ApplyOutcome, S::Error> {
    let current = state.config()?.map_or(0, |config| config.version);
    match *command {
        DeckCommand::Stage { id, ref deck, chunks, index, ref chunk, at } => {
            let new = StoredRates {
                id,
                deck: deck.clone(),
                chunks,
                staged: 0,
                pinned_for: 0,
                touched_at: at,
            };
            if let Err(rejection) = stage(state, new, index, chunk)? {
                return Ok(Err(rejection));
            }
        }
        DeckCommand::Pin { id, version, at } => {
            let Some(rates) = state.keyed(&id.0)?.filter(StoredRates::is_whole) else {
                return Ok(Err(Rejection::UnknownRates(id)));
            };
            let pinned_for = version.max(rates.pinned_for);
            state.put_keyed(&id.0, &StoredRates { pinned_for, touched_at: at, ..rates })?;
            actions.push(Action::RatesPinned);
        }
        DeckCommand::Drop { ref seen, version } => {
            let is_as_seen = version == current && state.keyed(&seen.id.0)?.as_ref() == Some(seen);
            if !is_as_seen || seen.pinned_for > current {
                return Ok(Ok(Reply::Count(0)));
            }
            for index in 0..seen.staged {
                state.delete_keyed::<RatesChunk>(&seen.id.chunk_key(index))?;
            }
            state.delete_keyed::<StoredRates>(&seen.id.0)?;
        }
    }
    Ok(Ok(Reply::At(position.index)))
}

fn stage<S: State>(
    state: &mut S,
    new: StoredRates,
    index: u16,
    chunk: &RatesChunk,
) -> Result<Result<(), Rejection>, S::Error> {
    let known = state.keyed::<StoredRates>(&new.id.0)?;
    if known.is_none() {
        let all = state.scan_keyed::<StoredRates>(&[], MAX_STORED_RATES)?;
        let chunks: usize = all.iter().map(|(_, rates)| usize::from(rates.chunks)).sum();
        if all.len() == MAX_STORED_RATES {
            return Ok(Err(over_limit(MAX_STORED_RATES, "stored versions of rate decks")));
        }
        if chunks + usize::from(new.chunks) > MAX_CHUNKS {
            return Ok(Err(over_limit(MAX_CHUNKS * CHUNK_BYTES, "bytes in all rate decks")));
        }
    }
    let mut rates = StoredRates { touched_at: new.touched_at, ..known.unwrap_or(new) };
    if index >= rates.chunks
        || chunk.0.len() > CHUNK_BYTES
        || rates.deck.len() > limits::MAX_NAME_BYTES
    {
        return Ok(Err(out_of_bounds("a chunk of rates")));
    }
    if index > rates.staged {
        return Ok(Err(Rejection::UnknownRates(rates.id)));
    }
    if index == rates.staged {
        state.put_keyed(&rates.id.chunk_key(index), chunk)?;
        rates.staged += 1;
    }
    state.put_keyed(&rates.id.0, &rates).map(Ok)
}
