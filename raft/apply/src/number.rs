//! `NumberCommand`: stages pages of the number table, and activates or discards them.

use std::collections::BTreeSet;

use holdline_model::number::{
    MAX_PAGES, MAX_STAGED_CHANGES, NumberCommand, NumberIndex, NumberPage, PageId, StagedNumbers,
};
use holdline_model::{Millis, Rejection, Reply, State};

use crate::outcome::out_of_bounds;
use crate::{ApplyOutcome, LogPosition};

pub(crate) fn apply<S: State>(
    state: &mut S,
    position: LogPosition,
    command: &NumberCommand,
) -> Result<ApplyOutcome, S::Error> {
    let outcome = match command {
        NumberCommand::Stage { id, page, at } => stage(state, *id, page, *at)?,
        NumberCommand::Activate(index) => activate(state, index)?,
        NumberCommand::Discard { change } => {
            let staged = take_staged(state, *change)?;
            Ok(remove_pages(state, staged)?)
        }
    };
    Ok(outcome.map(|()| Reply::At(position.index)))
}

fn stage<S: State>(
    state: &mut S,
    id: PageId,
    page: &NumberPage,
    at: Millis,
) -> Result<Result<(), Rejection>, S::Error> {
    let all = state.scan_keyed::<StagedNumbers>(&[], MAX_STAGED_CHANGES)?;
    let staged = all
        .iter()
        .find(|(_, staged)| staged.change == id.change)
        .map_or(0, |(_, staged)| staged.pages);
    if id.index > staged {
        return Ok(Err(Rejection::NumbersNotStaged));
    }
    // A late copy must not stage a page of the table again, or a discard would remove it.
    if state.keyed::<NumberPage>(&id.key())?.is_some() {
        return Ok(Ok(()));
    }
    if !page.is_well_formed() {
        return Ok(Err(out_of_bounds("a page of numbers")));
    }
    let total: usize = all.iter().map(|(_, staged)| staged.pages as usize).sum();
    if total >= MAX_PAGES || (staged == 0 && all.len() == MAX_STAGED_CHANGES) {
        return Ok(Err(out_of_bounds("the size of the unfinished changes to numbers")));
    }
    state.put_keyed(&id.key(), page)?;
    let staged = StagedNumbers { change: id.change, pages: id.index + 1, touched_at: at };
    state.put_keyed(&id.change.to_be_bytes(), &staged).map(Ok)
}

fn activate<S: State>(state: &mut S, new: &NumberIndex) -> Result<Result<(), Rejection>, S::Error> {
    let old: NumberIndex = state.keyed(&[])?.unwrap_or_default();
    if old == *new {
        return Ok(Ok(()));
    }
    if new.version != old.version + 1 {
        return Ok(Err(Rejection::NumbersChanged));
    }
    if new.pages.len() > MAX_PAGES {
        return Ok(Err(out_of_bounds("the size of the number table")));
    }
    let staged = state.keyed::<StagedNumbers>(&new.change.to_be_bytes())?;
    let mut unused: BTreeSet<PageId> = old.pages.into_iter().chain(pages_of(staged)).collect();
    if !new.pages.iter().all(|id| unused.remove(id)) {
        return Ok(Err(Rejection::NumbersNotStaged));
    }
    state.delete_keyed::<StagedNumbers>(&new.change.to_be_bytes())?;
    remove_pages(state, unused)?;
    state.put_keyed(&[], new).map(Ok)
}

/// Removes the record of a staged change, and returns its pages.
fn take_staged<S: State>(state: &mut S, change: u64) -> Result<BTreeSet<PageId>, S::Error> {
    let mut pages: BTreeSet<_> = pages_of(state.keyed(&change.to_be_bytes())?).collect();
    state.delete_keyed::<StagedNumbers>(&change.to_be_bytes())?;
    // The invariant of the index must hold even if a proposer reuses the ID of a change.
    for active in state.keyed::<NumberIndex>(&[])?.unwrap_or_default().pages {
        pages.remove(&active);
    }
    Ok(pages)
}

fn pages_of(staged: Option<StagedNumbers>) -> impl Iterator<Item = PageId> {
    let ids =
        |StagedNumbers { change, pages, .. }| (0..pages).map(move |index| PageId { change, index });
    staged.into_iter().flat_map(ids)
}

fn remove_pages<S: State>(state: &mut S, pages: BTreeSet<PageId>) -> Result<(), S::Error> {
    pages.into_iter().try_for_each(|id| state.delete_keyed::<NumberPage>(&id.key()))
}
