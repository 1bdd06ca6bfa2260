//! PostgreSQL: the rows of a batch and the sink's cursor change in one transaction.
//!
//! Invariant: the table has every CDR up to the cursor in the database, other than those that were
//! quarantined before that cursor passed them. It therefore overrides the cluster's copy, whether it
//! is ahead (the writer died before it committed) or behind (the database was restored).
//!
//! Invariant: a batch is stored only under the newest fence, and only on top of the position that
//! its writer has read.
//!
//! Every transaction is a single statement, so a writer that is paused or cut off holds no lock.

mod columns;
mod session;

use std::io;

use holdline_config::PostgresSink;
use holdline_model::CdrId;

use self::session::Session;
use super::batch::{Batch, Claim};

#[derive(Debug)]
pub(super) struct Postgres {
    session: Session,
    /// The statement that stores a batch.
    insert: String,
    /// The cluster, the sink and the fence, which identify the cursor's row.
    owner: [String; 3],
    position: CdrId,
}

impl Postgres {
    /// Connects, creates what is missing, and takes the cursor over.
    pub(super) async fn open(
        sink: &PostgresSink,
        name: &str,
        roots: &[Vec<u8>],
        claim: &Claim,
    ) -> io::Result<Self> {
        let mut session = Session::open(sink, roots).await?;
        let (table, cursors) = match sink.table.split_once('.') {
            Some((schema, table)) => {
                (format!("\"{schema}\".\"{table}\""), format!("\"{schema}\".{CURSORS}"))
            }
            None => (format!("\"{}\"", sink.table), CURSORS.to_owned()),
        };
        let columns = columns::of_cdr();
        // Two clusters can have CDRs with the same ID, but never for the same call.
        create(&mut session, &table, &columns, "id, call").await?;
        create(&mut session, &cursors, &CURSOR_COLUMNS, "cluster, sink").await?;
        let owner =
            [format!("{:016x}", claim.cluster_id), name.to_owned(), claim.fence.to_string()];
        let take_over = format!(
            "INSERT INTO {cursors} AS old (cluster, sink, fence, epoch, last_id, updated_at) \
             VALUES ($1, $2, $3::bigint, $4::bigint, $5, now()) \
             ON CONFLICT (cluster, sink) DO UPDATE SET fence = excluded.fence, epoch = excluded.epoch, \
             last_id = CASE WHEN old.epoch = excluded.epoch THEN old.last_id ELSE excluded.last_id END \
             WHERE old.fence <= excluded.fence RETURNING last_id"
        );
        let epoch = claim.epoch.to_string();
        let position = claim.position.to_string();
        let [cluster, sink, fence] = &owner;
        let found = session.query(&take_over, &[cluster, sink, fence, &epoch, &position]).await?;
        let position = found.first().ok_or_else(fenced)?.parse().map_err(|_| {
            io::Error::other(format!("last_id in {CURSORS} is not a CDR ID: delete that row"))
        })?;
        let names: Vec<_> = columns.iter().map(|(name, _)| format!("\"{name}\"")).collect();
        let names = names.join(", ");
        let insert = format!(
            "WITH moved AS (UPDATE {cursors} SET last_id = $5, updated_at = now() \
             WHERE cluster = $1 AND sink = $2 AND fence = $3::bigint AND last_id = $4 RETURNING last_id), \
             stored AS (INSERT INTO {table} ({names}) \
             SELECT {names} FROM json_to_recordset($6::json) AS batch ({types}) \
             WHERE EXISTS (SELECT FROM moved) ON CONFLICT (id, call) DO NOTHING) \
             SELECT last_id FROM moved",
            types = definitions(&columns),
        );
        Ok(Self { session, insert, owner, position })
    }

    /// Returns the position up to which the table has all CDRs.
    pub(super) const fn position(&self) -> CdrId {
        self.position
    }

    pub(super) async fn write(&mut self, batch: &Batch) -> io::Result<()> {
        let from = self.position.to_string();
        let reached = if batch.is_next { batch.bounds.last } else { self.position };
        let to = reached.to_string();
        let rows = without_nul(&batch.json_array());
        let [cluster, sink, fence] = &self.owner;
        let moved =
            self.session.query(&self.insert, &[cluster, sink, fence, &from, &to, &rows]).await?;
        if moved.is_empty() {
            return Err(fenced());
        }
        self.position = reached;
        Ok(())
    }
}

/// Creates a table, or adds the columns that it lacks. If it is complete, no DDL is run, so the user
/// needs no right to it.
async fn create(
    session: &mut Session,
    table: &str,
    columns: &[(&str, &str)],
    key: &str,
) -> io::Result<()> {
    let list = "SELECT attname::text FROM pg_attribute \
                WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped";
    let present = session.query(list, &[&table.to_owned()]).await?;
    let mut additions = Vec::new();
    for (name, kind) in
        columns.iter().filter(|(name, _)| !present.iter().any(|column| column == name))
    {
        additions.push(format!("ADD COLUMN IF NOT EXISTS \"{name}\" {kind}"));
    }
    let statement = match (present.is_empty(), additions.is_empty()) {
        (true, _) => {
            let columns = definitions(columns);
            format!("CREATE TABLE IF NOT EXISTS {table} ({columns}, PRIMARY KEY ({key}))")
        }
        (false, false) => format!("ALTER TABLE {table} {}", additions.join(", ")),
        (false, true) => return Ok(()),
    };
    session.query(&statement, &[]).await.map(drop)
}

fn definitions(columns: &[(&str, &str)]) -> String {
    let all: Vec<_> = columns.iter().map(|(name, kind)| format!("\"{name}\" {kind}")).collect();
    all.join(", ")
}

/// Replaces NUL in a JSON text with U+FFFD. PostgreSQL cannot store it, and a caller could
/// otherwise stop the sink with one INVITE.
fn without_nul(json: &str) -> String {
    let parts: Vec<_> = json.split(r"\\").map(|part| part.replace(r"\u0000", r"\ufffd")).collect();
    parts.join(r"\\")
}

fn fenced() -> io::Error {
    io::Error::other(format!(
        "another writer has changed the sink's row in {CURSORS}; if this persists, delete that row"
    ))
}

const CURSORS: &str = "holdline_cursors";

const CURSOR_COLUMNS: [(&str, &str); 6] = [
    ("cluster", "text"),
    ("sink", "text"),
    ("fence", "bigint"),
    ("epoch", "bigint"),
    ("last_id", "text"),
    ("updated_at", "timestamptz"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nul_is_replaced_but_text_that_looks_like_its_escape_is_not() {
        let json = serde_json::to_string("a\0 \\u0000 \\\0").unwrap();
        let text: String = serde_json::from_str(&without_nul(&json)).unwrap();
        assert_eq!(text, "a\u{fffd} \\u0000 \\\u{fffd}");
    }
}
