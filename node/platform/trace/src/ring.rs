//! The on-disk ring buffer: compressed and encrypted blocks, grouped in segments. The oldest
//! segment is removed first.
//!
//! A segment consists of two files named `FIRST_MS-SALT`:
//! - `.data` holds the blocks. Each is compressed with zstd and then encrypted with AES-256-GCM.
//!   The key is derived from the segment's name, and the nonce is the block's offset.
//! - `.index` holds one little-endian record per block: time (8 bytes), length (4), number of terms
//!   (4), and the terms (4 each), which are keyed hashes.
//!
//! Nothing is synced to disk. Readers share only the files with the writer.
//!
//! Invariants:
//! - The total size of the files never exceeds the budget, except by one segment that is being
//!   rewritten.
//! - A new segment starts after every restart or error, so no nonce is reused and only the end of a
//!   segment can be torn.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use holdline_model::Millis;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};

/// Appends blocks to a ring. All methods block on disk I/O.
pub(crate) struct RingWriter {
    directory: PathBuf,
    key: [u8; 32],
    /// Each segment with its size in bytes, oldest first.
    segments: VecDeque<(Segment, u64)>,
    /// The open files of the newest segment.
    open: Option<OpenSegment>,
    compressor: zstd::bulk::Compressor<'static>,
}

struct OpenSegment {
    data: File,
    index: File,
    key: LessSafeKey,
    offset: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Segment {
    /// The time of the first block.
    pub(crate) first: Millis,
    /// The path of the segment's files, without the extension.
    path: PathBuf,
}

/// The location of a block in its segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockLocation {
    pub(crate) at: Millis,
    offset: u64,
    length: u32,
}

impl RingWriter {
    pub(crate) fn open(directory: &Path, key: [u8; 32]) -> io::Result<Self> {
        let segments = Segment::list(directory)?.into_iter().map(|segment| {
            let lengths =
                segment.files().map(|file| fs::metadata(file).map_or(0, |metadata| metadata.len()));
            (segment, lengths.iter().sum())
        });
        let compressor = zstd::bulk::Compressor::new(ZSTD_LEVEL)?;
        Ok(Self {
            directory: directory.to_owned(),
            key,
            segments: segments.collect(),
            open: None,
            compressor,
        })
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.segments.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Removes the oldest segments until the ring fits in `budget` and no segment lies entirely
    /// before `oldest`.
    pub(crate) fn trim(&mut self, budget: u64, oldest: Millis) -> io::Result<()> {
        while let Some((segment, _)) = self.segments.front()
            && (self.bytes() > budget || segment.last() < oldest)
        {
            if self.segments.len() == 1 {
                self.open = None;
            }
            for file in segment.files() {
                unless_gone(fs::remove_file(file))?;
            }
            self.segments.pop_front();
        }
        Ok(())
    }

    pub(crate) fn append(
        &mut self,
        at: Millis,
        terms: &[u32],
        plain: &[u8],
        budget: u64,
    ) -> io::Result<()> {
        self.remove_after(at.plus_ms(MAX_AHEAD_MS))?;
        let mut block = self.compressor.compress(plain)?;
        let length = block.len() + AES_256_GCM.tag_len();
        let mut line = at.0.to_le_bytes().to_vec();
        for number in [length as u32, terms.len() as u32].iter().chain(terms) {
            line.extend_from_slice(&number.to_le_bytes());
        }
        let bytes = (length + line.len()) as u64;
        self.trim(budget.checked_sub(bytes).ok_or(io::ErrorKind::StorageFull)?, Millis(0))?;
        let has_space = self.segments.back().is_some_and(|(segment, bytes)| {
            *bytes < (budget / SEGMENTS).min(MAX_SEGMENT_BYTES) && at <= segment.last()
        });
        let mut open = match self.open.take() {
            Some(open) if has_space => open,
            Some(_) | None => self.begin(at)?,
        };
        if let Some((_, total)) = self.segments.back_mut() {
            *total += bytes;
        }
        let context = Aad::from(at.0.to_le_bytes());
        let encrypted = open.key.seal_in_place_append_tag(nonce(open.offset), context, &mut block);
        encrypted.map_err(|_| io::ErrorKind::InvalidInput)?;
        open.data.write_all(&block)?;
        open.index.write_all(&line)?;
        open.offset += length as u64;
        self.open = Some(open);
        Ok(())
    }

    /// Returns a writer for new segments in the same directory, which [`Self::replace`] adopts.
    pub(crate) fn sibling(&self) -> io::Result<Self> {
        let compressor = zstd::bulk::Compressor::new(ZSTD_LEVEL)?;
        let directory = self.directory.clone();
        let key = self.key;
        Ok(Self { directory, key, segments: VecDeque::new(), open: None, compressor })
    }

    /// Removes a segment, and adopts the segments that a sibling has written in its place.
    pub(crate) fn replace(&mut self, old: &Segment) -> io::Result<()> {
        for file in old.files() {
            unless_gone(fs::remove_file(file))?;
        }
        *self = Self::open(&self.directory, self.key)?;
        Ok(())
    }

    /// Removes segments that wrong clocks dated in the future. New segments are named after them,
    /// so none would expire.
    fn remove_after(&mut self, latest: Millis) -> io::Result<()> {
        while let Some((segment, _)) =
            self.segments.back().filter(|(segment, _)| segment.first > latest)
        {
            self.open = None;
            for file in segment.files() {
                unless_gone(fs::remove_file(file))?;
            }
            self.segments.pop_back();
        }
        Ok(())
    }

    fn begin(&mut self, at: Millis) -> io::Result<OpenSegment> {
        let mut salt = [0; 16];
        SystemRandom::new()
            .fill(&mut salt)
            .map_err(|_| io::Error::other("the system RNG failed"))?;
        // Segment names must sort in write order, even if the clock steps back.
        let first = self.segments.back().map_or(at, |(last, _)| at.max(last.first.plus_ms(1)));
        let name = format!("{}-{:032x}", first.0, u128::from_le_bytes(salt));
        let segment = Segment { first, path: self.directory.join(name) };
        let key = segment.key(&self.key);
        let [index, data] = segment.files();
        // Do not create parent directories: a data directory that was deleted must stay deleted.
        if !self.directory.exists() {
            fs::create_dir(&self.directory)?;
        }
        let data = File::create_new(data)?;
        self.segments.push_back((segment, 0));
        Ok(OpenSegment { data, index: File::create_new(index)?, key, offset: 0 })
    }
}

impl std::fmt::Debug for RingWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RingWriter").field("directory", &self.directory).finish_non_exhaustive()
    }
}

impl Segment {
    /// Returns the segments in a directory, oldest first.
    pub(crate) fn list(directory: &Path) -> io::Result<Vec<Self>> {
        let files = unless_gone(fs::read_dir(directory))?.into_iter().flatten().flatten();
        let segments = files.filter_map(|file| {
            let name = file.file_name();
            let name = name.to_str()?.strip_suffix(".data")?;
            let first = Millis(name.split_once('-')?.0.parse().ok()?);
            Some(Self { first, path: directory.join(name) })
        });
        let mut segments: Vec<_> = segments.collect();
        segments.sort();
        Ok(segments)
    }

    /// Returns the latest time that a block of this segment can have.
    pub(crate) fn last(&self) -> Millis {
        self.first.plus_ms(SEGMENT_MS)
    }

    /// Returns the blocks that have at least one of the `wanted` terms, in write order.
    pub(crate) fn find(&self, wanted: &[u32]) -> io::Result<Vec<BlockLocation>> {
        self.select(Some(wanted))
    }

    /// Returns all blocks, in write order.
    pub(crate) fn blocks(&self) -> io::Result<Vec<BlockLocation>> {
        self.select(None)
    }

    fn select(&self, wanted: Option<&[u32]>) -> io::Result<Vec<BlockLocation>> {
        let [index, _] = self.files();
        let index = unless_gone(fs::read(index))?.unwrap_or_default();
        let mut rest = index.as_slice();
        let mut offset = 0;
        let mut found = Vec::new();
        while let Some((at, length, terms)) = index_line(&mut rest) {
            let has =
                |term| terms.binary_search_by_key(term, |bytes| u32::from_le_bytes(*bytes)).is_ok();
            if wanted.is_none_or(|wanted| wanted.iter().any(has)) {
                found.push(BlockLocation { at, offset, length });
            }
            offset += u64::from(length);
        }
        Ok(found)
    }

    /// Returns a block's plaintext, or `None` if the block is damaged, was removed, or was
    /// encrypted with another key.
    pub(crate) fn read(&self, location: BlockLocation, keys: &[[u8; 32]]) -> Option<Vec<u8>> {
        let [_, data] = self.files();
        let mut encrypted =
            vec![0; (location.length as usize).min(holdline_codec::MAX_MESSAGE_BYTES)];
        File::open(data).ok()?.read_exact_at(&mut encrypted, location.offset).ok()?;
        keys.iter().find_map(|key| {
            let mut block = encrypted.clone();
            let context = Aad::from(location.at.0.to_le_bytes());
            let packed =
                self.key(key).open_in_place(nonce(location.offset), context, &mut block).ok()?;
            zstd::decode_all(&*packed).ok()
        })
    }

    /// Returns the index and data files, in the order in which they are removed.
    fn files(&self) -> [PathBuf; 2] {
        ["index", "data"].map(|extension| self.path.with_extension(extension))
    }

    fn key(&self, key: &[u8; 32]) -> LessSafeKey {
        let name = self.path.file_name().unwrap_or_default().as_encoded_bytes();
        let key = ring::hmac::sign(&ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key), name);
        LessSafeKey::new(
            UnboundKey::new(&AES_256_GCM, key.as_ref())
                .expect("HMAC-SHA256 yields a 32-byte AES key"),
        )
    }
}

fn index_line<'a>(rest: &mut &'a [u8]) -> Option<(Millis, u32, &'a [[u8; 4]])> {
    let at = u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?);
    let mut number = || Some(u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?));
    let length = number()?;
    let count = number()?;
    Some((Millis(at), length, rest.split_off(..(count as usize).checked_mul(4)?)?.as_chunks().0))
}

fn nonce(offset: u64) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&offset.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

pub(crate) fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// A full ring has at least this many segments, and discards one at a time.
const SEGMENTS: u64 = 16;
const MAX_SEGMENT_BYTES: u64 = 64 << 20;
const SEGMENT_MS: u64 = 600_000;

/// How far in the future a segment may be dated before it is removed.
const MAX_AHEAD_MS: u64 = 86_400_000;

/// Negative levels skip entropy coding of literals. SIP compresses well through repetition alone.
const ZSTD_LEVEL: i32 = -1;
