//! Detects DTMF tones in audio, within the limits of ITU-T Q.24 annex A.
//!
//! The Goertzel algorithm measures the eight frequencies in blocks of 10 ms. A digit needs three blocks
//! in a row, which a tone of 40 ms always fills, and one of 23 ms never does. Speech and music fail
//! because the two tones must hold nearly all the energy, and must be on their frequencies. So short a
//! block cannot show that by its level, so the frequency is taken from the phase of successive blocks.

use std::array;
use std::f32::consts::TAU;
use std::sync::LazyLock;

use crate::pcm::{Framer, Pcm, Rate};
use crate::receiver::Gap;

/// The four rows of the keypad, then its four columns.
const FREQUENCIES_HZ: [f32; 8] = [697.0, 770.0, 852.0, 941.0, 1_209.0, 1_336.0, 1_477.0, 1_633.0];
/// The event codes of the keys (RFC 4733 section 3.2).
const EVENTS: [[u8; 4]; 4] = [[1, 2, 3, 12], [4, 5, 6, 13], [7, 8, 9, 14], [10, 0, 11, 15]];

const BLOCK: usize = 80;
/// The blocks that start a digit, and those without it that end it. A break of 10 ms touches only two.
const BLOCKS: usize = 3;

/// The least mean square of each tone: -36 dBm0.
const MIN_POWER: f32 = 65_000.0;
/// How much stronger the row's tone may be, and the column's. Q.24 asks for 8 and 4 dB; these add 2 dB.
const MAX_TWIST: f32 = 10.0;
const MAX_REVERSE_TWIST: f32 = 4.0;
/// Between the 1.5 % that must be accepted and the 3.5 % that must be rejected.
const MAX_DEVIATION: f32 = 0.023;
/// The least share of the energy that the two tones have in all blocks together, and in each.
const MIN_SHARE: f32 = 0.82;
const MIN_BLOCK_SHARE: f32 = 0.7;
/// The share with which a digit continues.
const MIN_HELD_SHARE: f32 = 0.4;

/// The sine and cosine of each frequency's angle per sample.
static STEPS: LazyLock<[(f32, f32); 8]> =
    LazyLock::new(|| FREQUENCIES_HZ.map(|hz| (TAU * hz / 8_000.0).sin_cos()));

#[derive(Clone, Copy, Debug, Default)]
struct Block {
    /// The real and imaginary part of each frequency. Their squares add up to its mean square.
    tones: [(f32, f32); 8],
    /// The mean square of the samples.
    power: f32,
}

/// The indexes of a key's two frequencies.
type Key = [usize; 2];

impl Block {
    fn measure(samples: &[i16]) -> Self {
        let steps = *STEPS;
        let mut latest = [0.0_f32; 8];
        let mut previous = [0.0_f32; 8];
        let mut energy = 0.0;
        for sample in samples.iter().copied().map(f32::from) {
            energy += sample * sample;
            let next = array::from_fn(|n| sample + 2.0 * steps[n].1 * latest[n] - previous[n]);
            previous = std::mem::replace(&mut latest, next);
        }
        let scale = 2.0_f32.sqrt() / BLOCK as f32;
        let tones = array::from_fn(|n| {
            let (sine, cosine) = steps[n];
            (scale * (latest[n] - cosine * previous[n]), scale * sine * previous[n])
        });
        Self { tones, power: energy / BLOCK as f32 }
    }

    fn power_of(&self, tone: usize) -> f32 {
        let (real, imaginary) = self.tones[tone];
        real * real + imaginary * imaginary
    }

    fn has(&self, [row, column]: Key, share: f32) -> bool {
        self.power_of(row) + self.power_of(column) > (share * self.power).max(MIN_POWER)
    }
}

/// Returns the key whose tones fill the blocks.
fn key_in(blocks: &[Block; BLOCKS]) -> Option<Key> {
    let mean =
        |value: &dyn Fn(&Block) -> f32| blocks.iter().map(value).sum::<f32>() / BLOCKS as f32;
    let powers: [f32; 8] = array::from_fn(|tone| mean(&|block| block.power_of(tone)));
    let strongest =
        |first: usize| (first..first + 4).max_by(|a, b| powers[*a].total_cmp(&powers[*b]));
    let key = [strongest(0)?, strongest(4)?];
    let [row, column] = key.map(|tone| powers[tone]);
    let is_digit = row.min(column) > MIN_POWER
        && row < column * MAX_TWIST
        && column < row * MAX_REVERSE_TWIST
        && row + column > MIN_SHARE * mean(&|block| block.power)
        && blocks.iter().all(|block| block.has(key, MIN_BLOCK_SHARE))
        && key.iter().all(|tone| is_on_frequency(blocks, *tone));
    is_digit.then_some(key)
}

fn is_on_frequency(blocks: &[Block; BLOCKS], tone: usize) -> bool {
    let periods = FREQUENCIES_HZ[tone] * BLOCK as f32 / 8_000.0;
    let phases = blocks.map(|block| block.tones[tone].1.atan2(block.tones[tone].0) / TAU);
    phases.windows(2).all(|pair| {
        let excess = pair[1] - pair[0] - periods;
        (excess - excess.round()).abs() < MAX_DEVIATION * periods
    })
}

#[derive(Debug)]
pub(crate) struct Detector {
    framer: Framer,
    /// The latest blocks, oldest first.
    blocks: [Block; BLOCKS],
    held: Option<Key>,
}

impl Detector {
    pub(crate) fn new() -> Self {
        Self { framer: Framer::new(Rate::Narrow), blocks: Default::default(), held: None }
    }

    /// Returns the event code of each digit that starts, and how many ticks before the end of `pcm`.
    pub(crate) fn push(&mut self, gap: Gap, pcm: &Pcm) -> Vec<(u8, usize)> {
        // Lost audio is left out, so that it does not split a digit in two.
        if let Gap::Pause(ticks) = gap {
            self.framer.push_silence(ticks.min((BLOCKS + 1) * BLOCK));
        }
        self.framer.push(pcm);
        let mut digits = Vec::new();
        while let Some(block) = self.framer.take(BLOCK) {
            self.blocks.rotate_left(1);
            self.blocks[BLOCKS - 1] = Block::measure(&block.samples);
            let blocks = &self.blocks;
            self.held.take_if(|key| !blocks.iter().any(|block| block.has(*key, MIN_HELD_SHARE)));
            if let Some(key) = key_in(blocks)
                && self.held.replace(key) != Some(key)
            {
                digits.push((EVENTS[key[0]][key[1] - 4], BLOCKS * BLOCK + self.framer.ticks()));
            }
        }
        digits
    }
}
