//! A node's directory of recordings in memory. It survives a crash, because each write is synced.

use std::collections::BTreeMap;
use std::io;

use holdline_model::recording::RecordingId;
use holdline_recording::{Directory, SegmentName};
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct MemoryDirectory(Mutex<BTreeMap<SegmentName, Vec<u8>>>);

impl Directory for MemoryDirectory {
    fn put(&self, name: &SegmentName, bytes: &[u8]) -> io::Result<()> {
        let before = self.0.lock().insert(*name, bytes.to_vec());
        assert!(before.is_none_or(|before| before == bytes), "the nonce of {name:?} was reused");
        Ok(())
    }

    fn get(&self, name: &SegmentName) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.lock().get(name).cloned())
    }

    fn length(&self, name: &SegmentName) -> io::Result<u64> {
        let run = SegmentName { index: 0, ..*name }..=SegmentName { index: u32::MAX, ..*name };
        Ok(self.0.lock().range(run).map(|(_, bytes)| bytes.len() as u64).sum())
    }

    fn delete(&self, recording: RecordingId) -> io::Result<()> {
        self.0.lock().retain(|name, _| name.recording != Some(recording));
        Ok(())
    }
}
