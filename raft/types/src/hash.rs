//! Stable, non-cryptographic hashes.
//!
//! Nodes must agree on these values (for example on the slot of a call), so they cannot change
//! between versions. They do not resist deliberately chosen collisions.

use std::hash::Hasher as _;

use fnv::FnvHasher;

/// A SHA-256 hash, for the values that must resist collisions.
pub type Sha256Hash = [u8; 32];

/// Returns the 64-bit FNV-1a hash of `bytes`.
#[must_use]
pub fn fnv1a(bytes: &[u8]) -> u64 {
    fnv1a_extend(FnvHasher::default().finish(), bytes)
}

/// Returns the FNV-1a hash of the input that produced `hash`, followed by `bytes`.
#[must_use]
pub fn fnv1a_extend(hash: u64, bytes: &[u8]) -> u64 {
    let mut hasher = FnvHasher::with_key(hash);
    hasher.write(bytes);
    hasher.finish()
}

/// Hashes an integer so that every input bit affects every output bit. This is the SplitMix64
/// finalizer, which is a bijection: different inputs never collide.
#[must_use]
pub const fn mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_match_the_published_test_vectors() {
        assert_eq!(fnv1a(b""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fnv1a(b"foobar"), 0x8594_4171_f739_67e8);
        assert_eq!(fnv1a_extend(fnv1a(b"foo"), b"bar"), fnv1a(b"foobar"));
        // The first output of SplitMix64 with seed 0.
        assert_eq!(mix(0x9e37_79b9_7f4a_7c15), 0xe220_a839_7b1d_cdaf);
    }
}
