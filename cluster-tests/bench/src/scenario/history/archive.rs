//! Synthetic CDRs, and the backup that holds them. Each is a function of its number, so a result can
//! be verified without keeping them.

use std::fs::File;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{BufReader, BufWriter, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use holdline_model::hash::mix;
use holdline_model::{
    CallId, Cdr, CdrId, CdrRange, Disposition, EndReason, HangupBy, HistoryRecord, Millis, Rating,
    SlotId,
};
use holdline_storage::CdrBatch;
use holdline_storage::backup::{BackupFrame, FrameReader, FrameWriter, verify_state};
use holdline_storage::encryption::EncryptionKey;

/// Every byte of the backups' key. It is not a secret.
pub(super) const KEY_BYTE: u8 = 0x5e;
/// The tenant that has three in ten of the calls.
pub(super) const COMMON_TENANT: &str = "tenant-0";
/// The number that places one in fifty of the calls.
pub(super) const COMMON_CALLER: &str = "+4930555100";

const TENANTS: u64 = 2_000;
const CALLERS_PER_TENANT: u64 = 500;
const HISTORY_MS: u64 = 90 * 24 * 3_600_000;
/// A CDR's ID is the index of a log entry and a position in it.
const CDRS_PER_ENTRY: u64 = 4;
/// This many CDRs stay below the 256 KiB that a frame may have.
const CDRS_PER_FRAME: usize = 250;

/// The CDRs of 90 days, evenly spaced.
#[derive(Debug)]
pub(super) struct Archive {
    pub(super) count: u64,
    /// The CDR of a real call, whose other fields all CDRs share.
    template: Cdr,
}

/// The number of some CDRs, and a hash of their stored bytes that does not depend on their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Digest {
    count: u64,
    hash: u64,
}

impl Digest {
    fn add(&mut self, record: &[u8]) {
        let mut hasher = DefaultHasher::new();
        record.hash(&mut hasher);
        self.count += 1;
        self.hash = self.hash.wrapping_add(hasher.finish());
    }
}

impl Archive {
    /// Models `count` CDRs on the first one in a backup. They end a minute before it.
    pub(super) fn like(backup: &Path, count: u64) -> Result<Self> {
        let mut reader = open(backup)?;
        verify_state(&mut reader)?;
        let batch = reader.next_cdrs()?.context("the first backup has no CDR")?;
        let (_, record) = batch.records.first().context("the first backup has no CDR")?;
        let template = holdline_codec::decode::<HistoryRecord>(record)?.cdr().clone();
        Ok(Self { count, template })
    }

    pub(super) const fn id(n: u64) -> CdrId {
        CdrId { index: 1 + n / CDRS_PER_ENTRY, position: (n % CDRS_PER_ENTRY) as u32 }
    }

    pub(super) const fn ended_at(&self, n: u64) -> Millis {
        Millis(self.template.started_at.0 - 60_000 - HISTORY_MS + HISTORY_MS / self.count * n)
    }

    /// Returns CDR `n`. Hardly any two have the same callee, and a quarter are not answered.
    pub(super) fn cdr(&self, n: u64) -> Cdr {
        let [a, b, c, d] = [0, 1, 2, 3].map(|field| mix(4 * n + field));
        let tenant = if a % 10 < 3 { 0 } else { 1 + a / 10 % TENANTS };
        let caller = match b % 50 {
            0 => COMMON_CALLER.to_owned(),
            _ => format!("+4940{tenant:04}{:03}", b / 50 % CALLERS_PER_TENANT),
        };
        let country = ["1", "33", "44", "49", "91"][(c % 5) as usize];
        let callee = format!("+{country}{}", 2_000_000_000 + c / 5 % 7_000_000_000);
        let is_answered = !d.is_multiple_of(4);
        let duration_ms = if is_answered { 1_000 + d / 4 % 300_000 } else { 0 };
        let ended_at = self.ended_at(n);
        let answered_at = Millis(ended_at.0 - duration_ms);
        let started_at = Millis(answered_at.0 - 2_000 - (d >> 32) % 15_000);
        let mut cdr = Cdr {
            id: Self::id(n),
            call: CallId { slot: SlotId((a >> 58) as u16), nonce: b },
            tenant: format!("tenant-{tenant}").as_str().into(),
            trunk_in: format!("pbx-{tenant}").as_str().into(),
            from: format!("sip:{caller}@192.0.2.{}", 1 + tenant % 250),
            to: format!("sip:{callee}@198.51.100.3"),
            caller_call_id: format!("{c:016x}{d:016x}@pbx-{tenant}.example"),
            callee_call_id: format!("hl{:04x}{b:016x}c", a >> 58),
            started_at,
            admitted_at: started_at.plus_ms(a % 5),
            answered_at: is_answered.then_some(answered_at),
            ended_at,
            duration_ms,
            rating: Rating::new(self.template.decision.as_ref(), duration_ms, None, None),
            ..self.template.clone()
        };
        cdr.details.sent_caller = Some(caller);
        cdr.details.sent_callee = Some(callee);
        if !is_answered {
            cdr.disposition = Disposition::Busy;
            cdr.cause = EndReason::Busy.cause_with(486, "Busy Here");
            cdr.hangup_by = HangupBy::Callee;
        }
        cdr
    }

    /// Writes a backup with the header of the backup `seed`, the state of `state`, and these CDRs.
    pub(super) fn write(&self, seed: &Path, state: &Path, path: &Path) -> Result<Digest> {
        let mut header = open(seed)?.header().clone();
        let mut reader = open(state)?;
        ensure!(
            header.cdrs.from <= Self::id(0),
            "the first backup starts at CDR {}",
            header.cdrs.from
        );
        header.cdrs.to = header.cdrs.to.max(Self::id(self.count));
        header.history = Some(header.cdrs);
        header.encryption.iter_mut().for_each(|encryption| encryption.nonce[0] ^= 1);
        let file = BufWriter::with_capacity(1 << 20, File::create(path)?);
        let mut writer = FrameWriter::begin(file, &header, Some(&key()))?;
        let mut has_state = false;
        while !has_state {
            let frame = reader.next_frame()?;
            has_state = matches!(frame, BackupFrame::Footer(_));
            writer.frame(frame)?;
        }
        let mut digest = Digest::default();
        let mut from = header.cdrs.from;
        for first in (0..self.count).step_by(CDRS_PER_FRAME) {
            let end = self.count.min(first + CDRS_PER_FRAME as u64);
            let mut records = Vec::with_capacity(CDRS_PER_FRAME);
            for n in first..end {
                let record = holdline_codec::encode(&HistoryRecord::Cdr(self.cdr(n)))?;
                digest.add(&record);
                records.push((Self::id(n), record.into()));
            }
            let to = if end == self.count { header.cdrs.to } else { Self::id(end) };
            writer.frame(BackupFrame::of_cdrs(&CdrBatch::new(CdrRange { from, to }, records))?)?;
            from = to;
        }
        writer.frame(BackupFrame::End)?;
        let mut file = writer.into_inner();
        file.flush()?;
        // Otherwise the kernel would write it back during the measurements.
        file.get_ref().sync_all()?;
        Ok(digest)
    }

    /// Returns the digest of these CDRs in a backup, and the number of its later records.
    pub(super) fn find_in(&self, backup: &Path) -> Result<(Digest, u64)> {
        let mut reader = open(backup)?;
        verify_state(&mut reader)?;
        let mut digest = Digest::default();
        let mut later = 0;
        while let Some(batch) = reader.next_cdrs()? {
            for (id, record) in &batch.records {
                if *id < Self::id(self.count) {
                    digest.add(record);
                } else {
                    later += 1;
                }
            }
        }
        Ok((digest, later))
    }
}

fn key() -> EncryptionKey {
    EncryptionKey::new([KEY_BYTE; 32])
}

pub(super) fn open(path: &Path) -> Result<FrameReader<BufReader<File>>> {
    let file = File::open(path).with_context(|| path.display().to_string())?;
    let mut reader = FrameReader::begin(BufReader::with_capacity(1 << 20, file))?;
    reader.unlock(Some(&key()))?;
    Ok(reader)
}
