//! Diversion (RFC 5806) and History-Info (RFC 7044), read and written as one list of diversions
//! (RFC 7544).

use super::in_uri::{as_request_uri, unescaped};
use crate::message::{Address, Uri};

pub const DIVERSION: &str = "Diversion";
pub const HISTORY_INFO: &str = "History-Info";

/// The maximum number of entries that are read from each header, and of diversions that are added to
/// one. Networks allow about five diversions.
pub const MAX_ENTRIES: usize = 16;

/// The maximum size of an entry that is translated, in bytes.
const MAX_ENTRY_BYTES: usize = 256;

/// Diversion's reasons and the causes of RFC 4458. The first match applies in either direction.
const CAUSES: [(&str, u16); 7] = [
    ("unknown", 404),
    ("unconditional", 302),
    ("user-busy", 486),
    ("no-answer", 408),
    ("deflection", 480),
    ("deflection", 487),
    ("unavailable", 503),
];

/// Stands for a party that a Diversion counter includes but does not name (RFC 7544 section 5).
const UNKNOWN: &str = "sip:unknown@unknown.invalid";

/// Returns whether two URIs name the same party.
pub type IsSameParty = fn(&str, &str) -> bool;

/// One diversion of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hop {
    /// The party that diverted the call, without `cause` and URI headers.
    pub uri: String,
    pub reason: &'static str,
    /// The number of diversions that this one stands for.
    pub counter: usize,
    pub is_private: bool,
}

impl Hop {
    /// Parses one value of Diversion.
    pub fn parse(value: &str) -> Option<Self> {
        let address = entry(value)?;
        let reason = param(&address, "reason").unwrap_or_default();
        let known = CAUSES.iter().find(|(known, _)| known.eq_ignore_ascii_case(reason));
        Some(Self {
            uri: bare(address.uri),
            reason: known.map_or("unknown", |(reason, _)| reason),
            counter: param(&address, "counter")
                .and_then(|counter| counter.parse().ok())
                .unwrap_or(1),
            is_private: param(&address, "privacy")
                .is_some_and(|privacy| !privacy.eq_ignore_ascii_case("off")),
        })
    }

    /// Parses one value of History-Info as a diversion for an unknown reason.
    pub fn of_entry(value: &str) -> Option<Self> {
        let address = entry(value)?;
        let is_private = embedded(address.uri, "Privacy").is_some_and(|privacy| privacy != "none");
        Some(Self { uri: bare(address.uri), reason: "unknown", counter: 1, is_private })
    }

    /// Returns the value of Diversion.
    pub fn value(&self) -> String {
        let Self { uri, reason, counter, is_private } = self;
        let privacy = if *is_private { "full" } else { "off" };
        format!("<{uri}>;reason={reason};counter={counter};privacy={privacy}")
    }
}

/// Returns the diversions in Diversion, latest last.
pub fn of_diversion(values: &[String]) -> Vec<Hop> {
    values.iter().rev().filter_map(|value| Hop::parse(value)).collect()
}

/// Returns the diversions in History-Info, latest last (RFC 7544 section 6). An entry with a `cause`
/// is the target of a diversion by the entry that its `mp` names, or else by the previous one. Some
/// networks put the cause in a Reason header of the diverting entry instead.
pub fn of_history(values: &[String], is_same_party: IsSameParty) -> Vec<Hop> {
    let entries: Vec<Address<'_>> = values.iter().filter_map(|value| entry(value)).collect();
    let hop = |(previous, to): (&Address<'_>, &Address<'_>)| {
        let parent = param(to, "mp")
            .and_then(|mp| entries.iter().find(|entry| param(entry, "index") == Some(mp)));
        let by = parent.map_or(previous.uri, |parent| parent.uri);
        let cause = Uri::parse(to.uri).ok()?.param("cause").and_then(|cause| cause.parse().ok());
        let cause: u16 = cause.or_else(|| {
            let reason = embedded(by, "Reason").filter(|_| !is_same_party(by, to.uri))?;
            reason.strip_prefix("sip")?.split_once("cause=")?.1.get(..3)?.parse().ok()
        })?;
        let (reason, _) = CAUSES.iter().find(|(_, known)| *known == cause)?;
        let is_private = embedded(by, "Privacy").is_some_and(|privacy| privacy != "none");
        Some(Hop { uri: bare(by), reason, counter: 1, is_private })
    };
    entries.iter().zip(entries.iter().skip(1)).filter_map(hop).collect()
}

/// Appends diversions to History-Info, and an entry for `uri`, where the last one has led (RFC 7544
/// section 5).
pub fn extended<'a>(
    mut history: Vec<String>,
    hops: impl Iterator<Item = &'a Hop>,
    uri: &str,
    is_same_party: IsSameParty,
) -> Vec<String> {
    let unnamed = Hop { uri: UNKNOWN.to_owned(), reason: "unknown", counter: 1, is_private: false };
    let hops = hops.flat_map(|hop| {
        let before = hop.counter.saturating_sub(1).min(MAX_ENTRIES);
        std::iter::repeat_n(unnamed.clone(), before).chain([hop.clone()])
    });
    let mut cause = None;
    for hop in hops.take(MAX_ENTRIES) {
        let last = history.last().and_then(|value| entry(value));
        let is_last = cause.is_none() && last.is_some_and(|last| is_same_party(last.uri, &hop.uri));
        if !is_last {
            append(&mut history, &hop.uri, cause, hop.is_private);
        } else if let Some(last) = history.last_mut().filter(|_| hop.is_private) {
            let separator = if last.contains('?') { "&" } else { "?" };
            *last = last.replacen('>', &format!("{separator}Privacy=history>"), 1);
        }
        cause = CAUSES.iter().find(|(reason, _)| *reason == hop.reason).map(|(_, cause)| *cause);
    }
    if cause.is_some() {
        append(&mut history, &bare(uri), cause, false);
    }
    history
}

fn append(history: &mut Vec<String>, uri: &str, cause: Option<u16>, is_private: bool) {
    let last = history.last().and_then(|value| entry(value));
    let is_index = |text: &&str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let place = match last.and_then(|last| param(&last, "index")).filter(is_index) {
        Some(parent) => format!("index={parent}.1;mp={parent}"),
        None => "index=1".to_owned(),
    };
    // A tel: URI can have neither a cause nor headers.
    let uri = match uri.strip_prefix("tel:") {
        Some(number) => format!("sip:{number}@unknown.invalid;user=phone"),
        None => uri.to_owned(),
    };
    let cause = cause.map(|cause| format!(";cause={cause}")).unwrap_or_default();
    let privacy = if is_private { "?Privacy=history" } else { "" };
    history.push(format!("<{uri}{cause}{privacy}>;{place}"));
}

fn entry(value: &str) -> Option<Address<'_>> {
    Address::parse(value.as_bytes()).ok().filter(|address| address.uri.len() <= MAX_ENTRY_BYTES)
}

fn param<'a>(address: &Address<'a>, name: &str) -> Option<&'a str> {
    Some(std::str::from_utf8(address.param(name)?).ok()?.trim().trim_matches('"'))
}

/// Returns the value of a header in a URI, in lower case.
fn embedded(uri: &str, name: &str) -> Option<String> {
    let mut fields =
        Uri::parse(uri).ok()?.headers?.split('&').filter_map(|field| field.split_once('='));
    Some(
        unescaped(fields.find(|field| field.0.eq_ignore_ascii_case(name))?.1)?.to_ascii_lowercase(),
    )
}

/// Removes the headers and the `cause` from a URI.
fn bare(uri: &str) -> String {
    let parts = as_request_uri(uri).split(';');
    let is_cause =
        |part: &str| part.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("cause="));
    parts.filter(|part| !is_cause(part)).collect::<Vec<_>>().join(";")
}
