//! The RTP payload formats of a stream.
//!
//! The relay changes payload types only between the two laws of G.711, and for RTP events. Every
//! other format therefore keeps the number that the party that receives it has chosen.

use holdline_model::media::{DtmfMode, MediaPolicy, StreamKind};

use crate::description::Stream;

const EVENTS: &str = "TELEPHONE-EVENT";
const NARROWBAND_HZ: u32 = 8_000;

/// Formats that repair other packets. They rely on the SSRCs that we hide.
const REPAIRS: [&str; 5] = ["RTX", "RED", "ULPFEC", "FLEXFEC", "FLEXFEC-03"];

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

#[derive(Clone, Debug)]
pub(crate) struct Format {
    pub(crate) number: u8,
    /// The encoding name in upper case. Empty if it is unknown.
    name: String,
    pub(crate) clock_hz: u32,
    /// The values of `a=rtpmap` and `a=fmtp` after the number.
    pub(crate) rtpmap: Option<String>,
    pub(crate) fmtp: Option<String>,
}

impl Format {
    fn new(number: u8, rtpmap: Option<&str>, fmtp: Option<&str>) -> Self {
        // The other party goes by the number of a static type, whatever name its peer has given it.
        let assigned = STATIC.iter().find(|format| format.0 == number).map(|format| format.1);
        let rtpmap = assigned.or(rtpmap);
        let mut fields = rtpmap.unwrap_or_default().split('/');
        let name = fields.next().unwrap_or_default().to_ascii_uppercase();
        let clock_hz = fields.next().and_then(|field| field.parse().ok()).filter(|hz| *hz > 0);
        let [rtpmap, fmtp] = [rtpmap, fmtp].map(|text| text.map(str::to_owned));
        Self { number, name, clock_hz: clock_hz.unwrap_or(NARROWBAND_HZ), rtpmap, fmtp }
    }

    pub(crate) fn is_event(&self) -> bool {
        self.name == EVENTS
    }

    /// Returns whether the format carries media by itself.
    pub(crate) fn is_codec(&self) -> bool {
        !matches!(self.name.as_str(), EVENTS | "CN" | "RED")
    }

    fn is_same(&self, other: &Self) -> bool {
        if self.name.is_empty() || other.name.is_empty() {
            return self.number == other.number && !self.is_event() && !other.is_event();
        }
        (&self.name, self.clock_hz) == (&other.name, other.clock_hz)
    }

    /// Returns the G.711 format into which the relay can convert this one.
    fn other_law(&self) -> Option<Self> {
        match (self.number, self.name.as_str()) {
            (0, "PCMU") => Some(Self::new(8, None, None)),
            (8, "PCMA") => Some(Self::new(0, None, None)),
            _ => None,
        }
    }

    fn is_allowed(&self, policy: &MediaPolicy) -> bool {
        policy.codecs.is_empty()
            || matches!(self.name.as_str(), EVENTS | "CN")
            || policy.codecs.contains(&self.name)
    }
}

/// Returns the formats of a stream, each once.
fn listed(stream: &Stream) -> Vec<Format> {
    let numbers = stream.formats.split(' ').filter_map(|number| number.parse::<u8>().ok());
    let mut formats: Vec<Format> = Vec::new();
    for number in numbers.filter(|number| *number < 128 && stream.is_rtp()) {
        let value = |name| {
            let mut values = stream.values(name).filter_map(|value| value.split_once(' '));
            values.find(|(of, _)| of.parse() == Ok(number)).map(|(_, value)| value)
        };
        if !has_number(&formats, number) {
            formats.push(Format::new(number, value("rtpmap"), value("fmtp")));
        }
    }
    formats
}

/// Returns the name of the first codec of a stream that the other stream also lists.
pub(crate) fn first_common(stream: &Stream, other: &Stream) -> Option<String> {
    let others = listed(other);
    let is_common =
        |format: &Format| format.is_codec() && others.iter().any(|other| format.is_same(other));
    listed(stream).into_iter().find(is_common).map(|format| format.name)
}

/// Returns the formats of a peer's stream that its own policy allows.
pub(crate) fn allowed(stream: &Stream, policy: &MediaPolicy) -> Vec<Format> {
    let mut formats = listed(stream);
    formats.retain(|format| match stream.kind {
        Some(StreamKind::Audio) => format.is_allowed(policy),
        _ => !REPAIRS.contains(&format.name.as_str()),
    });
    formats
}

/// Returns the formats that a peer with the policy `to` is offered for the other party's stream.
pub(crate) fn offer(source: &Stream, from: &MediaPolicy, to: &MediaPolicy) -> Vec<Format> {
    let mut formats = allowed(source, from);
    if source.kind != Some(StreamKind::Audio) {
        return formats;
    }
    let laws: Vec<_> = formats.iter().filter_map(Format::other_law).collect();
    extend(&mut formats, laws);
    formats.retain(|format| format.is_allowed(to));
    let clocks = clocks(&formats);
    formats.retain(|format| {
        format.is_codec() || format.clock_hz == NARROWBAND_HZ || clocks.contains(&format.clock_hz)
    });
    if to.dtmf == DtmfMode::Info {
        formats.retain(|format| !format.is_event());
    } else if !formats.iter().any(|format| format.is_event() && format.clock_hz == NARROWBAND_HZ) {
        let taken = listed(source);
        let free = (101..128).chain(96..101).find(|number| !has_number(&taken, *number));
        formats.extend(
            free.map(|number| Format::new(number, Some("telephone-event/8000"), Some("0-16"))),
        );
    }
    sort(&mut formats, to);
    formats
}

/// Returns the formats with which a peer's `offer` is answered, given the other party's answer.
pub(crate) fn answer(
    source: &Stream,
    from: &MediaPolicy,
    offer: &Stream,
    to: &MediaPolicy,
) -> Vec<Format> {
    let offered = allowed(offer, to);
    let mut formats = Vec::new();
    let is_offered = |format: &Format| offered.iter().any(|other| other.is_same(format));
    let chosen = allowed(source, from).into_iter().filter(|format| !format.is_event());
    let chosen = chosen.filter_map(|format| {
        if is_offered(&format) { Some(format) } else { format.other_law().filter(is_offered) }
    });
    extend(&mut formats, chosen);
    if offer.kind == Some(StreamKind::Audio) {
        sort(&mut formats, to);
        let events = events(&offered, &formats, to);
        formats.extend(events);
    }
    formats
}

/// The payload types of one peer's stream, as [`holdline_model::media::Endpoint`] has them.
#[derive(Debug, Default)]
pub(crate) struct Payloads {
    pub(crate) receives: Vec<(u8, u32)>,
    pub(crate) sends: Vec<(u8, u32)>,
    pub(crate) sends_events: Vec<u8>,
    pub(crate) receives_events: Option<(u8, u32)>,
}

impl Payloads {
    /// Returns what a peer has agreed on. `other` is the stream that it was told of, with that
    /// party's policy. The record does not say which of the two was the offer, so this holds for both.
    pub(crate) fn agreed(
        own: &Stream,
        policy: &MediaPolicy,
        other: Option<(&Stream, &MediaPolicy)>,
    ) -> Self {
        let own_formats = allowed(own, policy);
        let (other, other_policy) = other.unwrap_or((own, policy));
        let mut sends = answer(other, other_policy, own, policy);
        sends.retain(|format| !format.is_event());
        let mut receives = own_formats.clone();
        receives.retain(|format| sends.iter().any(|sent| sent.is_same(format)));
        let laws = receives
            .iter()
            .filter_map(Format::other_law)
            .filter(|format| format.is_allowed(policy));
        extend(&mut sends, receives.iter().cloned().chain(laws));

        let events = events(&own_formats, &receives, policy);
        let any_events = own_formats.iter().cloned().chain(offer(other, other_policy, policy));
        extend(&mut sends, any_events.filter(Format::is_event));
        let pair = |format: &Format| (format.number, format.clock_hz);
        Self {
            receives: receives.iter().chain(&events).map(pair).collect(),
            sends_events: sends
                .iter()
                .filter(|format| format.is_event())
                .map(|format| format.number)
                .collect(),
            sends: sends.iter().map(pair).collect(),
            receives_events: events.first().map(pair),
        }
    }
}

/// Returns a peer's event formats for the clock rates of `codecs`, in their order. If it has none
/// for these, one with another rate is better than none.
fn events(own: &[Format], codecs: &[Format], policy: &MediaPolicy) -> Vec<Format> {
    let is_usable = |format: &&Format| {
        format.is_event() && policy.dtmf == DtmfMode::Rfc4733 && !has_number(codecs, format.number)
    };
    let with_clock =
        |hz| own.iter().filter(is_usable).find(|format| format.clock_hz == hz).cloned();
    let mut events = Vec::new();
    extend(&mut events, clocks(codecs).into_iter().filter_map(with_clock));
    if events.is_empty() {
        events.extend(with_clock(NARROWBAND_HZ).or_else(|| own.iter().find(is_usable).cloned()));
    }
    events
}

fn clocks(formats: &[Format]) -> Vec<u32> {
    formats.iter().filter(|format| format.is_codec()).map(|format| format.clock_hz).collect()
}

/// Puts the codecs first, in the order of the policy if it has one.
fn sort(formats: &mut [Format], policy: &MediaPolicy) {
    let rank = |format: &Format| policy.codecs.iter().position(|name| *name == format.name);
    formats.sort_by_key(|format| {
        (format.is_event(), !format.is_codec() && format.name != "RED", rank(format))
    });
}

/// Appends the formats whose numbers are still free.
fn extend(formats: &mut Vec<Format>, more: impl IntoIterator<Item = Format>) {
    for format in more {
        if !has_number(formats, format.number) {
            formats.push(format);
        }
    }
}

fn has_number(formats: &[Format], number: u8) -> bool {
    formats.iter().any(|format| format.number == number)
}
