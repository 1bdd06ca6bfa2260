//! Seeded mutation fuzzing, for the tests of everything that parses outside input.
//!
//! By default every run uses the same seeds. `HOLDLINE_FUZZ=60` runs 60 times as many cases,
//! `HOLDLINE_FUZZ_SECONDS=15` sets a minimum duration, and `HOLDLINE_FUZZ_SEED` sets the first seed.
//! `make fuzz` runs the tests that `.ci/fuzz` lists with new seeds.

mod mutation;
mod rng;

pub use mutation::mutate;
pub use rng::{Case, FuzzRng, first_seed, seeds};

/// Passes each sample to `accepts`, and then about `cases` mutations of them.
///
/// # Panics
/// If `accepts` panics, or returns false for a sample: mutations of a sample that is rejected would
/// not get far into the parser.
pub fn bytes(samples: &[impl AsRef<[u8]>], cases: u64, mut accepts: impl FnMut(&[u8]) -> bool) {
    let corpus: Vec<Vec<u8>> = samples.iter().map(|sample| sample.as_ref().to_vec()).collect();
    for sample in &corpus {
        assert!(accepts(sample), "a sample is rejected: {}", sample.escape_ascii());
    }
    for seed in seeds(cases) {
        let mut rng = FuzzRng::new(seed);
        let mut input = corpus[rng.below(corpus.len())].clone();
        if rng.once_in(2) {
            mutate(&mut rng, &mut input, &corpus);
        } else {
            mutation::change_values(&mut rng, &mut input);
        }
        let _case = Case { seed, bytes: &input };
        accepts(&input);
    }
}

/// Like [`bytes`], for a parser of text. Invalid UTF-8 becomes U+FFFD.
///
/// # Panics
/// See [`bytes`].
pub fn text(samples: &[impl AsRef<[u8]>], cases: u64, mut accepts: impl FnMut(&str) -> bool) {
    bytes(samples, cases, |input| accepts(&String::from_utf8_lossy(input)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "out of range")]
    fn finds_a_length_that_is_trusted() {
        bytes(&[b"\x03abc"], 500, |input| {
            input
                .split_first()
                .is_some_and(|(length, rest)| rest[..usize::from(*length)] == *b"abc")
        });
    }

    #[test]
    #[should_panic(expected = "a sample is rejected")]
    fn a_sample_must_be_valid() {
        text(&["1", "one"], 1, |input| input.parse::<u8>().is_ok());
    }
}
