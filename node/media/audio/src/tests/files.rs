//! The decoder of files, and the tones.

use holdline_types::audio::Tone;
use proptest::prelude::*;

use super::*;
use crate::file::{FileError, MAX_FILE_BYTES, decode};
use crate::pcm::Pcm;

/// Half a second of 1 kHz in stereo at 44.1 kHz, with ID3 tags, from LAME.
const MP3: &[u8] = include_bytes!("tone.mp3");

fn chunk(id: &[u8], body: &[u8]) -> Vec<u8> {
    [id, &(body.len() as u32).to_le_bytes(), body, &[0][..body.len() % 2]].concat()
}

fn description(tag: u16, channels: u16, rate_hz: u32, bits: u16) -> Vec<u8> {
    let fields = [tag, channels, rate_hz as u16, (rate_hz >> 16) as u16, 0, 0, 0, bits];
    fields.into_iter().flat_map(u16::to_le_bytes).collect()
}

fn wav(description: &[u8], data: &[u8]) -> Vec<u8> {
    let chunks = [chunk(b"LIST", b"odd"), chunk(b"fmt ", description), chunk(b"data", data)];
    chunk(b"RIFF", &[b"WAVE", &chunks.concat()[..]].concat())
}

#[track_caller]
fn assert_half_a_second(file: &[u8], context: &str) {
    let audio = decode(file).unwrap();
    assert_eq!(audio.len(), 8_000, "{context}");
    assert_tone(&audio, 16_000, 1_000.0, context);
    assert_tone(&audio[7_840..], 16_000, 1_000.0, context);
}

#[test]
fn wav_is_decoded_in_every_encoding() {
    type Encode = fn(i16) -> Vec<u8>;
    let encodings: [(u16, Encode, u16, u32); 8] = [
        (1, |sample| vec![(sample / 256 + 128) as u8], 1, 11_026),
        (1, |sample| sample.to_le_bytes().to_vec(), 1, 16_000),
        (1, |sample| (i32::from(sample) << 8).to_le_bytes()[..3].to_vec(), 2, 44_100),
        (1, |sample| (i32::from(sample) << 16).to_le_bytes().to_vec(), 6, 96_000),
        (3, |sample| (f32::from(sample) / 32_768.0).to_le_bytes().to_vec(), 1, 24_000),
        (3, |sample| (f64::from(sample) / 32_768.0).to_le_bytes().to_vec(), 2, 32_000),
        (6, |sample| Encoder::Pcma.encode(&[sample]).unwrap(), 1, 8_000),
        (7, |sample| Encoder::Pcmu.encode(&[sample]).unwrap(), 1, 8_000),
    ];
    for (tag, encode, channels, rate_hz) in encodings {
        let bits = 8 * encode(0).len() as u16;
        let samples = sines(rate_hz, 500, &[(1_000.0, 8_000.0)]).into_iter();
        let data: Vec<u8> =
            samples.flat_map(|sample| encode(sample).repeat(channels.into())).collect();
        let context = format!("format {tag} with {bits} bits");
        assert_half_a_second(&wav(&description(tag, channels, rate_hz, bits), &data), &context);
        let mut extensible = description(0xfffe, channels, rate_hz, bits);
        extensible.extend([[0; 8].as_slice(), &tag.to_le_bytes(), &[0; 14]].concat());
        assert_half_a_second(&wav(&extensible, &data), &context);
    }
}

#[test]
fn a_streamed_wav_is_read_to_its_end() {
    let data = Encoder::Pcmu.encode(&sines(8_000, 500, &[(1_000.0, 8_000.0)])).unwrap();
    for length in [0, 0x7fff_f000, u32::MAX] {
        let mut file = wav(&description(7, 1, 8_000, 8), &[]);
        file.splice(file.len() - 4.., length.to_le_bytes());
        file.extend(&data);
        assert_half_a_second(&file, &length.to_string());
    }
    assert!((8_000..32_000).contains(&decode(&speak("en", "Hello world")).unwrap().len()));
}

#[test]
fn mp3_is_decoded_without_its_tags_and_padding() {
    assert_half_a_second(MP3, "MP3");
}

#[test]
fn a_file_that_cannot_be_played_is_rejected_with_the_reason() {
    let pcm = |channels, rate_hz| description(1, channels, rate_hz, 8);
    let cases = [
        (Vec::new(), FileError::Empty),
        (b"<html>404 Not Found</html>".to_vec(), FileError::UnknownFormat),
        (vec![0; MAX_FILE_BYTES + 1], FileError::TooLarge),
        (wav(&pcm(1, 16_000), &vec![0; 16_000 * 601]), FileError::TooLong),
        (wav(&pcm(1, 8_000), &[]), FileError::Empty),
        (wav(&pcm(0, 8_000), &[0; 8]), FileError::Chunk("fmt")),
        (wav(&pcm(1, 0), &[0; 8]), FileError::Rate(0)),
        (wav(&description(49, 1, 8_000, 0), &[0; 8]), FileError::Encoding { tag: 49, bits: 0 }),
    ];
    for (file, error) in cases {
        assert_eq!(decode(&file).err(), Some(error));
    }
}

#[test]
fn a_tone_has_its_frequencies_and_its_cadence() {
    let audio = Pcm::from_linear(&crate::tone(Tone::RingbackUk)).samples;
    let is_on =
        |part: &[i16]| [400.0, 450.0].iter().all(|hz| amplitude(part, 16_000, *hz) > 2_000.0);
    let cadence: String =
        audio.chunks(3_200).map(|part| if is_on(part) { 'x' } else { '.' }).collect();
    assert_eq!(cadence, "xx.xx..........");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn a_damaged_file_is_decoded_or_rejected(
        is_mp3: bool,
        header in prop::collection::vec((0..60_usize, any::<u8>()), 0..3),
        anywhere in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..20),
        length: prop::sample::Index,
    ) {
        let mut file =
            if is_mp3 { MP3.to_vec() } else { wav(&description(1, 2, 22_050, 16), &[1; 2_000]) };
        header.into_iter().for_each(|(index, byte)| file[index] = byte);
        anywhere.into_iter().for_each(|(index, byte)| *index.get_mut(&mut file) = byte);
        file.truncate(length.index(file.len()) + 1);
        match decode(&file) {
            Ok(audio) => prop_assert!(!audio.is_empty() && audio.len().is_multiple_of(2)),
            Err(error) => prop_assert_eq!(error.to_string().lines().count(), 1),
        }
    }
}

#[test]
fn fuzzed_files_cause_no_panic() {
    let pcm = wav(&description(1, 2, 22_050, 16), &[1; 200]);
    let mulaw = wav(&description(7, 1, 8_000, 8), &[1; 80]);
    holdline_fuzz::bytes(&[pcm, mulaw, MP3.to_vec()], 100, |file| decode(file).is_ok());
}
