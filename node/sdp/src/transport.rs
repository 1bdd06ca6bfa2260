//! How one stream reaches one peer: its profile, keys, ICE and RTCP multiplexing.

use holdline_model::media::{Fingerprint, SrtpKeying, SrtpMode};

use crate::SdpError;
use crate::description::{Description, Stream};
use crate::party::Party;
use crate::privacy::is_token;
use crate::sdes::{Crypto, PeerCrypto};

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

/// The protection in our SDP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keying {
    Plain,
    /// The attributes among which the peer chooses.
    SdesOffer(&'static [Crypto]),
    Sdes(Crypto),
    Dtls {
        setup: &'static str,
    },
}

impl Keying {
    /// Also in later offers, where the answerer keeps its role (RFC 8842 section 5.5).
    const DTLS_OFFER: Self = Self::Dtls { setup: "actpass" };
}

/// The transport in our SDP for one stream.
#[derive(Clone, Debug)]
pub(crate) struct Transport {
    pub(crate) profile: String,
    pub(crate) keying: Keying,
    pub(crate) mid: Option<String>,
    pub(crate) has_ice: bool,
    pub(crate) rtcp_mux: bool,
}

impl Transport {
    /// Returns a transport with no keys and no options.
    pub(crate) fn plain(profile: &str) -> Self {
        let profile = profile.to_owned();
        let keying = Keying::Plain;
        Self { profile, keying, mid: None, has_ice: false, rtcp_mux: false }
    }

    /// Returns the transport that answers a peer's stream.
    pub(crate) fn answer(offer: &Stream, srtp: SrtpMode) -> Result<Self, SdpError> {
        let keying = match protection(offer, srtp)? {
            Protection::Plain => Keying::Plain,
            Protection::Sdes(peer) => Keying::Sdes(peer.crypto),
            Protection::Dtls { is_client: true, .. } => Keying::Dtls { setup: "active" },
            Protection::Dtls { is_client: false, .. } => Keying::Dtls { setup: "passive" },
        };
        let has = |name| offer.is_rtp() && offer.value(name).is_some();
        // Neither of two lite agents sends checks (RFC 8445 section 6.1.1).
        let has_ice = has("ice-ufrag") && !has("ice-lite");
        let profile = offer.profile.clone();
        let mid = mid(offer);
        Ok(Self { profile, keying, mid, has_ice, rtcp_mux: has("rtcp-mux") })
    }

    /// Returns the transport that a party is offered for the other party's stream number `index`.
    /// `known` is the party's own SDP, which has no streams before its first.
    pub(crate) fn offer(
        to: &Party<'_>,
        known: &Description,
        index: usize,
        source: &Stream,
    ) -> Self {
        let same = known.streams.get(index);
        // A new stream is protected like those that the party already has.
        let mut models = same
            .into_iter()
            .chain(&known.streams)
            .filter(|stream| stream.is_active() && stream.is_rtp());
        let established = models.find_map(|model| Self::answer(model, to.srtp()).ok());
        let first = Self::first_offer(to, source);
        let mut transport = match established {
            _ if !source.is_rtp() => Self::plain(&source.profile),
            // What the party has declined stays on offer, so that its answer does not change the
            // bytes of a retransmission.
            Some(established) if matches!(established.keying, Keying::Dtls { .. }) => {
                let again = first.keying == Keying::DTLS_OFFER;
                let has_ice = established.has_ice || first.has_ice;
                let rtcp_mux = established.rtcp_mux || again;
                Self { keying: Keying::DTLS_OFFER, has_ice, rtcp_mux, ..established }
            }
            Some(established) => established,
            None => first,
        };
        let mids: Vec<_> = known.streams.iter().filter_map(mid).collect();
        let needs_mid = !mids.is_empty() || transport.keying == Keying::DTLS_OFFER;
        // Each index has its own candidates, so that two new streams never get the same.
        let unused = (0..=mids.len()).map(|round| format!("{}{index}", "m".repeat(round)));
        let mut unused = unused.filter(|mid| needs_mid && !mids.contains(mid));
        transport.mid = same.and_then(mid).or_else(|| unused.next());
        transport
    }

    /// Returns the transport that the policy selects for an RTP stream.
    fn first_offer(to: &Party<'_>, source: &Stream) -> Self {
        let dtls = |profile, has_ice| Self {
            keying: Keying::DTLS_OFFER,
            has_ice,
            rtcp_mux: true,
            ..Self::plain(profile)
        };
        let keying = Keying::SdesOffer(Crypto::offer(to.is_udp()));
        let sdes = || Self { keying, ..Self::plain("RTP/SAVP") };
        match (to.srtp(), to.media.policy.keying) {
            _ if to.is_browser() => dtls("UDP/TLS/RTP/SAVPF", true),
            (SrtpMode::Required, SrtpKeying::Dtls) => dtls("UDP/TLS/RTP/SAVP", false),
            (SrtpMode::Required, SrtpKeying::Sdes) => sdes(),
            (SrtpMode::Optional, _) if offered(source) == Offered::Sdes => sdes(),
            (SrtpMode::Optional | SrtpMode::Off, _) => Self::plain("RTP/AVP"),
        }
    }

    /// Returns whether the profile has RTCP feedback (RFC 4585).
    pub(crate) fn has_feedback(&self) -> bool {
        self.profile.ends_with("AVPF")
    }
}

pub(crate) fn mid(stream: &Stream) -> Option<String> {
    stream.value("mid").filter(|mid| is_token(mid)).map(str::to_owned)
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
