//! Generates messages from the RFC 3261 grammar, together with their expected field values. This
//! detects incorrect parsing as well as panics.

use std::fmt::Write as _;

use holdline_fuzz::FuzzRng;

/// A generated message and its expected field values.
#[derive(Clone, Debug, Default)]
pub(crate) struct Generated {
    pub(crate) text: String,
    /// Whether the message is in plain form: long names, one value per line, no folding, CRLF.
    pub(crate) is_plain: bool,
    pub(crate) method: String,
    /// `None` for a request.
    pub(crate) status: Option<u16>,
    pub(crate) uri: String,
    pub(crate) vias: usize,
    pub(crate) branch: String,
    pub(crate) call_id: String,
    pub(crate) cseq: u32,
    pub(crate) from_uri: String,
    pub(crate) from_tag: String,
    pub(crate) to_uri: String,
    pub(crate) to_tag: Option<String>,
    pub(crate) contact: Option<String>,
    pub(crate) routes: usize,
    pub(crate) max_forwards: u32,
    pub(crate) body: String,
}

/// Writes header fields with randomly varied formatting.
struct HeaderWriter<'a> {
    rng: &'a mut FuzzRng,
    is_plain: bool,
    /// The line ending, which is the same throughout a message.
    end: &'static str,
    lines: Vec<String>,
}

impl HeaderWriter<'_> {
    fn header(&mut self, name: &str, compact: Option<&str>, value: &str) {
        if self.is_plain {
            self.lines.push(format!("{name}: {value}"));
            return;
        }
        let name = match compact {
            Some(compact) if self.rng.once_in(2) => compact.to_owned(),
            _ => name.to_owned(),
        };
        let name: String = match self.rng.below(3) {
            0 => name.to_ascii_uppercase(),
            1 => name.to_ascii_lowercase(),
            _ => name,
        };
        let before = self.rng.pick(&["", "", " ", "\t", "  "]);
        let after = match self.rng.below(5) {
            0 => format!("{} ", self.end),
            1 => format!("{}\t ", self.end),
            2 => String::new(),
            _ => " ".to_owned(),
        };
        let behind = self.rng.pick(&["", "", " ", "\t"]);
        self.lines.push(format!("{name}{before}:{after}{value}{behind}"));
    }

    /// Writes a list, either on one line or as separate fields.
    fn list(&mut self, name: &str, compact: Option<&str>, values: &[String]) {
        if self.is_plain || values.len() < 2 || self.rng.once_in(2) {
            for value in values {
                self.header(name, compact, value);
            }
        } else {
            let comma = self.rng.pick(&[",", ", ", " , "]);
            self.header(name, compact, &values.join(comma));
        }
    }
}

const TOKEN: &str = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-.!%*_+`'~";
const WORD: &str = "abcdefghijklmnopqrstuvwxyz0123456789";

pub(crate) const METHODS: [&str; 14] = [
    "INVITE",
    "ACK",
    "BYE",
    "CANCEL",
    "OPTIONS",
    "REGISTER",
    "PRACK",
    "UPDATE",
    "INFO",
    "REFER",
    "NOTIFY",
    "SUBSCRIBE",
    "MESSAGE",
    "PUBLISH",
];

/// Generates a valid message.
pub(crate) fn message(rng: &mut FuzzRng) -> Generated {
    let is_plain = rng.once_in(3);
    let status = rng.once_in(3).then(|| u16::try_from(100 + rng.below(600)).unwrap());
    let method = match rng.below(8) {
        0 if !is_plain => rng.text(TOKEN, 1, 12),
        _ => METHODS[rng.below(METHODS.len())].to_owned(),
    };
    let mut generated = Generated { is_plain, method, status, ..Generated::default() };
    // RFC 3261 section 19.1.1: no header fields in a Request-URI.
    generated.uri = without_headers(&uri(rng, is_plain)).to_owned();
    generated.call_id = format!("{}@{}", rng.text(TOKEN, 1, 20), host(rng, true));
    generated.cseq = u32::try_from(rng.draw() % (1 << 31)).unwrap();
    generated.branch = format!("z9hG4bK{}", rng.text(TOKEN, 1, 20));
    generated.from_uri = uri(rng, is_plain);
    generated.from_tag = rng.text(TOKEN, 1, 16);
    generated.to_uri = uri(rng, is_plain);
    generated.to_tag = rng.once_in(2).then(|| rng.text(TOKEN, 1, 16));
    generated.contact = rng.once_in(2).then(|| uri(rng, is_plain));
    generated.max_forwards = u32::try_from(rng.below(256)).unwrap();
    generated.body = if rng.once_in(2) { String::new() } else { body(rng) };
    write(rng, &mut generated);
    generated
}

fn write(rng: &mut FuzzRng, generated: &mut Generated) {
    let end = if generated.is_plain || !rng.once_in(6) { "\r\n" } else { "\n" };
    let from = name_addr(rng, &generated.from_uri, Some(&generated.from_tag), generated.is_plain);
    let to = name_addr(rng, &generated.to_uri, generated.to_tag.as_deref(), generated.is_plain);
    let contact =
        generated.contact.as_deref().map(|uri| name_addr(rng, uri, None, generated.is_plain));
    let mut vias = vec![via(rng, &generated.branch, generated.is_plain)];
    for _ in 0..rng.below(4) {
        let branch = format!("z9hG4bK{}", rng.text(TOKEN, 1, 9));
        vias.push(via(rng, &branch, generated.is_plain));
    }
    let routes: Vec<String> =
        (0..rng.below(4)).map(|_| format!("<{};lr>", sip(rng, true))).collect();
    generated.vias = vias.len();
    generated.routes = routes.len();
    let mut writer = HeaderWriter { rng, is_plain: generated.is_plain, end, lines: Vec::new() };
    writer.list("Via", Some("v"), &vias);
    writer.header("From", Some("f"), &from);
    writer.header("To", Some("t"), &to);
    writer.header("Call-ID", Some("i"), &generated.call_id);
    writer.header("CSeq", None, &format!("{} {}", generated.cseq, generated.method));
    writer.header("Max-Forwards", None, &generated.max_forwards.to_string());
    writer.list("Route", None, &routes);
    if let Some(contact) = contact {
        writer.header("Contact", Some("m"), &contact);
    }
    if !writer.is_plain && writer.rng.once_in(3) {
        let value = writer.rng.text("abc ;,=<>\"\\%", 0, 30);
        // Never empty, because a continuation line with only whitespace is ambiguous and is
        // rejected.
        writer.header("X-Anything", None, &format!("x{}", value.trim()));
    }
    if !generated.body.is_empty() {
        writer.header("Content-Type", Some("c"), "application/sdp");
    }
    // Content-Length is optional over UDP, where the body extends to the end of the datagram.
    if writer.is_plain || !writer.rng.once_in(4) {
        writer.header("Content-Length", Some("l"), &generated.body.len().to_string());
    }
    let lines = writer.lines;
    let start = match generated.status {
        Some(status) => {
            format!("SIP/2.0 {status} {}", rng.pick(&["OK", "Some Reason", "\u{e9}t\u{e9}", ""]))
        }
        None => format!("{} {} SIP/2.0", generated.method, generated.uri),
    };
    let mut text = start;
    for line in lines {
        let _infallible = write!(text, "{end}{line}");
    }
    let _infallible = write!(text, "{end}{end}{}", generated.body);
    generated.text = text;
}

fn via(rng: &mut FuzzRng, branch: &str, is_plain: bool) -> String {
    let transport = rng.pick(&["UDP", "TCP", "TLS", "SCTP"]);
    let host = host(rng, is_plain);
    let port = if rng.once_in(2) { format!(":{}", 1 + rng.below(65_535)) } else { String::new() };
    if is_plain {
        return format!("SIP/2.0/{transport} {host}{port};branch={branch}");
    }
    let slash = rng.pick(&["/", "/", " / "]);
    let more = rng.pick(&["", ";rport", ";ttl=16", ";x=\"a;b,c\"", ";received=192.0.2.9"]);
    let semicolon = rng.pick(&[";", " ; "]);
    format!("SIP{slash}2.0{slash}{transport} {host}{port}{semicolon}branch={branch}{more}")
}

fn name_addr(rng: &mut FuzzRng, uri: &str, tag: Option<&str>, is_plain: bool) -> String {
    let tag = tag.map(|tag| format!(";tag={tag}")).unwrap_or_default();
    let is_bare = !uri.contains([';', '?', ',']);
    match rng.below(if is_plain { 2 } else { 5 }) {
        0 => format!("<{uri}>{tag}"),
        1 => format!("Alice <{uri}>{tag}"),
        2 if is_bare => format!("{uri}{tag}"),
        3 => format!("\"{}\" <{uri}>{tag}", quoted(rng)),
        _ => format!("\"A. \\\"G.\\\", <Bell>;tag=no\" <{uri}> ;x=y{tag}"),
    }
}

fn quoted(rng: &mut FuzzRng) -> String {
    let pieces = ["a", " ", ",", ";", "<", ">", "\\\"", "\\\\", "\u{fc}", "=", "@", "\t"];
    (0..rng.below(12)).map(|_| pieces[rng.below(pieces.len())]).collect()
}

/// Removes the header fields from a URI. The user part may also contain a question mark.
fn without_headers(uri: &str) -> &str {
    let host = uri.rfind('@').unwrap_or(0);
    uri[host..].find('?').map_or(uri, |headers| &uri[..host + headers])
}

/// Generates a `sip`, `sips`, `tel` or `urn` URI.
pub(crate) fn uri(rng: &mut FuzzRng, is_plain: bool) -> String {
    match rng.below(if is_plain { 6 } else { 9 }) {
        6 => format!("tel:+{}", rng.text("0123456789", 3, 15)),
        7 => format!("urn:{}", rng.text(WORD, 3, 12)),
        _ => sip(rng, is_plain),
    }
}

fn sip(rng: &mut FuzzRng, is_plain: bool) -> String {
    let scheme = if is_plain { "sip" } else { rng.pick(&["sip", "sips", "SIP"]) };
    let user = match rng.below(4) {
        0 => String::new(),
        1 if !is_plain => format!("{}:{}@", rng.text(WORD, 1, 9), rng.text("abc&=+$,", 0, 5)),
        2 if !is_plain => format!("{}%40;x=y@", rng.text("abc019&=+$,;?/-_.!~*'()", 1, 9)),
        _ => format!("{}@", rng.text(WORD, 1, 12)),
    };
    let port = if rng.once_in(3) { format!(":{}", 1 + rng.below(65_535)) } else { String::new() };
    let more = if is_plain {
        ""
    } else {
        rng.pick(&[
            "",
            "",
            ";lr",
            ";transport=tcp;lr",
            ";user=phone",
            "?Subject=x&a=b",
            ";a;b=c?d=e",
        ])
    };
    format!("{scheme}:{user}{}{port}{more}", host(rng, is_plain))
}

fn host(rng: &mut FuzzRng, is_plain: bool) -> String {
    match rng.below(if is_plain { 2 } else { 4 }) {
        0 => format!("192.0.2.{}", rng.below(256)),
        1 => format!("{}.example.com", rng.text(WORD, 1, 9)),
        2 => format!("[2001:db8::{:x}]", rng.below(65_536)),
        _ => "[::ffff:192.0.2.128]".to_owned(),
    }
}

fn body(rng: &mut FuzzRng) -> String {
    let mut body = "v=0\r\no=- 1 1 IN IP4 192.0.2.1\r\ns=-\r\n".to_owned();
    for _ in 0..rng.below(5) {
        body.push_str(rng.pick(&[
            "m=audio 4000 RTP/AVP 0\r\n",
            "a=sendonly\r\n",
            "\r\n",
            "\0\u{7f}",
            "x",
        ]));
    }
    body
}
