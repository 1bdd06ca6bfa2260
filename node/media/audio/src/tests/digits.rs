//! The detection of DTMF tones, against the limits of ITU-T Q.24.

use holdline_types::media::Digit;
use rand::RngExt as _;

use super::*;
use crate::dtmf::Detector;
use crate::pcm::{Pcm, Rate};
use crate::receiver::Gap;

const KEYPAD: &str = "123A456B789C*0#D";
const ROWS: [f64; 4] = [697.0, 770.0, 852.0, 941.0];
const COLUMNS: [f64; 4] = [1_209.0, 1_336.0, 1_477.0, 1_633.0];

#[derive(Clone, Copy, Debug)]
struct Press {
    ms: u32,
    /// The level of the row's and the column's tone, in dBm0.
    levels: [f64; 2],
    /// The factors by which their frequencies are off.
    factors: [f64; 2],
}

const PRESS: Press = Press { ms: 60, levels: [-10.0; 2], factors: [1.0; 2] };

impl Press {
    fn samples(self, rate_hz: u32, key: usize) -> Vec<i16> {
        let nominal = [ROWS[key / 4], COLUMNS[key % 4]];
        let amplitude = |level: f64| 22_800.0 * 10_f64.powf(level / 20.0);
        let tones = [0, 1].map(|n| (nominal[n] * self.factors[n], amplitude(self.levels[n])));
        sines(rate_hz, self.ms, &tones)
    }

    /// Presses every key twice, with pauses of 40 ms or a little more.
    fn keypad(self, rate_hz: u32) -> Vec<i16> {
        let pause = |press: usize| vec![0; rate_hz as usize / 25 + press % 5 * 7];
        let presses = (0..32).flat_map(|press| [self.samples(rate_hz, press / 2), pause(press)]);
        presses.flatten().collect()
    }
}

fn every_key_twice() -> String {
    KEYPAD.chars().flat_map(|key| [key, key]).collect()
}

fn symbol(event: u8) -> char {
    Digit::SYMBOLS.chars().nth(event.into()).unwrap()
}

fn detect(rate: Rate, samples: Vec<i16>) -> String {
    let digits = Detector::new().push(Gap::Unknown, &Pcm { rate, samples });
    digits.into_iter().map(|(event, _)| symbol(event)).collect()
}

#[test]
fn tones_within_the_limits_are_detected_once() {
    let levels = [[-3.5, -3.5], [-25.0, -25.0], [-8.0, -16.0], [-14.0, -10.0]];
    let factors = [[1.015, 1.015], [0.985, 0.985], [1.015, 0.985], [0.985, 1.015]];
    let presses = [40, 900].map(|ms| Press { ms, ..PRESS }).into_iter();
    let presses = presses.chain(levels.map(|levels| Press { levels, ..PRESS }));
    let presses = presses.chain(factors.map(|factors| Press { factors, ..PRESS }));
    let results = presses.map(|press| (press, detect(Rate::Narrow, press.keypad(8_000))));
    let wrong: Vec<_> = results.filter(|(_, digits)| *digits != every_key_twice()).collect();
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn tones_beyond_the_limits_are_ignored() {
    let levels = [[-55.0, -55.0], [-8.0, -23.0], [-20.0, -10.0], [-10.0, -99.0]];
    let factors = [[1.035, 1.0], [0.965, 1.0], [1.0, 1.035], [1.0, 0.965]];
    let presses = [Press { ms: 23, ..PRESS }].into_iter();
    let presses = presses.chain(levels.map(|levels| Press { levels, ..PRESS }));
    let presses = presses.chain(factors.map(|factors| Press { factors, ..PRESS }));
    let results = presses.map(|press| (press, detect(Rate::Narrow, press.keypad(8_000))));
    let wrong: Vec<_> = results.filter(|(_, digits)| !digits.is_empty()).collect();
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn noise_and_a_break_of_10_ms_change_nothing() {
    let mut rng = ChaCha20Rng::seed_from_u64(1);
    let mut samples = PRESS.keypad(8_000);
    // 15 dB below the tones.
    samples.iter_mut().for_each(|sample| *sample += rng.random_range(-2_200..2_200_i16));
    assert_eq!(detect(Rate::Narrow, samples), every_key_twice());
    for start in (400..480).step_by(10) {
        let mut samples = Press { ms: 150, ..PRESS }.samples(8_000, 5);
        samples[start..start + 80].fill(0);
        assert_eq!(detect(Rate::Narrow, samples), "5");
    }
}

#[test]
fn speech_and_music_contain_no_digit() {
    let text = "Hello, who are you calling? All our agents are away; we owe you an hour of our time. \
                Are you aware of how far along we are? Oh no, I already called on Monday morning!";
    for voice in ["en", "en+f2", "en+f3", "en+f4", "en-us+f5", "de+m3", "it+f1"] {
        let speech = crate::file::decode(&speak(voice, text)).unwrap();
        assert_eq!(detect(Rate::Wide, speech), "", "{voice}");
    }
    let note = |step: u32| 220.0 * 2_f64.powf(f64::from(step) / 12.0);
    for root in 0..30 {
        let notes = [root, root + 4, root + 7].map(note);
        let partials = notes.map(|hz| [(hz, 4_000.0), (2.0 * hz, 2_000.0), (3.0 * hz, 1_000.0)]);
        assert_eq!(detect(Rate::Wide, sines(16_000, 100, partials.as_flattened())), "", "{root}");
    }
}

#[test]
fn the_worker_reports_a_digit_once_with_its_timestamp_despite_loss() {
    for codec in CODECS {
        let rate_hz = codec::rate(codec).hz();
        let silence = sines(rate_hz, 200, &[]);
        let audio = [silence.clone(), Press { ms: 200, ..PRESS }.samples(rate_hz, 14), silence];
        let mut sent = packets(codec, 20, &audio.concat());
        let start = sent[10].timestamp;
        sent.remove(15);
        let mut rig = Rig::new(&[AudioLeg { detects_tones: true, ..leg(A, codec) }], &[]);
        rig.stream(20, &sent);
        let [(_, FromAudio::Pressed { digit, .. })] = &rig.messages[..] else {
            panic!("{codec:?}: {:?}", rig.messages)
        };
        assert_eq!((digit.leg, symbol(digit.event)), (A, '#'));
        assert!(digit.timestamp.abs_diff(start) <= format(codec).clock_hz / 25, "{codec:?}");
    }
}
