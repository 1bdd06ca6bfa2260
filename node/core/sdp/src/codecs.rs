//! The RTP payload formats of a stream, and their numbers on each leg.
//!
//! A format has the same [`Codec`] on all legs, by which the relay translates its number. It keeps the
//! other party's number wherever the leg's payload map allows that.

use holdline_model::hash::fnv1a;
use holdline_model::media::{Codec, DtmfMode, MediaPolicy, Payload, StreamKind};
use holdline_model::negotiation::{Format, MediaDescription};

use crate::description::Stream;
use crate::privacy::Privacy;

const NARROWBAND_HZ: u32 = 8_000;

/// The payload types that need no `a=rtpmap` (RFC 3551 section 6).
const STATIC: [(u8, &str); 17] = [
    (0, "PCMU/8000"),
    (3, "GSM/8000"),
    (4, "G723/8000"),
    (5, "DVI4/8000"),
    (6, "DVI4/16000"),
    (7, "LPC/8000"),
    (8, "PCMA/8000"),
    (9, "G722/8000"),
    (10, "L16/44100/2"),
    (11, "L16/44100"),
    (12, "QCELP/8000"),
    (13, "CN/8000"),
    (15, "G728/8000"),
    (18, "G729/8000"),
    (26, "JPEG/90000"),
    (31, "H261/90000"),
    (34, "H263/90000"),
];

/// The further codecs that an offer of our own can name, with their usual numbers.
const DYNAMIC: [(u8, &str); 4] =
    [(111, "opus/48000/2"), (96, "AMR-WB/16000"), (97, "AMR/8000"), (98, "iLBC/8000")];

/// The parameters of `a=fmtp` that make another format of a codec, each with its default.
const VARIANTS: [(&str, &str, &str); 8] = [
    ("AMR", "octet-align", "0"),
    ("AMR-WB", "octet-align", "0"),
    ("AV1", "profile", "0"),
    ("G7221", "bitrate", ""),
    ("H264", "packetization-mode", "0"),
    ("H264", "profile-level-id", "42"),
    ("H265", "profile-id", "1"),
    ("VP9", "profile-id", "0"),
];

/// Formats that protect the headers of other packets, which the relay changes.
const FEC: [&str; 4] = ["ULPFEC", "PARITYFEC", "FLEXFEC", "FLEXFEC-03"];

/// Returns a format with these attributes.
fn described(number: u8, mut attributes: Vec<(String, String)>) -> Format {
    // A static type goes by its number, whatever name its peer has given it.
    if let Some(assigned) = assigned(number) {
        attributes.retain(|(name, _)| name != "rtpmap");
        attributes.insert(0, ("rtpmap".to_owned(), assigned.to_owned()));
    }
    let payload = Payload { number, codec: Codec::Other(0), clock_hz: NARROWBAND_HZ };
    let mut format = Format { payload, attributes };
    let rate = format.attribute("rtpmap").and_then(|rtpmap| rtpmap.split('/').nth(1));
    let clock_hz = rate.and_then(|rate| rate.parse::<u32>().ok()).filter(|hz| *hz > 0);
    format.payload.clock_hz = clock_hz.unwrap_or(NARROWBAND_HZ);
    format.payload.codec = codec(&format);
    format
}

fn assigned(number: u8) -> Option<&'static str> {
    STATIC.iter().find(|format| format.0 == number).map(|format| format.1)
}

fn codec(format: &Format) -> Codec {
    let name = format.name();
    let channels = format.attribute("rtpmap").and_then(|rtpmap| rtpmap.split('/').nth(2));
    let channels = channels.unwrap_or("1");
    match (name.as_str(), channels) {
        ("PCMU", "1") => Codec::Pcmu,
        ("PCMA", "1") => Codec::Pcma,
        ("G722", "1") => Codec::G722,
        // Opus always names two channels, but some peers omit them.
        ("OPUS", _) => Codec::Opus,
        ("TELEPHONE-EVENT", _) => Codec::Events,
        ("CN", _) => Codec::ComfortNoise,
        ("RED", _) => Codec::Red,
        ("RTX", _) => Codec::Rtx(0),
        ("", _) => Codec::Other(format.payload.number.into()),
        _ => {
            let mut identity = format!("{name}/{channels}");
            for (_, key, default) in VARIANTS.into_iter().filter(|variant| variant.0 == name) {
                let value = parameter(format, key).unwrap_or(default);
                // The two sides may have different levels of one profile.
                let profile = value.get(..2).filter(|_| key == "profile-level-id");
                identity.extend([";", profile.unwrap_or(value)]);
            }
            Codec::Other(fnv1a(identity.to_ascii_uppercase().as_bytes()) as u32)
        }
    }
}

fn parameter<'a>(format: &'a Format, key: &str) -> Option<&'a str> {
    let mut all = format.attribute("fmtp")?.split(';').filter_map(|pair| pair.split_once('='));
    all.find(|(name, _)| name.trim().eq_ignore_ascii_case(key)).map(|(_, value)| value.trim())
}

/// Returns whether a format carries media by itself.
pub(crate) const fn is_codec(format: &Format) -> bool {
    matches!(
        format.payload.codec,
        Codec::Pcmu | Codec::Pcma | Codec::G722 | Codec::Opus | Codec::Other(_)
    )
}

pub(crate) fn is_event(format: &Format) -> bool {
    format.payload.codec == Codec::Events
}

/// Returns whether the relay can send a peer with the format `to` what it receives as `from`.
pub(crate) fn converts(from: &Format, to: &Format) -> bool {
    from.payload.is_same(to.payload) || (is_g711(from) && is_g711(to))
}

pub(crate) const fn is_g711(format: &Format) -> bool {
    matches!(format.payload.codec, Codec::Pcmu | Codec::Pcma)
        && format.payload.clock_hz == NARROWBAND_HZ
}

pub(crate) fn is_allowed(format: &Format, policy: &MediaPolicy) -> bool {
    policy.codecs.is_empty()
        || matches!(format.payload.codec, Codec::Events | Codec::ComfortNoise)
        || policy.codecs.contains(&format.name())
}

/// Returns the payload types of a stream, each once.
pub(crate) fn numbers(stream: &Stream) -> Vec<u8> {
    let mut numbers = Vec::new();
    for number in stream.formats.split(' ').filter_map(|number| number.parse::<u8>().ok()) {
        if number < 128 && stream.is_rtp() && !numbers.contains(&number) {
            numbers.push(number);
        }
    }
    numbers
}

/// Returns the formats of a peer's stream that the relay can carry and the peer's policy allows.
pub(crate) fn read(stream: &Stream, policy: &MediaPolicy, privacy: &Privacy) -> Vec<Format> {
    let of_number = |number| described(number, privacy.format_attributes(stream, number));
    let mut formats: Vec<Format> = numbers(stream).into_iter().map(of_number).collect();
    let payloads: Vec<Payload> = formats.iter().map(|format| format.payload).collect();
    for format in &mut formats {
        let number = parameter(format, "apt").and_then(|number| number.parse::<u8>().ok());
        let repeated = payloads.iter().find(|payload| Some(payload.number) == number);
        if let (Codec::Rtx(_), Some(Codec::Other(hash))) =
            (format.payload.codec, repeated.map(|payload| payload.codec))
        {
            format.payload.codec = Codec::Rtx(hash);
        }
    }
    formats.retain(|format| {
        // Video has redundancy only as an envelope for FEC.
        let is_envelope = stream.media == "video" && format.payload.codec == Codec::Red;
        !(is_envelope || FEC.contains(&format.name().as_str()))
            && (stream.kind != Some(StreamKind::Audio) || is_allowed(format, policy))
    });
    formats
}

/// Returns the audio codec with this encoding name, if an offer of our own can have it.
pub(crate) fn named(wanted: &str) -> Option<Format> {
    let known = STATIC.iter().chain(&DYNAMIC).map(|(number, rtpmap)| {
        described(*number, vec![("rtpmap".to_owned(), (*rtpmap).to_owned())])
    });
    known.filter(is_codec).find(|format| format.name().eq_ignore_ascii_case(wanted))
}

/// Appends the laws of G.711 that a list lacks, as far as the policy allows them.
pub(crate) fn add_g711(formats: &mut Vec<Format>, policy: &MediaPolicy) {
    for law in [8, 0].map(|number| described(number, Vec::new())) {
        if !has_number(formats, law.payload.number) && is_allowed(&law, policy) {
            formats.push(law);
        }
    }
}

/// Appends narrowband events, unless a list has them.
pub(crate) fn add_events(formats: &mut Vec<Format>) {
    add_events_at(formats, NARROWBAND_HZ);
}

/// Appends narrowband events, and those at the clock rate of Opus if a list has it (RFC 4733 section 2.1).
pub(crate) fn add_events_for_all(formats: &mut Vec<Format>) {
    add_events(formats);
    let decodable = formats.iter().map(|format| format.payload).filter(|one| one.is_decodable());
    if let Some(clock_hz) = decodable.map(|payload| payload.clock_hz).max() {
        add_events_at(formats, clock_hz);
    }
}

fn add_events_at(formats: &mut Vec<Format>, clock_hz: u32) {
    if formats.iter().any(|format| is_event(format) && format.payload.clock_hz == clock_hz) {
        return;
    }
    let rtpmap = format!("telephone-event/{clock_hz}");
    let attributes = [("rtpmap", rtpmap.as_str()), ("fmtp", "0-16")];
    let attributes = attributes.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let free = (101..128).chain(96..101).find(|number| !has_number(formats, *number));
    formats.extend(free.map(|number| described(number, attributes.into())));
}

/// Returns the formats that a peer is offered for a stream. `map` has the payload types that the peer
/// already knows.
pub(crate) fn offer(
    source: &MediaDescription,
    policy: &MediaPolicy,
    map: &[Payload],
) -> Vec<Format> {
    let mut formats = source.formats.clone();
    if source.kind == Some(StreamKind::Audio) {
        if formats.iter().any(is_g711) {
            add_g711(&mut formats, policy);
        }
        // A peer that is offered events stops listening for tones, which may be all that it gets.
        if formats.iter().any(is_event) {
            add_events(&mut formats);
        }
        formats.retain(|format| is_allowed(format, policy));
        let clocks = clocks(&formats);
        formats.retain(|format| {
            let clock_hz = format.payload.clock_hz;
            (clock_hz == NARROWBAND_HZ || clocks.contains(&clock_hz))
                && !(is_event(format) && policy.dtmf == DtmfMode::Info)
        });
        sort(&mut formats, policy);
    }
    let numbers = assign(&formats, map);
    let numbered = formats.into_iter().zip(numbers);
    renumbered(numbered.filter_map(|(format, number)| Some((format, number?))).collect())
}

/// Removes from an offer the law of G.711 that we have added, if the leg already does without it. A refresh
/// would otherwise change the session (RFC 4028 section 7.4), and could start a needless conversion.
pub(crate) fn keep_law(offer: &mut Vec<Format>, source: &[Format], in_effect: &[Format]) {
    let is_shared =
        |law: &Format| is_g711(law) && has_format(source, law) && has_format(in_effect, law);
    if offer.iter().any(is_shared) {
        offer.retain(|format| {
            !is_g711(format) || has_format(source, format) || has_format(in_effect, format)
        });
    }
}

/// Returns a number for each format: its static one, or the one that the leg knows it by, or the other
/// party's, or else any that the leg has never used.
fn assign(formats: &[Format], map: &[Payload]) -> Vec<Option<u8>> {
    let mut numbers = vec![None; formats.len()];
    for choice in 0..3 {
        for (at, format) in formats.iter().enumerate() {
            let own = format.payload;
            let is_free = |number: &u8| !numbers.contains(&Some(*number));
            let is_new =
                |number: &u8| is_free(number) && map.iter().all(|old| old.number != *number);
            let known = map.iter().filter(|old| old.is_same(own)).map(|old| old.number);
            let number = match choice {
                0 if assigned(own.number).is_some() => Some(own.number),
                0 => known.filter(is_free).min_by_key(|number| *number != own.number),
                1 => Some(own.number).filter(is_new),
                // A format without a name means nothing under another number.
                _ => (96..128).chain(35..64).find(is_new).filter(|_| !format.name().is_empty()),
            };
            numbers[at] = numbers[at].or(number);
        }
    }
    numbers
}

/// Returns the formats with which the `offered` ones are answered, under the numbers of the offer.
pub(crate) fn answer(
    source: &MediaDescription,
    offered: &[Format],
    policy: &MediaPolicy,
) -> Vec<Format> {
    let mut chosen: Vec<(Format, u8)> = Vec::new();
    for format in source.formats.iter().filter(|format| !is_event(format)) {
        let mut unused = offered
            .iter()
            .filter(|other| chosen.iter().all(|(_, number)| *number != other.payload.number));
        let same = unused.clone().filter(|other| other.payload.is_same(format.payload));
        let same = same.min_by_key(|other| {
            let has_other_parameters = other.attribute("fmtp") != format.attribute("fmtp");
            (other.payload.number != format.payload.number, has_other_parameters)
        });
        let next = match same {
            Some(other) => Some((format.clone(), other.payload.number)),
            None => unused
                .find(|other| converts(format, other) && !has_format(&source.formats, other))
                .map(|other| (other.clone(), other.payload.number)),
        };
        chosen.extend(next);
    }
    let mut formats = renumbered(chosen);
    if source.kind == Some(StreamKind::Audio) {
        sort(&mut formats, policy);
        if source.formats.iter().any(is_event) && policy.dtmf == DtmfMode::Rfc4733 {
            let events = events(offered, &formats);
            formats.extend(events);
        }
    }
    formats
}

/// Returns the formats of a peer's answer that we have offered.
pub(crate) fn accepted(answered: Vec<Format>, offered: &[Format]) -> Vec<Format> {
    let matched = answered.into_iter().filter_map(|mut format| {
        let Payload { number, clock_hz, .. } = format.payload;
        let encoding = format.name();
        // Either side may omit the name or the parameters of a format if the number is the same.
        match offered.iter().find(|other| other.payload.number == number) {
            Some(other) if encoding.is_empty() => format = other.clone(),
            Some(other) if other.name().is_empty() => format.payload = other.payload,
            Some(other) if other.name() == encoding && other.payload.clock_hz == clock_hz => {
                format.payload = other.payload;
            }
            Some(_) | None => {}
        }
        let is_offered =
            has_format(offered, &format) || (is_event(&format) && offered.iter().any(is_event));
        is_offered.then_some((format, number))
    });
    renumbered(matched.collect())
}

/// Records in a leg's payload map what the dynamic types of a stream mean.
pub(crate) fn remember(map: &mut Vec<(u8, Payload)>, stream: usize, formats: &[Format]) {
    let stream = stream as u8;
    for payload in formats.iter().map(|format| format.payload) {
        match map.iter_mut().find(|known| known.0 == stream && known.1.number == payload.number) {
            // A peer may break the rule, and then means what it has written last.
            Some(known) => known.1 = payload,
            None if assigned(payload.number).is_none() => map.push((stream, payload)),
            None => {}
        }
    }
}

/// Gives each format its new number, also where another one refers to it. A format that refers to one
/// that is missing is removed.
fn renumbered(formats: Vec<(Format, u8)>) -> Vec<Format> {
    let numbers: Vec<(u8, u8)> =
        formats.iter().map(|(format, number)| (format.payload.number, *number)).collect();
    let renumber = |text: &str| {
        let old = text.trim().parse::<u8>().ok()?;
        numbers.iter().find(|pair| pair.0 == old).map(|pair| pair.1.to_string())
    };
    let in_retransmission = |pair: &str| match pair.split_once('=') {
        Some((key, value)) if key.trim().eq_ignore_ascii_case("apt") => {
            Some(format!("{key}={}", renumber(value)?))
        }
        Some(_) | None => Some(pair.to_owned()),
    };
    let all = formats.into_iter().filter_map(|(mut format, number)| {
        format.payload.number = number;
        for (_, value) in format.attributes.iter_mut().filter(|attribute| attribute.0 == "fmtp") {
            if format.payload.codec == Codec::Red {
                *value = value.split('/').map(renumber).collect::<Option<Vec<_>>>()?.join("/");
            } else if let Codec::Rtx(_) = format.payload.codec {
                let pairs = value.split(';').map(in_retransmission);
                *value = pairs.collect::<Option<Vec<_>>>()?.join(";");
            }
        }
        Some(format)
    });
    all.collect()
}

/// Returns the offered event formats for the clock rates of `codecs`, in their order. If there is none
/// for these, one with another rate is better than none.
fn events(offered: &[Format], codecs: &[Format]) -> Vec<Format> {
    let all = || offered.iter().filter(|format| is_event(format));
    let with_clock = |hz: u32| all().find(|format| format.payload.clock_hz == hz);
    let mut events = Vec::new();
    for format in clocks(codecs).into_iter().filter_map(with_clock) {
        if !has_format(&events, format) {
            events.push(format.clone());
        }
    }
    if events.is_empty() {
        events.extend(with_clock(NARROWBAND_HZ).or_else(|| all().next()).cloned());
    }
    events
}

fn clocks(formats: &[Format]) -> Vec<u32> {
    let codecs = formats.iter().filter(|format| is_codec(format));
    codecs.map(|format| format.payload.clock_hz).collect()
}

/// Puts the codecs first, in the order of the policy if it has one.
pub(crate) fn sort(formats: &mut [Format], policy: &MediaPolicy) {
    formats.sort_by_cached_key(|format| {
        let name = format.name();
        let rank = policy.codecs.iter().position(|allowed| *allowed == name);
        (is_event(format), format.payload.codec == Codec::ComfortNoise, rank)
    });
}

pub(crate) fn has_format(formats: &[Format], wanted: &Format) -> bool {
    formats.iter().any(|format| format.payload.is_same(wanted.payload))
}

fn has_number(formats: &[Format], number: u8) -> bool {
    formats.iter().any(|format| format.payload.number == number)
}
