//! `UserImportCommand`: adds or replaces many users, all or none.

use holdline_limit::LimitState;
use holdline_model::user_import::{
    ImportedUser, MAX_CHUNK_USERS, MAX_USER_IMPORTS, Md5Domain, UserChunk, UserImport,
    UserImportCommand,
};
use holdline_model::{Millis, PutUser, Rejection, Reply, limits};

use crate::outcome::check_limit;
use crate::{ApplyOutcome, LogPosition, registrar};

pub(crate) fn apply<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    command: &UserImportCommand,
) -> Result<ApplyOutcome, S::Error> {
    let outcome = match *command {
        UserImportCommand::Stage { change, index, chunks, ref chunk, at } => {
            let new = UserImport { change, chunks, staged: 0, moved: 0, added: 0, touched_at: at };
            stage(state, new, index, chunk)?
        }
        UserImportCommand::Move { change, index, at } => {
            move_chunk(state, position, change, index, at)?
        }
        UserImportCommand::Discard { change } => Ok(discard(state, change)?),
    };
    Ok(outcome.map(|()| Reply::At(position.index)))
}

fn stage<S: LimitState>(
    state: &mut S,
    new: UserImport,
    index: u32,
    chunk: &UserChunk,
) -> Result<Result<(), Rejection>, S::Error> {
    let key = new.change.to_be_bytes();
    let mut import: UserImport = state.keyed(&key)?.unwrap_or(new);
    if index < import.staged {
        return Ok(Ok(()));
    }
    if index > import.staged || index >= import.chunks {
        return Ok(Err(Rejection::UsersNotStaged));
    }
    let all = state.scan_keyed::<UserImport>(&[], MAX_USER_IMPORTS)?;
    let others = all.iter().map(|(_, other)| other).filter(|other| other.change != new.change);
    let waiting: usize = others.clone().map(|other| (other.chunks - other.moved) as usize).sum();
    let checked = check_limit(chunk.0.len(), MAX_CHUNK_USERS, "users in a chunk")
        .and(check_limit(others.count() + 1, MAX_USER_IMPORTS, "unfinished imports of users"))
        .and(check_limit(
            waiting + import.chunks as usize,
            MAX_CHUNKS,
            "chunks of unfinished imports",
        ));
    if checked.is_ok() {
        import.staged += 1;
        import.added += chunk.0.iter().filter(|user| !user.replace).count() as u64;
        import.touched_at = new.touched_at;
        state.put_keyed(&UserChunk::key(new.change, index), chunk)?;
        state.put_keyed(&key, &import)?;
    }
    Ok(checked)
}

fn move_chunk<S: LimitState>(
    state: &mut S,
    position: LogPosition,
    change: u64,
    index: u32,
    at: Millis,
) -> Result<Result<(), Rejection>, S::Error> {
    let import: Option<UserImport> = state.keyed(&change.to_be_bytes())?;
    let Some(import) =
        import.filter(|import| import.staged == import.chunks && index <= import.moved)
    else {
        return Ok(Err(Rejection::UsersNotStaged));
    };
    if index < import.moved || index == import.chunks {
        return Ok(Ok(()));
    }
    if index == 0 && state.registrar_totals()?.users + import.added > limits::MAX_USERS {
        return Ok(Err(Rejection::RegistrarFull {
            what: "users".to_owned(),
            limit: limits::MAX_USERS,
        }));
    }
    let key = UserChunk::key(change, index);
    let users = state.keyed::<UserChunk>(&key)?.map(|chunk| chunk.0).unwrap_or_default();
    for ImportedUser { record, replace, is_md5_only } in users {
        if is_md5_only {
            state.put_keyed(record.aor.domain().as_bytes(), &Md5Domain)?;
        }
        // A user that has been added since the check, or whose tenant has been removed, is as it would be
        // if that change had followed the import.
        let _outcome = registrar::put_user(state, position, &PutUser { record, replace })?;
    }
    state.delete_keyed::<UserChunk>(&key)?;
    state.put_keyed(
        &change.to_be_bytes(),
        &UserImport { moved: index + 1, touched_at: at, ..import },
    )?;
    Ok(Ok(()))
}

fn discard<S: LimitState>(state: &mut S, change: u64) -> Result<(), S::Error> {
    let import: Option<UserImport> = state.keyed(&change.to_be_bytes())?;
    let Some(import) = import.filter(|import| !import.is_moving()) else { return Ok(()) };
    for index in import.moved..import.staged {
        state.delete_keyed::<UserChunk>(&UserChunk::key(change, index))?;
    }
    state.delete_keyed::<UserImport>(&change.to_be_bytes())
}

/// Two imports of the largest size.
const MAX_CHUNKS: usize = 2 * (limits::MAX_USERS as usize).div_ceil(MAX_CHUNK_USERS);
