//! The media keys that `[[trunk]]` and `[[domain]]` share.

use std::sync::{Arc, LazyLock};

use holdline_model::media::{DtmfMode, Latching, MediaMode, MediaPolicy, SrtpKeying, SrtpMode};

use crate::error::{InvalidValue, invalid, is_not, nearest};
use crate::reader::{Table, duplicate, keys, ty};

/// The policy is stored in the record of every relayed call, so its lists are short.
const MAX_LIST_LENGTH: usize = 32;

/// The encoding names of common audio codecs. Any other name is accepted with a warning.
const KNOWN_CODECS: &str = "PCMA PCMU G722 G729 OPUS AMR AMR-WB EVS GSM GSM-EFR ILBC SPEEX SILK \
    G723 G728 G7221 G726-16 G726-24 G726-32 G726-40 L16 CLEARMODE RED";

/// Payload formats that accompany a codec, and that every list allows.
const ALWAYS_ALLOWED: [&str; 2] = ["TELEPHONE-EVENT", "CN"];

const MODES: [(&str, MediaMode); 3] =
    [("auto", MediaMode::Auto), ("relay", MediaMode::Relay), ("direct", MediaMode::Direct)];

const SRTP_MODES: [(&str, SrtpMode); 3] =
    [("optional", SrtpMode::Optional), ("required", SrtpMode::Required), ("off", SrtpMode::Off)];

const LATCHING: [(&str, Latching); 4] = [
    ("auto", Latching::Auto),
    ("off", Latching::Off),
    ("nat", Latching::Nat),
    ("roaming", Latching::Roaming),
];

/// The trunks and domains without media keys share one policy.
static DEFAULT_POLICY: LazyLock<Arc<MediaPolicy>> = LazyLock::new(Arc::default);

pub(super) fn read(table: &Table<'_>) -> Arc<MediaPolicy> {
    let mut policy = MediaPolicy::default();
    keys! { table:
        /// Whether media passes through the built-in relay. A call is relayed if either side has
        /// `relay`, and otherwise not if either has `direct`. `auto` relays if the two sides could
        /// not exchange media directly. See `docs/how-to/relay-media.md`.
        media: ty::choice(MODES) => policy.mode;
        /// Whether media on this side is encrypted. `required` offers SRTP and rejects plain RTP,
        /// and `off` does the opposite. `optional` accepts both, and offers SRTP only over TLS.
        srtp: ty::choice(SRTP_MODES) => policy.srtp;
        /// How our SRTP offers exchange keys: in the SDP, which needs TLS to keep them secret, or by
        /// a DTLS handshake. A peer on WebSocket is always offered DTLS.
        srtp_keying: ty::choice([("sdes", SrtpKeying::Sdes), ("dtls", SrtpKeying::Dtls)]) => policy.keying;
        /// How this side receives DTMF digits: as RTP events if it negotiates them, or always by
        /// SIP INFO.
        dtmf: ty::choice([("rfc4733", DtmfMode::Rfc4733), ("info", DtmfMode::Info)]) => policy.dtmf;
        /// Whether this side accepts an INVITE without SDP. With `false`, such a call is relayed, and
        /// the relay makes the offer.
        late_offer: ty::boolean(), or(true);
        /// The allowed audio codecs in order of preference, by their names in SDP, such as `PCMA`,
        /// `PCMU`, `G722` or `opus`. DTMF events and comfort noise are always allowed.
        codecs: ty::list(ty::text("codec name", parse_codec)).length(1..=MAX_LIST_LENGTH), defaults_to("all");
        /// Whether a call is transcoded among Opus, G.722 and G.711 if this side and the other have no
        /// codec in common. Both sides must allow it.
        transcode: ty::boolean(), or(true);
        /// Where the relay sends this side's media: with `off` to the address in its SDP, and with `nat`
        /// to the source of its packets. `roaming` also follows its stream to another host. `auto` is
        /// `roaming` for users, and sends to a trunk's SDP address unless the trunk shows a NAT.
        media_latching: ty::choice(LATCHING) => policy.latching;
        /// The private networks, and the cluster's own hosts, to which the relay may send this side's
        /// media. Other public addresses, the source of its SIP messages and a trunk's `sources` are
        /// always allowed. SIP ports never are. A trunk may also send media from any of these networks
        /// that is at most a /16, or a /32 in IPv6.
        media_networks: ty::list(ty::cidr()).length(0..=MAX_LIST_LENGTH), or_default();
    }
    policy.needs_offer = !late_offer;
    policy.never_transcodes = !transcode;
    policy.networks = media_networks;
    policy.codecs = codecs.unwrap_or_default();
    check_codecs(table, &policy.codecs);
    check_conflicts(table, &policy);
    if policy == **DEFAULT_POLICY { Arc::clone(&DEFAULT_POLICY) } else { Arc::new(policy) }
}

/// Returns the encoding name in upper case. Accepts the usual other names of G.711 and G.729.
fn parse_codec(text: &str) -> Result<String, InvalidValue> {
    let name = text.to_ascii_uppercase();
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.+".contains(&byte);
    if !(1..=32).contains(&name.len()) || !name.bytes().all(is_allowed) {
        let fix = "use its name in SDP without the clock rate, such as PCMA or opus";
        return Err(is_not(text, "a codec name", fix));
    }
    if ALWAYS_ALLOWED.contains(&name.as_str()) {
        return Err(invalid(format!("{text:?} is always allowed"), "remove it from the list"));
    }
    let bare = name.replace(['.', '-', '_'], "");
    let known = match bare.as_str() {
        "ALAW" | "G711A" | "G711ALAW" => Some("PCMA"),
        "ULAW" | "MULAW" | "G711U" | "G711ULAW" => Some("PCMU"),
        "G729A" => Some("G729"),
        "G711" => {
            let problem = format!("{text:?} stands for two codecs");
            return Err(invalid(problem, "list PCMA (A-law), PCMU (µ-law) or both"));
        }
        _ => KNOWN_CODECS.split(' ').find(|known| known.replace('-', "") == bare),
    };
    Ok(known.map_or(name, str::to_owned))
}

fn check_codecs(table: &Table<'_>, codecs: &[String]) {
    for (index, codec) in codecs.iter().enumerate() {
        if codecs.iter().take(index).any(|earlier| earlier == codec) {
            table.error("codecs", duplicate(codec));
        } else if !KNOWN_CODECS.split(' ').any(|known| known == codec) {
            let advice = nearest(codec, KNOWN_CODECS.split(' '))
                .map_or("check its name in the peer's SDP".to_owned(), |intended| {
                    format!("did you mean \"{intended}\"?")
                });
            table.warn(format!("codec \"{codec}\" is not a known audio codec; {advice}"));
        }
    }
}

/// Reports settings that another one would silently disable.
fn check_conflicts(table: &Table<'_>, policy: &MediaPolicy) {
    let needs_relay = [
        ("srtp", "srtp = \"required\"", policy.srtp == SrtpMode::Required),
        ("dtmf", "dtmf = \"info\"", policy.dtmf == DtmfMode::Info),
        ("late_offer", "late_offer = false", policy.needs_offer),
        ("codecs", "a list of codecs", !policy.codecs.is_empty()),
    ];
    for (key, setting, is_set) in needs_relay {
        if is_set && policy.mode == MediaMode::Direct {
            let problem = format!("{setting} needs the relay, which media = \"direct\" disables");
            table.error(key, invalid(problem, format!("remove either {key} or media")));
        }
    }
    if policy.mode == MediaMode::Direct && policy.latching != Latching::Auto {
        let warning = "with media = \"direct\", media_latching applies only to calls whose other \
                       side has media = \"relay\"";
        table.warn(warning.to_owned());
    }
    if policy.srtp == SrtpMode::Off && policy.keying == SrtpKeying::Dtls {
        let problem = "no keys are exchanged with srtp = \"off\"";
        table.error("srtp_keying", invalid(problem, "remove either srtp_keying or srtp"));
    }
}
