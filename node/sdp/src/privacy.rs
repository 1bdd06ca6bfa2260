//! Which parts of one party's SDP the other party may see.

use sdp_types::Attribute;

use crate::description::Description;

/// The attributes that we write ourselves, or that describe the party's transport, keys, sources or
/// software.
const HIDDEN: &str = "sendrecv sendonly recvonly inactive rtpmap fmtp rtcp-fb mid \
    rtcp rtcp-mux rtcp-mux-only rtcp-rsize rtcp-unicast multicast-rtcp portmapping-req \
    candidate remote-candidates end-of-candidates alt altc source-filter connection path \
    crypto cryptex fingerprint setup tls-id dtls-id identity key-mgmt zrtp-hash 3ge2ae encryption \
    acap tcap pcfg acfg lcfg csup creq curr des conf \
    group bundle-only rid simulcast cname mslabel ts-refclk mediaclk tool keywds cat";

/// Families of such attributes.
const HIDDEN_PREFIXES: [&str; 6] = ["ice-", "ssrc", "msid", "extmap", "sctp", "x-nat"];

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
    pub(crate) fn allows(&self, text: &str) -> bool {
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

    /// Returns the text, or `instead` if it is not allowed.
    pub(crate) fn or<'a>(&self, text: &'a str, instead: &'a str) -> &'a str {
        if self.allows(text) && !text.is_empty() { text } else { instead }
    }

    /// Returns the text after `a=` if the attribute is passed on unchanged.
    pub(crate) fn passed(&self, Attribute { attribute, value }: &Attribute) -> Option<String> {
        let name = attribute.to_ascii_lowercase();
        let is_hidden = !is_token(&name)
            || HIDDEN.split(' ').any(|hidden| hidden == name)
            || HIDDEN_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        if is_hidden {
            return None;
        }
        let text = value
            .as_ref()
            .map_or_else(|| attribute.clone(), |value| format!("{attribute}:{value}"));
        self.allows(&text).then_some(text)
    }
}

pub(crate) fn is_token(text: &str) -> bool {
    !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
