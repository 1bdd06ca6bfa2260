//! Encryption at rest: an engine wrapper that encrypts values and hashes keys that contain personal
//! data.
//!
//! A stored value consists of `0xe1`, the key ID, the nonce and the ciphertext. The table and key
//! are authenticated with it, so a value cannot be moved to another key.
//!
//! Most keys are plain numbers. In the tables listed in [`plaintext_prefix`], keys end in names or
//! phone numbers. That suffix is replaced by a keyed hash and stored inside the encrypted value.
//! Such records sort by hash, which still supports pagination because cursors are hashed in the
//! same way. [`Table::CdrIndex`] is already hashed with a key from this engine and is passed
//! through.
//!
//! After a key rotation, [`EncryptedEngine::reencrypt`] rewrites old values in batches between
//! regular writes.
//!
//! With [`Keyring::for_calls`] and [`Keyring::for_secrets`], no key is hashed, and only some tables are
//! encrypted.
//!
//! Invariant: with any other keyring, the inner engine never receives a plaintext value outside
//! [`Table::CdrIndex`].

use std::fmt;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use holdline_model::GroupId;
use parking_lot::RwLock;

use crate::encryption::{Coverage, KeyId, Keyring, NONCE, NotAuthentic};
use crate::engine::batch::{EngineBatch, Op};
use crate::engine::{
    DeferredEngine, Durability, Engine, EngineError, IndexFloor, KeyRange, OnCorruption, Read,
    ScanOrder, SortedEntries, StagedIndex, Table, Visit,
};

/// An engine that encrypts data before passing it to another engine.
pub struct EncryptedEngine {
    inner: Arc<DeferredEngine>,
    keys: Arc<Keyring>,
    watch: TamperWatch,
    /// Held shared by writers and exclusively by re-encryption, so that its read-modify-write
    /// cannot overwrite a newer value.
    rewrite_lock: RwLock<()>,
}

/// The progress of a re-encryption pass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReencryptionProgress {
    /// The current table, as an index into [`Table::ALL`].
    table: usize,
    /// The next key to examine in the inner engine.
    from: Vec<u8>,
    /// The number of values re-encrypted so far.
    pub reencrypted: u64,
    /// True once all tables have been processed.
    pub done: bool,
}

impl EncryptedEngine {
    /// Wraps an engine that is empty or was written with the same kind of keyring.
    #[must_use]
    pub fn new(inner: Arc<dyn Engine>, keys: Arc<Keyring>) -> Self {
        let inner = Arc::new(DeferredEngine::new(inner));
        Self { inner, keys, watch: TamperWatch::default(), rewrite_lock: RwLock::new(()) }
    }

    /// Registers a callback that is called once when a value fails authentication, after which all
    /// writes fail. A missing key does not count as corruption.
    #[must_use]
    pub fn on_corruption(mut self, on_corruption: OnCorruption) -> Self {
        self.watch.on_corruption = Some(on_corruption);
        self
    }

    /// Examines up to `limit` more values and re-encrypts those that do not use the current key.
    ///
    /// # Errors
    /// Fails if the inner engine fails or a value cannot be decrypted.
    pub fn reencrypt(
        &self,
        at: &mut ReencryptionProgress,
        limit: usize,
    ) -> Result<(), EngineError> {
        // Deferred writes have the current key. Rewriting the others in place leaves the last
        // checkpoint what it is, so it need not wait for the next one.
        self.inner.with_inner(|disk| self.reencrypt_on(disk, at, limit))
    }

    /// Re-encrypts all values, and removes their earlier copies from the files. Blocks on the disk.
    ///
    /// # Errors
    /// See [`EncryptedEngine::reencrypt`].
    pub fn reencrypt_all(&self) -> Result<u64, EngineError> {
        let mut at = ReencryptionProgress::default();
        while !at.done {
            self.reencrypt(&mut at, 256)?;
        }
        for table in Table::ALL.into_iter().filter(|table| self.keys.coverage.includes(*table)) {
            self.inner.compact(table, KeyRange { from: &[], to: &END })?;
        }
        Ok(at.reencrypted)
    }

    fn reencrypt_on(
        &self,
        disk: &dyn Engine,
        at: &mut ReencryptionProgress,
        limit: usize,
    ) -> Result<(), EngineError> {
        let Some(table) = Table::ALL.get(at.table).copied() else {
            at.done = true;
            return Ok(());
        };
        let guard = self.rewrite_lock.write();
        let mut old = Vec::new();
        let mut left = limit;
        let mut last = None;
        let range = KeyRange { from: &at.from, to: &END };
        if self.keys.coverage.includes(table) {
            disk.scan(table, range, ScanOrder::Forward, &mut |key, value| {
                if left == 0 {
                    return ControlFlow::Break(());
                }
                left -= 1;
                last = Some(key.to_vec());
                if key_of(value) != Some(self.keys.current()) {
                    old.push((key.to_vec(), value.to_vec()));
                }
                ControlFlow::Continue(())
            })?;
        }
        let mut batch = EngineBatch::new();
        for (key, value) in old {
            let plain = if self.keys.is_plaintext(&value) {
                value
            } else {
                let decrypted = self.keys.decrypt_value(table, &key, &value);
                decrypted.map_err(|error| self.watch.report(error))?
            };
            batch.put(table, key.clone(), self.keys.encrypt_value(table, &key, &plain));
            at.reencrypted += 1;
        }
        let durability = if table.is_state() { Durability::State } else { Durability::Buffered };
        disk.write(batch, durability)?;
        // The log and apply must not wait for the flush.
        drop(guard);
        match last {
            Some(mut last) if left == 0 => {
                last.push(0);
                at.from = last;
            }
            Some(_) | None => {
                at.table += 1;
                at.from = Vec::new();
                if at.table == Table::ALL.len() {
                    // Without a flush, a crash could bring back values that need the old key.
                    disk.flush_state()?;
                    at.done = true;
                }
            }
        }
        Ok(())
    }

    fn encrypt_batch(&self, batch: EngineBatch) -> EngineBatch {
        let is_plain = |op: &Op| match op {
            Op::Put(table, ..) => !self.keys.coverage.includes(*table),
            Op::Delete(..) | Op::DeleteRange(..) => true,
        };
        if self.keys.coverage != Coverage::Everything && batch.ops().iter().all(is_plain) {
            return batch;
        }
        let mut out = EngineBatch::with_capacity(batch.ops().len());
        for op in batch.into_ops() {
            match op {
                Op::Put(table, key, value) if !self.keys.coverage.includes(table) => {
                    out.put(table, key, value)
                }
                Op::Put(table, key, value) => {
                    let (key, value) = self.keys.hash_entry(table, key, value);
                    let ciphertext = self.keys.encrypt_value(table, &key, &value);
                    out.put(table, key, ciphertext);
                }
                Op::Delete(table, key) => out.delete(table, self.keys.stored_key(table, &key)),
                Op::DeleteRange(table, from, to) => {
                    let from = self.keys.bound(table, &from);
                    let to = self.keys.bound(table, &to);
                    out.delete_range(table, from, to);
                }
            }
        }
        out
    }
}

impl Read for EncryptedEngine {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        get(self.inner.as_ref(), &self.keys, &self.watch, table, key)
    }

    fn scan(
        &self,
        table: Table,
        range: KeyRange<'_>,
        direction: ScanOrder,
        visit: Visit<'_>,
    ) -> Result<(), EngineError> {
        scan(self.inner.as_ref(), &self.keys, &self.watch, table, range, direction, visit)
    }
}

impl Engine for EncryptedEngine {
    fn write(&self, batch: EngineBatch, durability: Durability) -> Result<(), EngineError> {
        batch.check(durability)?;
        self.watch.check()?;
        let batch = self.encrypt_batch(batch);
        let _guard = self.rewrite_lock.read();
        self.inner.write(batch, durability)
    }

    fn view(&self) -> Box<dyn Read + '_> {
        Box::new(EncryptedView { inner: self.inner.view(), keys: &self.keys, watch: &self.watch })
    }

    fn current_view(&self) -> Box<dyn Read + '_> {
        let inner = self.inner.current_view();
        Box::new(EncryptedView { inner, keys: &self.keys, watch: &self.watch })
    }

    fn flush_state(&self) -> Result<(), EngineError> {
        self.inner.flush_state()
    }

    fn deferred(&self) -> Option<Arc<DeferredEngine>> {
        Some(Arc::clone(&self.inner))
    }

    fn index_key(&self) -> [u8; 16] {
        match self.keys.coverage {
            Coverage::Everything => self.keys.hash(Table::CdrIndex.ordinal(), b"index"),
            Coverage::Calls | Coverage::Secrets => self.inner.index_key(),
        }
    }

    fn estimated_bytes(&self, table: Table) -> u64 {
        self.inner.estimated_bytes(table)
    }

    fn stored_bytes(&self, table: Table, range: KeyRange<'_>) -> u64 {
        let from = self.keys.bound(table, range.from);
        let to = self.keys.bound(table, range.to);
        self.inner.stored_bytes(table, KeyRange { from: &from, to: &to })
    }

    fn drop_files(&self, table: Table, range: KeyRange<'_>) -> Result<bool, EngineError> {
        let from = self.keys.bound(table, range.from);
        let to = self.keys.bound(table, range.to);
        self.inner.drop_files(table, KeyRange { from: &from, to: &to })
    }

    fn stage_index(&self, entries: SortedEntries<'_, '_>) -> Result<StagedIndex, EngineError> {
        self.inner.stage_index(entries)
    }

    fn ingest_index(&self, staged: StagedIndex) -> Result<(), EngineError> {
        self.watch.check()?;
        self.inner.ingest_index(staged)
    }

    fn may_ingest_index(&self) -> bool {
        self.inner.may_ingest_index()
    }

    fn set_index_floor(&self, group: GroupId, floor: IndexFloor) {
        self.inner.set_index_floor(group, floor);
    }

    fn compact(&self, table: Table, range: KeyRange<'_>) -> Result<(), EngineError> {
        let from = self.keys.bound(table, range.from);
        let to = self.keys.bound(table, range.to);
        self.inner.compact(table, KeyRange { from: &from, to: &to })
    }
}

/// Reports the first value that fails authentication.
#[derive(Default)]
struct TamperWatch {
    on_corruption: Option<OnCorruption>,
    corrupt: AtomicBool,
}

impl TamperWatch {
    fn report(&self, error: EngineError) -> EngineError {
        if let EngineError::Corrupt { path, cause } = &error
            && cause.is::<NotAuthentic>()
            && !self.corrupt.swap(true, Ordering::AcqRel)
            && let Some(on_corruption) = &self.on_corruption
        {
            on_corruption(&format!("{cause} in {}", path.display()));
        }
        error
    }

    fn check(&self) -> Result<(), EngineError> {
        if self.corrupt.load(Ordering::Acquire) {
            return Err(EngineError::Failed { path: PathBuf::from("(encrypted)") });
        }
        Ok(())
    }
}

/// A decrypting view of the inner engine.
struct EncryptedView<'a> {
    inner: Box<dyn Read + 'a>,
    keys: &'a Keyring,
    watch: &'a TamperWatch,
}

impl Read for EncryptedView<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        get(self.inner.as_ref(), self.keys, self.watch, table, key)
    }

    fn scan(
        &self,
        table: Table,
        range: KeyRange<'_>,
        direction: ScanOrder,
        visit: Visit<'_>,
    ) -> Result<(), EngineError> {
        scan(self.inner.as_ref(), self.keys, self.watch, table, range, direction, visit)
    }
}

fn get(
    inner: &dyn Read,
    keys: &Keyring,
    watch: &TamperWatch,
    table: Table,
    key: &[u8],
) -> Result<Option<Vec<u8>>, EngineError> {
    if !keys.coverage.includes(table) {
        return inner.get(table, key);
    }
    let stored_key = keys.stored_key(table, key);
    let Some(value) = inner.get(table, &stored_key)? else { return Ok(None) };
    if keys.is_plaintext(&value) {
        return Ok(Some(value));
    }
    let decrypted = keys.decrypt_value(table, &stored_key, &value);
    let decrypted = decrypted.and_then(|plain| keys.restore_entry(table, &stored_key, plain));
    decrypted.map(|(_, value)| Some(value)).map_err(|error| watch.report(error))
}

fn scan(
    inner: &dyn Read,
    keys: &Keyring,
    watch: &TamperWatch,
    table: Table,
    range: KeyRange<'_>,
    direction: ScanOrder,
    visit: Visit<'_>,
) -> Result<(), EngineError> {
    if !keys.coverage.includes(table) {
        return inner.scan(table, range, direction, visit);
    }
    let from = keys.bound(table, range.from);
    let to = keys.bound(table, range.to);
    let mut failed = None;
    let range = KeyRange { from: &from, to: &to };
    inner.scan(table, range, direction, &mut |key, value| {
        if keys.is_plaintext(value) {
            return visit(key, value);
        }
        let decrypted = keys.decrypt_value(table, key, value);
        match decrypted.and_then(|plain| keys.restore_entry(table, key, plain)) {
            Ok((key, value)) => visit(&key, &value),
            Err(error) => {
                failed = Some(error);
                ControlFlow::Break(())
            }
        }
    })?;
    failed.map_or(Ok(()), |error| Err(watch.report(error)))
}

impl Coverage {
    /// Returns whether a table can contain encrypted values.
    const fn includes(self, table: Table) -> bool {
        match self {
            Self::Everything => !matches!(table, Table::CdrIndex),
            Self::Calls => matches!(table, Table::Log | Table::Calls),
            Self::Secrets => matches!(table, Table::Log | Table::Calls | Table::Meta),
        }
    }
}

/// Returns the length of the key prefix that is not hashed, or `None` if the table's keys are not
/// hashed at all.
const fn plaintext_prefix(coverage: Coverage, table: Table) -> Option<usize> {
    if !coverage.includes(table) {
        return None;
    }
    match table {
        // The group, followed by an address of record.
        Table::Users | Table::Locations => Some(2),
        // The group and a time, followed by an address of record.
        Table::BindingEnds => Some(10),
        // The group and a kind, followed by names, numbers or addresses.
        Table::Limits => Some(3),
        Table::Log
        | Table::Vote
        | Table::Meta
        | Table::Nodes
        | Table::Slots
        | Table::Calls
        | Table::Cdrs
        | Table::CdrIndex => None,
    }
}

impl Keyring {
    /// Returns whether a stored value is read without decryption. Format 1 left most in plaintext.
    fn is_plaintext(&self, value: &[u8]) -> bool {
        self.coverage != Coverage::Everything && value.first() != Some(&MARK)
    }

    /// Returns the key under which a record is stored in the inner engine.
    fn stored_key(&self, table: Table, key: &[u8]) -> Vec<u8> {
        match plaintext_prefix(self.coverage, table).and_then(|prefix| key.split_at_checked(prefix))
        {
            Some((prefix, rest)) if !rest.is_empty() => {
                [prefix, &self.hash(table.ordinal(), rest)].concat()
            }
            Some(_) | None => key.to_vec(),
        }
    }

    /// Translates a range bound, which must be a plaintext prefix, a full key, or a full key
    /// followed by a zero byte.
    fn bound(&self, table: Table, key: &[u8]) -> Vec<u8> {
        let is_hashed =
            plaintext_prefix(self.coverage, table).is_some_and(|prefix| key.len() > prefix);
        match key.split_last() {
            Some((0, key)) if is_hashed => {
                let mut after = self.stored_key(table, key);
                after.push(0);
                after
            }
            Some(_) | None => self.stored_key(table, key),
        }
    }

    /// Hashes the key's suffix and prepends the original suffix to the value.
    fn hash_entry(&self, table: Table, key: Vec<u8>, value: Bytes) -> (Vec<u8>, Bytes) {
        let Some(prefix) = plaintext_prefix(self.coverage, table) else { return (key, value) };
        let rest = key.get(prefix..).unwrap_or(&[]);
        let length = u16::try_from(rest.len()).unwrap_or(u16::MAX).to_be_bytes();
        let value = [&length, rest, &value].concat();
        (self.stored_key(table, &key), value.into())
    }

    /// Reverses `hash_entry`.
    fn restore_entry(
        &self,
        table: Table,
        stored_key: &[u8],
        mut value: Vec<u8>,
    ) -> Result<(Vec<u8>, Vec<u8>), EngineError> {
        let Some(prefix) = plaintext_prefix(self.coverage, table) else {
            return Ok((stored_key.to_vec(), value));
        };
        let length =
            value.first_chunk::<2>().map(|length| usize::from(u16::from_be_bytes(*length)));
        let rest =
            length.and_then(|length| value.get(2..2 + length)).ok_or_else(|| corrupt(table))?;
        let key = [stored_key.get(..prefix).unwrap_or(stored_key), rest].concat();
        let head = 2 + rest.len();
        value.drain(..head);
        Ok((key, value))
    }

    fn encrypt_value(&self, table: Table, key: &[u8], plain: &[u8]) -> Vec<u8> {
        let nonce = self.nonce();
        let mut bytes = Vec::with_capacity(HEAD + plain.len() + crate::encryption::TAG);
        bytes.push(MARK);
        bytes.extend_from_slice(&self.current().0);
        bytes.extend_from_slice(&nonce);
        bytes.extend_from_slice(plain);
        if let Some(cipher) = self.cipher() {
            cipher.encrypt(&nonce, &context(table, key), &mut bytes, HEAD);
        }
        bytes
    }

    fn decrypt_value(
        &self,
        table: Table,
        key: &[u8],
        value: &[u8],
    ) -> Result<Vec<u8>, EngineError> {
        let id = key_of(value).ok_or_else(|| corrupt(table))?;
        let cipher = self.cipher_for(id).ok_or_else(|| missing(self.coverage, table, id))?;
        let (head, ciphertext) = value.split_at_checked(HEAD).ok_or_else(|| corrupt(table))?;
        let nonce = head.last_chunk::<NONCE>().ok_or_else(|| corrupt(table))?;
        let mut plain = ciphertext.to_vec();
        let decrypted = cipher.decrypt(nonce, &context(table, key), &mut plain);
        decrypted.map_err(|_| corrupt(table)).map(|()| plain)
    }
}

/// Returns the ID of the key with which a value is encrypted.
fn key_of(value: &[u8]) -> Option<KeyId> {
    let (mark, rest) = value.split_first()?;
    let id = rest.first_chunk::<4>().filter(|_| *mark == MARK)?;
    Some(KeyId(*id))
}

fn context(table: Table, key: &[u8]) -> Vec<u8> {
    let mut context = Vec::with_capacity(1 + key.len());
    context.push(table.ordinal());
    context.extend_from_slice(key);
    context
}

fn corrupt(table: Table) -> EngineError {
    let path = PathBuf::from(format!("table {}", table.as_str()));
    EngineError::Corrupt { path, cause: Arc::new(NotAuthentic) }
}

fn missing(coverage: Coverage, table: Table, id: KeyId) -> EngineError {
    let path = PathBuf::from(format!("table {}", table.as_str()));
    let remedy = match coverage {
        Coverage::Everything => "append its file to storage.encryption.key_files",
        Coverage::Calls | Coverage::Secrets => {
            "set cluster.key or cluster.key_file to the key of this cluster"
        }
    };
    EngineError::Corrupt { path, cause: Arc::new(MissingKey { id, remedy }) }
}

#[derive(Debug, thiserror::Error)]
#[error("a value is encrypted with key {id}, which is not configured: {remedy}")]
struct MissingKey {
    id: KeyId,
    remedy: &'static str,
}

impl fmt::Debug for EncryptedEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EncryptedEngine").field("keys", &self.keys).finish_non_exhaustive()
    }
}

/// The first byte of an encrypted value. Plaintext values start with the codec version.
const MARK: u8 = 0xe1;

/// The length of the marker, key ID and nonce.
const HEAD: usize = 1 + 4 + NONCE;

/// An upper bound for all keys.
const END: [u8; 64] = [0xff; 64];

#[cfg(test)]
mod tests;
