//! Which parts of one party's SDP the other party may see.

use sdp_types::{Attribute, Bandwidth};

use crate::description::{Description, Stream};

/// The attributes that we write ourselves, or that describe the party's transport, keys, sources or
/// software. `rtcp-xr` asks for reports that the relay does not forward.
const HIDDEN: &str = "sendrecv sendonly recvonly inactive mid \
    rtcp rtcp-mux rtcp-mux-only rtcp-rsize rtcp-xr rtcp-unicast multicast-rtcp portmapping-req \
    candidate remote-candidates end-of-candidates alt altc source-filter connection path \
    crypto cryptex fingerprint setup tls-id dtls-id identity key-mgmt zrtp-hash 3ge2ae encryption \
    acap tcap pcfg acfg lcfg csup creq \
    group bundle-only rid simulcast cname mslabel ts-refclk mediaclk tool keywds cat";

/// Families of such attributes.
const HIDDEN_PREFIXES: [&str; 6] = ["ice-", "ssrc", "msid", "extmap", "sctp", "x-nat"];

/// The attributes that always begin with a payload type.
const OF_FORMAT: [&str; 3] = ["rtpmap", "fmtp", "rtcp-fb"];

/// The attributes of preconditions (RFC 3312).
const PRECONDITIONS: [&str; 3] = ["curr", "des", "conf"];

/// The kinds of RTCP feedback that the relay does not forward: they need header extensions, or name
/// sequence numbers that it does not translate.
const DROPPED_FEEDBACK: [&str; 4] = ["transport-cc", "ack ccfb", "ccm vbcm", "ccm pause"];

/// The maximum length of a media type, protocol, format or `a=mid`.
pub(crate) const MAX_LABEL_BYTES: usize = 32;

/// Recognizes text that would reveal the party that wrote a description.
pub(crate) struct Privacy {
    /// The party's host names, in lower case.
    hosts: Vec<String>,
}

impl Privacy {
    pub(crate) fn of(source: &Description) -> Self {
        let hosts = source.streams.iter().map(|stream| &stream.host).chain(source.origin.get(5));
        Self {
            hosts: hosts
                .filter(|host| host.contains('.'))
                .map(|host| host.to_ascii_lowercase())
                .collect(),
        }
    }

    /// Returns whether the text has nothing that looks like an address, a URI or a key.
    fn allows(&self, text: &str) -> bool {
        let text = text.to_ascii_lowercase();
        let marks = ["inline:", "://", "@", "in ip4", "in ip6"].into_iter();
        let is_ipv4 = |run: &str| run.split('.').filter(|octet| !octet.is_empty()).count() >= 4;
        let is_ipv6 = |run: &str| run.contains("::") || run.matches(':').count() >= 7;
        !marks.chain(self.hosts.iter().map(String::as_str)).any(|mark| text.contains(mark))
            && !text
                .split(|character: char| !character.is_ascii_digit() && character != '.')
                .any(is_ipv4)
            && !text
                .split(|character: char| !character.is_ascii_hexdigit() && character != ':')
                .any(is_ipv6)
    }

    /// Returns a field of an `m=` line, or `instead` if it is not allowed.
    pub(crate) fn or<'a>(&self, text: &'a str, instead: &'a str) -> &'a str {
        if (1..=MAX_LABEL_BYTES).contains(&text.len()) && self.allows(text) {
            text
        } else {
            instead
        }
    }

    /// Returns the lines that are passed on unchanged. Those about one of the `formats` are left out.
    pub(crate) fn lines(
        &self,
        bandwidths: &[Bandwidth],
        attributes: &[Attribute],
        formats: &[u8],
    ) -> Vec<String> {
        let bandwidths = bandwidths.iter().filter(|line| is_token(&line.bwtype));
        let bandwidths = bandwidths.map(|line| format!("b={}:{}", line.bwtype, line.bandwidth));
        let attributes = attributes.iter().filter(|attribute| {
            let name = attribute.attribute.to_ascii_lowercase();
            let value = attribute.value.as_deref().unwrap_or_default().trim();
            match value.split_once(' ') {
                Some(("*", rest)) => is_passed(&name, rest),
                Some((number, _))
                    if number.parse().is_ok_and(|number: u8| formats.contains(&number)) =>
                {
                    false
                }
                Some(_) | None => !OF_FORMAT.contains(&name.as_str()) && is_passed(&name, value),
            }
        });
        let attributes = attributes.map(|Attribute { attribute, value }| match value {
            Some(value) => format!("a={attribute}:{value}"),
            None => format!("a={attribute}"),
        });
        bandwidths.chain(attributes).filter(|line| self.allows(line)).collect()
    }

    /// Returns the attributes of a payload type that are passed on: each name, and what follows the number.
    pub(crate) fn format_attributes(&self, stream: &Stream, number: u8) -> Vec<(String, String)> {
        let all = stream.attributes.iter().filter_map(|Attribute { attribute, value }| {
            let (of, rest) = value.as_deref()?.trim().split_once(' ')?;
            let name = (of.parse() == Ok(number)).then(|| attribute.to_ascii_lowercase())?;
            let is_allowed = is_passed(&name, rest) && self.allows(&format!("{name}: {rest}"));
            is_allowed.then(|| (name, rest.to_owned()))
        });
        all.collect()
    }
}

/// Returns whether an attribute means the same behind the relay. `name` is in lower case.
fn is_passed(name: &str, value: &str) -> bool {
    if PRECONDITIONS.contains(&name) {
        // Only the status of an access network does not concern the path between the parties.
        return value.starts_with("qos ") && !value.contains("e2e");
    }
    is_token(name)
        && HIDDEN.split(' ').all(|hidden| hidden != name)
        && !HIDDEN_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        && !(name == "rtcp-fb" && DROPPED_FEEDBACK.iter().any(|kind| value.starts_with(kind)))
}

/// Returns whether a line that is passed on belongs to a precondition.
pub(crate) fn is_precondition(line: &str) -> bool {
    let name = line.trim_start_matches("a=").split(':').next().unwrap_or_default();
    PRECONDITIONS.iter().any(|known| known.eq_ignore_ascii_case(name))
}

pub(crate) fn is_token(text: &str) -> bool {
    !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
