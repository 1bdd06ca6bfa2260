//! The history of a forwarded call, in Diversion (RFC 5806) and in History-Info (RFC 7044), and the
//! translation between the two (RFC 7544).
//!
//! Entries that were received are sent on unchanged. Translation only adds the diversions that the
//! header which a trunk expects does not have yet.

use holdline_leg::header_policy::{is_named, is_removed};
use holdline_model::Target;
use holdline_model::number::MAX_FORWARDS;
use holdline_routing::{DiversionPolicy, Routing};
use holdline_sip::header::in_uri::{as_request_uri, unescaped};
use holdline_sip::message::{Address, HeaderName, ListItems, Message, Uri};

pub(crate) const DIVERSION: &str = "Diversion";
pub(crate) const HISTORY_INFO: &str = "History-Info";

/// The maximum number of entries that are read from each header, and of diversions that are added to
/// one. Networks allow about five diversions.
const MAX_ENTRIES: usize = 16;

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

/// One diversion of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hop {
    /// The party that diverted the call, without `cause` and URI headers.
    pub(crate) uri: String,
    pub(crate) reason: &'static str,
    /// The number of diversions that this one stands for.
    pub(crate) counter: usize,
    pub(crate) is_private: bool,
}

impl Hop {
    /// Parses one value of Diversion.
    pub(crate) fn parse(value: &str) -> Option<Self> {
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

    /// Returns the value of Diversion.
    pub(crate) fn value(&self) -> String {
        let Self { uri, reason, counter, is_private } = self;
        let privacy = if *is_private { "full" } else { "off" };
        format!("<{uri}>;reason={reason};counter={counter};privacy={privacy}")
    }

    fn is_in(&self, hops: &[Self]) -> bool {
        hops.iter().any(|other| is_same_party(&other.uri, &self.uri))
    }
}

/// Gives the INVITE for a target the headers that `policy` asks for. A Diversion among the target's
/// own fields is a diversion that the switch has made or followed.
pub(crate) fn translate(policy: DiversionPolicy, target: &mut Target, invite: &Message) {
    let is_diverted = added(target, DIVERSION).next().is_some();
    if policy == DiversionPolicy::Relay && !is_diverted {
        return;
    }
    let (diversions, history) = values(Some(target), invite);
    let in_diversion = of_diversion(&diversions);
    let in_history = of_history(&history);
    let has_history = match policy {
        DiversionPolicy::Relay => !history.is_empty(),
        DiversionPolicy::HistoryInfo | DiversionPolicy::Both => true,
        DiversionPolicy::Diversion | DiversionPolicy::None => false,
    };
    let history = if has_history {
        let missing = in_diversion.iter().filter(|hop| !hop.is_in(&in_history));
        extended(history, missing, &target.uri)
    } else {
        Vec::new()
    };
    set(target, invite, HeaderName::HistoryInfo, &history);
    let diversions = match policy {
        DiversionPolicy::Relay => return,
        DiversionPolicy::HistoryInfo | DiversionPolicy::None => Vec::new(),
        DiversionPolicy::Diversion | DiversionPolicy::Both => {
            // The diversions that the switch has made are the latest.
            let (own, received) =
                diversions.split_at(added(target, DIVERSION).count().min(diversions.len()));
            let missing = in_history.iter().rev().filter(|hop| !hop.is_in(&in_diversion));
            let missing = missing.map(Hop::value);
            own.iter().cloned().chain(missing).chain(received.iter().cloned()).collect()
        }
    };
    set(target, invite, HeaderName::Diversion, &diversions);
}

/// Returns the URI of the party that last diverted a call on its way to `target`.
pub(crate) fn diverted_by(target: Option<&Target>, invite: &Message) -> Option<Box<str>> {
    latest(target, invite).map(|hop| hop.uri.into())
}

/// Returns the last diversion of a call on its way to `target`.
pub(crate) fn latest(target: Option<&Target>, invite: &Message) -> Option<Hop> {
    let (diversions, history) = values(target, invite);
    of_diversion(&diversions).pop().or_else(|| of_history(&history).pop())
}

/// Returns whether `number` must not forward a call again: it has been forwarded [`MAX_FORWARDS`] times,
/// or twice by that number. Once proves no loop, because some carriers name the called number there.
pub(crate) fn is_looping(invite: &Message, number: &str) -> bool {
    let (diversions, history) = values(None, invite);
    [of_diversion(&diversions), of_history(&history)].iter().any(|hops| {
        let own = hops.iter().filter(|hop| Routing::number(&hop.uri) == number);
        let total = hops.iter().map(|hop| hop.counter).fold(0, usize::saturating_add);
        own.count() >= 2 || total >= MAX_FORWARDS
    })
}

/// Returns the diversions that an INVITE claims, the latest first. Teams does not end its History-Info
/// with the new target, so any other entry follows as a diversion for an unknown reason.
pub(crate) fn claimed(invite: &Message) -> Vec<Hop> {
    let (diversions, history) = values(None, invite);
    let others = history.iter().filter_map(|value| entry(value)).map(|address| {
        let is_private = embedded(address.uri, "Privacy").is_some_and(|privacy| privacy != "none");
        Hop { uri: bare(address.uri), reason: "unknown", counter: 1, is_private }
    });
    let hops = others.chain(of_history(&history)).chain(of_diversion(&diversions));
    hops.rev().collect()
}

/// Returns the values of Diversion, latest first, and of History-Info, latest last.
fn values(target: Option<&Target>, invite: &Message) -> (Vec<String>, Vec<String>) {
    let own = |name| target.into_iter().flat_map(move |target| added(target, name));
    let received = |name: HeaderName| {
        let is_kept = target.is_none_or(|target| !is_removed(target, name.as_str()));
        invite.list(name).into_iter().filter(move |_| is_kept).map(str::to_owned)
    };
    (
        own(DIVERSION).chain(received(HeaderName::Diversion)).take(MAX_ENTRIES).collect(),
        received(HeaderName::HistoryInfo).chain(own(HISTORY_INFO)).take(MAX_ENTRIES).collect(),
    )
}

fn added<'a>(target: &'a Target, name: &'a str) -> impl Iterator<Item = String> + 'a {
    let fields = target.fields.iter().filter_map(|field| field.split_once(": "));
    let lists = fields.filter(move |(other, _)| is_named(other, name));
    let items = lists.flat_map(|(_, list)| ListItems::new(list.as_bytes()).flatten());
    items.map(|item| String::from_utf8_lossy(item).trim().to_owned())
}

fn set(target: &mut Target, invite: &Message, name: HeaderName, values: &[String]) {
    let text = name.as_str();
    target.fields.retain(|field| field.split_once(": ").is_none_or(|pair| !is_named(pair.0, text)));
    if invite.header(name).is_some() && !is_removed(target, text) {
        target.removed_fields.push(text.to_owned());
    }
    target.fields.extend(values.iter().map(|value| format!("{text}: {value}")));
}

/// Returns the diversions in Diversion, latest last.
fn of_diversion(values: &[String]) -> Vec<Hop> {
    values.iter().rev().filter_map(|value| Hop::parse(value)).collect()
}

/// Returns the diversions in History-Info, latest last (RFC 7544 section 6). An entry with a `cause`
/// is the target of a diversion by the entry that its `mp` names, or else by the previous one. Some
/// networks put the cause in a Reason header of the diverting entry instead.
fn of_history(values: &[String]) -> Vec<Hop> {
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
fn extended<'a>(
    mut history: Vec<String>,
    hops: impl Iterator<Item = &'a Hop>,
    uri: &str,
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

/// Compares by number, because each network writes its own host.
fn is_same_party(one: &str, other: &str) -> bool {
    Routing::number(one) == Routing::number(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzzed_diversions_cause_no_panic() {
        let samples = [
            "\"A\" <sip:+4930555100@h;user=phone>;reason=user-busy;counter=2;privacy=full",
            "<sip:1@h?Reason=SIP%3Bcause%3D486&Privacy=history>;index=1\n<sip:2@h;cause=486>;index=1.1;mp=1",
        ];
        holdline_fuzz::text(&samples, 2_000, |text| {
            let values: Vec<String> = text.lines().map(str::to_owned).collect();
            let hops = [of_diversion(&values), of_history(&values)].concat();
            hops.iter().for_each(|hop| _ = (hop.value(), hop.is_in(&hops)));
            !hops.is_empty()
        });
    }
}
