//! A reusable encoding buffer per thread. With it, each encoding needs one allocation of the exact
//! size instead of a buffer that grows repeatedly.

use std::cell::Cell;

use bincode::enc::write::Writer;
use bincode::error::EncodeError;

use crate::CodecError;

/// A buffer that grows beyond this size is not reused.
const KEPT_BYTES: usize = 256 << 10;

thread_local! {
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The buffer of an encoding in progress.
pub(super) struct Scratch(Vec<u8>);

/// Runs `write` on this thread's buffer and returns a copy of the result.
pub(super) fn encode(
    write: impl FnOnce(&mut Scratch) -> Result<(), CodecError>,
) -> Result<Vec<u8>, CodecError> {
    // Take the buffer instead of borrowing it, so that a nested encoding gets an empty one and does
    // not panic.
    let mut scratch = Scratch(SCRATCH.take());
    scratch.0.clear();
    let written = write(&mut scratch);
    let bytes = written.map(|()| scratch.0.as_slice().to_vec());
    if scratch.0.capacity() <= KEPT_BYTES {
        SCRATCH.set(scratch.0);
    }
    bytes
}

impl Scratch {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

impl Writer for Scratch {
    // Most writes are of one byte, and would otherwise each call `memcpy`.
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(bytes: &[u8]) -> Vec<u8> {
        let write = |out: &mut Scratch| out.write(bytes).map_err(CodecError::Unencodable);
        encode(write).unwrap()
    }

    #[test]
    fn the_buffer_is_cleared_between_values() {
        assert_eq!(encoded(b"a long one"), b"a long one");
        assert_eq!(encoded(b"short"), b"short");
        let failed = encode(|out| {
            out.write(b"half").map_err(CodecError::Unencodable)?;
            Err(CodecError::Empty)
        });
        assert!(failed.is_err());
        assert_eq!(encoded(b"next"), b"next");
    }

    #[test]
    fn a_nested_encoding_has_its_own_buffer() {
        let outer = encode(|out| {
            out.write(b"outer").map_err(CodecError::Unencodable)?;
            assert_eq!(encoded(b"inner"), b"inner");
            Ok(())
        });
        assert_eq!(outer.unwrap(), b"outer");
    }

    #[test]
    fn a_very_large_buffer_is_not_reused() {
        encoded(&vec![7; KEPT_BYTES + 1]);
        let kept = SCRATCH.take();
        assert!(kept.capacity() <= KEPT_BYTES);
    }
}
