//! How one stream reaches one peer: its profile, keys, ICE and RTCP multiplexing.

use std::net::SocketAddr;

use holdline_model::hash::fnv1a;
use holdline_model::media::{Fingerprint, SrtpKeying, SrtpMode, StreamKind};
use holdline_model::negotiation::{
    Ice, Keying, MediaDescription, Negotiation, PeerStream, RemoteKeys, SdpError, StreamTransport,
};

use crate::description::{self, PLACEHOLDER_PORT, Stream};
use crate::party::Party;
use crate::privacy::{MAX_LABEL_BYTES, is_token};
use crate::sdes::{self, PeerCrypto};

/// The protection that a media description asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offered {
    /// None.
    Plain,
    /// SDES keys on a plain profile, which the answerer may ignore (RFC 8643).
    BestEffort,
    /// SRTP with keys in the SDP (RFC 4568).
    Sdes,
    /// SRTP with keys from a handshake (RFC 5763).
    Dtls,
}

/// The hash functions of fingerprints, in order of preference.
const HASHES: [&str; 5] = ["sha-256", "sha-384", "sha-512", "sha-224", "sha-1"];

/// What we accept of the protection in a peer's SDP.
#[derive(Debug)]
pub(crate) enum Protection {
    Plain,
    Sdes(PeerCrypto),
    Dtls { is_client: bool, peer: Fingerprint },
}

/// Returns the transport of a peer's stream as we describe it, without `mid`, and the peer's keys.
/// `before` is the stream as it was agreed, and `ours` our offer if the peer answers.
pub(crate) fn accept(
    party: Party<'_>,
    stream: &Stream,
    before: Option<&PeerStream>,
    ours: Option<&StreamTransport>,
) -> Result<(StreamTransport, RemoteKeys), SdpError> {
    let known = before.and_then(|before| before.remote.as_ref().ok());
    // A refresh may repeat an answer whose key or candidates we have ignored, which is no change for its
    // sender (RFC 3264 section 8). A stream that works without them therefore stays so at its address.
    let address = stream.address().map(|address| SocketAddr::new(address, stream.port));
    let is_alike = before.is_some_and(|before| before.description.kind == stream.kind);
    let unmoved = known.filter(|known| ours.is_none() && is_alike && known.rtp == address);
    let stays_plain = unmoved.is_some_and(|known| known.keys == RemoteKeys::None);
    let protection = match ours {
        Some(ours) => answered(stream, &ours.keying, party.srtp())?,
        None if stays_plain && offered(stream) == Offered::BestEffort => Protection::Plain,
        None => protection(stream, party.srtp())?,
    };
    let (keying, keys) = match protection {
        Protection::Plain => (Keying::Plain, RemoteKeys::None),
        Protection::Sdes(peer) => (Keying::Sdes(vec![peer.crypto]), RemoteKeys::Sdes(peer.text)),
        Protection::Dtls { is_client, peer } => {
            let keys = RemoteKeys::Dtls(peer);
            // A later offer leaves the choice to us, and we keep our role (RFC 8842 section 5.3).
            let is_open = stream.value("setup").is_some_and(|setup| setup == "actpass");
            let kept = before.filter(|_| is_open && known.is_some_and(|known| known.keys == keys));
            let keying = kept.map(|before| before.description.transport.keying.clone());
            (keying.unwrap_or(Keying::Dtls { is_client: Some(is_client) }), keys)
        }
    };
    let has = |name| stream.is_rtp() && stream.value(name).is_some();
    // Neither of two lite agents sends checks (RFC 8445 section 6.1.1), and an answer cannot add ICE.
    let has_ice = has("ice-ufrag")
        && !has("ice-lite")
        && !has("ice-mismatch")
        && ours.is_none_or(|ours| ours.ice == Ice::Lite);
    // Nothing rewrites the SDP on a WebSocket, or between peers whose checks have already succeeded.
    let is_intact = party.is_browser()
        || known.is_some_and(|known| known.ice_user == ice_user(stream))
        || has_default_candidate(stream);
    let ice = match has_ice {
        true if is_intact && unmoved.is_none_or(|known| known.ice_user.is_some()) => Ice::Lite,
        true if !is_intact && ours.is_none() => Ice::Mismatch,
        true | false => Ice::Off,
    };
    let rtcp_mux = has("rtcp-mux") && ours.is_none_or(|ours| ours.rtcp_mux);
    Ok((StreamTransport { keying, ice, rtcp_mux, ..StreamTransport::plain(&stream.profile) }, keys))
}

/// Returns the protection of a peer's answer, if it fits our offer.
fn answered(stream: &Stream, ours: &Keying, srtp: SrtpMode) -> Result<Protection, SdpError> {
    match (ours, offered(stream)) {
        // A key that we have not asked for is ignored (RFC 4568 section 5.1.2).
        (Keying::Plain, Offered::Plain | Offered::BestEffort) => Ok(Protection::Plain),
        (Keying::Sdes(ours), answer @ (Offered::Plain | Offered::BestEffort | Offered::Sdes)) => {
            let peer = PeerCrypto::select(stream.values("crypto"));
            match peer.filter(|peer| ours.iter().any(|crypto| crypto.suite == peer.crypto.suite)) {
                Some(peer) => Ok(Protection::Sdes(peer)),
                None if answer != Offered::Sdes && srtp == SrtpMode::Optional => {
                    Ok(Protection::Plain)
                }
                None if answer == Offered::Plain => Err(SdpError::Unencrypted),
                None => Err(SdpError::NoCryptoSuite),
            }
        }
        // Not every client on a WebSocket is a browser.
        (Keying::Dtls { .. }, Offered::Plain | Offered::BestEffort)
            if srtp == SrtpMode::Optional =>
        {
            Ok(Protection::Plain)
        }
        (Keying::Dtls { .. }, Offered::Plain | Offered::Dtls) => {
            protection(stream, SrtpMode::Required)
        }
        (Keying::Plain | Keying::Sdes(_) | Keying::Dtls { .. }, _) => Err(SdpError::NoCryptoSuite),
    }
}

/// Returns whether the address and port of a stream are a placeholder, or among its candidates. If not,
/// a device without ICE has put itself into the path (RFC 8839 section 4.2.5).
fn has_default_candidate(stream: &Stream) -> bool {
    let address = stream.address().filter(|address| !address.is_unspecified());
    let is_default = |candidate: &str| {
        let mut fields = candidate.split(' ').skip(4);
        fields.next().and_then(description::address) == address
            && fields.next().and_then(|port| port.parse::<u16>().ok()) == Some(stream.port)
    };
    address.is_none()
        || stream.port == PLACEHOLDER_PORT
        || stream.values("candidate").any(is_default)
}

pub(crate) fn ice_user(stream: &Stream) -> Option<u64> {
    stream.value("ice-ufrag").map(|user| fnv1a(user.as_bytes()))
}

/// Returns the transport that a party is offered for the stream with an index.
pub(crate) fn offer(
    to: Party<'_>,
    state: &Negotiation,
    index: usize,
    source: &MediaDescription,
) -> StreamTransport {
    let known = state.streams();
    let same = known.get(index).map(|stream| &stream.description);
    let all = || known.iter().map(|stream| &stream.description);
    let is_rtp = |stream: &&MediaDescription| !stream.formats.is_empty();
    // A new stream is protected like those that the party already has, or had before T.38.
    let former = last_rtp(state).filter(|_| state.agreed.is_some()).map(|(_, stream)| stream);
    let established = same.into_iter().chain(all()).chain(former).find(is_rtp);
    let mut transport = match established {
        _ if !source.transport.profile.contains("RTP/") => {
            StreamTransport::plain(&source.transport.profile)
        }
        Some(established) => established.transport.clone(),
        None => first_offer(to, source),
    };
    if let Keying::Dtls { is_client } = &mut transport.keying {
        *is_client = None;
    }
    if transport.ice == Ice::Mismatch {
        transport.ice = Ice::Off;
    }
    // Many peers reject the feedback profile for audio, and a browser names it whatever it needs. They
    // are offered the same `a=rtcp-fb` without it, as room systems do.
    let wants_feedback = source.kind == Some(StreamKind::OtherRtp)
        && source.transport.has_feedback()
        && !matches!(source.transport.keying, Keying::Dtls { .. });
    if wants_feedback
        && same.filter(is_rtp).is_none()
        && !transport.has_feedback()
        && !to.is_reoffered()
    {
        transport.profile.push('F');
    }
    let mids: Vec<&String> = all().filter_map(|stream| stream.transport.mid.as_ref()).collect();
    let needs_mid = !mids.is_empty() || matches!(transport.keying, Keying::Dtls { .. });
    // Each index has its own candidates, so that two new streams never get the same.
    let unused = (0..=mids.len()).map(|round| format!("{}{index}", "m".repeat(round)));
    let mut unused = unused.filter(|mid| needs_mid && !mids.contains(&mid));
    transport.mid = same.and_then(|same| same.transport.mid.clone()).or_else(|| unused.next());
    transport
}

/// Returns the version of our latest description that has an RTP stream, and the first such stream.
pub(crate) fn last_rtp(state: &Negotiation) -> Option<(u64, &MediaDescription)> {
    state.sent.iter().rev().find_map(|sdp| {
        let (_, stream) = sdp.body.streams.iter().find(|(_, stream)| !stream.formats.is_empty())?;
        Some((sdp.version, stream))
    })
}

/// Returns the transport of an RTP stream for a party that has agreed on none.
fn first_offer(to: Party<'_>, source: &MediaDescription) -> StreamTransport {
    let dtls = |profile, ice| StreamTransport {
        keying: Keying::Dtls { is_client: None },
        ice,
        rtcp_mux: true,
        ..StreamTransport::plain(profile)
    };
    let sdes = |profile| StreamTransport {
        keying: Keying::Sdes(sdes::offer(to.is_udp())),
        ..StreamTransport::plain(profile)
    };
    let is_encrypted = matches!(source.transport.keying, Keying::Sdes(_))
        && source.transport.profile.contains("SAVP");
    // An offer in a response cannot be followed by another, so it leaves the choice (RFC 8643).
    let profile = if to.record.target(to.id()).is_some() { "RTP/SAVP" } else { "RTP/AVP" };
    match (to.srtp(), to.media.policy.keying) {
        _ if to.is_browser() => dtls("UDP/TLS/RTP/SAVPF", Ice::Lite),
        (SrtpMode::Required, SrtpKeying::Dtls) => dtls("UDP/TLS/RTP/SAVP", Ice::Off),
        (SrtpMode::Required, SrtpKeying::Sdes) => sdes("RTP/SAVP"),
        _ if to.may_have_sdes() && is_encrypted != to.is_reoffered() => sdes(profile),
        _ => StreamTransport::plain("RTP/AVP"),
    }
}

/// Returns whether a party that has rejected our first offer would be offered another transport.
pub(crate) fn has_alternative(to: Party<'_>, state: &Negotiation) -> bool {
    let mut streams = state.sent.iter().flat_map(|sdp| &sdp.body.streams);
    to.may_have_sdes()
        || (!to.is_browser() && streams.any(|(_, stream)| stream.transport.has_feedback()))
}

pub(crate) fn mid(stream: &Stream) -> Option<String> {
    stream
        .value("mid")
        .filter(|mid| is_token(mid) && mid.len() <= MAX_LABEL_BYTES)
        .map(str::to_owned)
}

/// Returns the protection that a stream asks for, whether or not we support its keys.
pub(crate) fn offered(stream: &Stream) -> Offered {
    let has = |name| stream.value(name).is_some();
    if !stream.profile.contains("SAVP") {
        return if stream.is_rtp() && has("crypto") { Offered::BestEffort } else { Offered::Plain };
    }
    // Older WebRTC stacks name the profile without its UDP/TLS prefix.
    let is_dtls = stream.profile.starts_with("UDP/TLS") || (has("fingerprint") && !has("crypto"));
    if is_dtls { Offered::Dtls } else { Offered::Sdes }
}

/// Returns the protection of a peer's stream, if its policy allows it.
pub(crate) fn protection(stream: &Stream, srtp: SrtpMode) -> Result<Protection, SdpError> {
    let sdes = || {
        PeerCrypto::select(stream.values("crypto"))
            .map(Protection::Sdes)
            .ok_or(SdpError::NoCryptoSuite)
    };
    match (offered(stream), srtp) {
        (Offered::Plain, SrtpMode::Required) => Err(SdpError::Unencrypted),
        (Offered::Sdes | Offered::Dtls, SrtpMode::Off) => Err(SdpError::Encrypted),
        (Offered::Plain, _) | (Offered::BestEffort, SrtpMode::Off) => Ok(Protection::Plain),
        (Offered::BestEffort, SrtpMode::Optional) => sdes().or(Ok(Protection::Plain)),
        (Offered::BestEffort | Offered::Sdes, _) => sdes(),
        (Offered::Dtls, _) => {
            let is_client =
                stream.value("setup").is_some_and(|setup| setup.eq_ignore_ascii_case("passive"));
            let peer = fingerprint(stream).ok_or(SdpError::NoCryptoSuite)?;
            Ok(Protection::Dtls { is_client, peer })
        }
    }
}

fn fingerprint(stream: &Stream) -> Option<Fingerprint> {
    HASHES.into_iter().find_map(|hash| {
        let mut values = stream.values("fingerprint").filter_map(|value| value.split_once(' '));
        let (_, digest) = values.find(|(name, _)| name.eq_ignore_ascii_case(hash))?;
        let digest = hex::decode(digest.replace(':', "")).ok()?;
        (20..=64).contains(&digest.len()).then(|| Fingerprint { algorithm: hash.into(), digest })
    })
}
