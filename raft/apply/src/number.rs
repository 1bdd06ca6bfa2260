//! `NumberCommand`: stages pages of the number table, and activates or discards them.

use std::collections::BTreeSet;

use holdline_model::number::{
    MAX_PAGES, MAX_STAGED_CHANGES, NumberActivation, NumberCommand, NumberIndex, NumberPage,
    PageId, PageRun, StagedNumbers,
};
use holdline_model::{Millis, Rejection, Reply, State};

use crate::outcome::{out_of_bounds, over_limit};
use crate::{ApplyOutcome, LogPosition};

pub(crate) fn apply<S: State>(
    state: &mut S,
    position: LogPosition,
    command: &NumberCommand,
) -> Result<ApplyOutcome, S::Error> {
    let outcome = match command {
        NumberCommand::Stage { id, page, at } => stage(state, *id, page, *at)?,
        NumberCommand::Activate(new) => activate(state, new)?,
        NumberCommand::Discard { change } => {
            let staged = take_staged(state, *change)?;
            Ok(remove_pages(state, staged)?)
        }
        NumberCommand::Claim { change, at } => claim(state, *change, *at)?,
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
    let own = all.iter().map(|(_, staged)| staged).find(|staged| staged.change == id.change);
    let staged = own.map_or(0, |own| own.pages);
    let is_claimed = own.is_some_and(|own| own.is_claimed);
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
    if total >= MAX_PAGES {
        return Ok(Err(over_limit(MAX_PAGES, "pages in unfinished changes to numbers")));
    }
    if staged == 0 && all.len() == MAX_STAGED_CHANGES {
        return Ok(Err(over_limit(MAX_STAGED_CHANGES, "unfinished changes to numbers")));
    }
    state.put_keyed(&id.key(), page)?;
    let staged =
        StagedNumbers { change: id.change, pages: id.index + 1, touched_at: at, is_claimed };
    state.put_keyed(&id.change.to_be_bytes(), &staged).map(Ok)
}

fn claim<S: State>(
    state: &mut S,
    change: u64,
    at: Millis,
) -> Result<Result<(), Rejection>, S::Error> {
    let key = change.to_be_bytes();
    let Some(staged) = state.keyed::<StagedNumbers>(&key)? else {
        return Ok(Err(Rejection::NumbersNotStaged));
    };
    state.put_keyed(&key, &StagedNumbers { touched_at: at, is_claimed: true, ..staged }).map(Ok)
}

fn activate<S: State>(
    state: &mut S,
    new: &NumberActivation,
) -> Result<Result<(), Rejection>, S::Error> {
    let NumberActivation { version, change, .. } = *new;
    let old: NumberIndex = state.keyed(&[])?.unwrap_or_default();
    if (old.version, old.change) == (version, change) {
        return Ok(Ok(()));
    }
    if version != old.version + 1 {
        return Ok(Err(Rejection::NumbersChanged));
    }
    let staged = state.keyed::<StagedNumbers>(&change.to_be_bytes())?;
    let mut unused: BTreeSet<PageId> = pages_of(staged).collect();
    let Some(pages) = next_pages(&old.pages, new, &mut unused) else {
        return Ok(Err(Rejection::NumbersNotStaged));
    };
    if pages.len() > MAX_PAGES {
        let what = format!("the size of the number table (at most {MAX_PAGES} pages)");
        return Ok(Err(Rejection::OutOfBounds { what }));
    }
    state.delete_keyed::<StagedNumbers>(&change.to_be_bytes())?;
    remove_pages(state, unused)?;
    state.put_keyed(&[], &NumberIndex { version, change, pages }).map(Ok)
}

/// Returns the pages of the new index, or `None` if one is missing or repeated. `unused` starts as the
/// staged pages, and ends as the staged and old pages that the new index does not have.
fn next_pages(
    old: &[PageId],
    new: &NumberActivation,
    unused: &mut BTreeSet<PageId>,
) -> Option<Vec<PageId>> {
    // The invariant of the index must hold even if a proposer reuses the ID of a change.
    for active in old.iter().filter(|id| id.change == new.change) {
        unused.remove(active);
    }
    let mut pages: Vec<PageId> = Vec::with_capacity(old.len());
    let mut position = 0;
    for run in &new.pages {
        match run {
            PageRun::Kept(kept) => {
                unused.extend(old.get(position..kept.start)?);
                pages.extend(old.get(kept.clone())?);
                position = kept.end;
            }
            PageRun::Staged(index) => {
                pages.push(unused.take(&PageId { change: new.change, index: *index })?);
            }
        }
    }
    unused.extend(old.get(position..)?);
    Some(pages)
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
