//! The history of a forwarded call, in Diversion (RFC 5806) and in History-Info (RFC 7044), and the
//! translation between the two (RFC 7544).
//!
//! Entries that were received are sent on unchanged. Translation only adds the diversions that the
//! header which a trunk expects does not have yet.

use holdline_leg::header_policy::{is_named, is_removed};
use holdline_model::Target;
use holdline_model::number::MAX_FORWARDS;
use holdline_routing::{DiversionPolicy, Routing};
use holdline_sip::header::diversion::{
    DIVERSION, HISTORY_INFO, Hop, MAX_ENTRIES, extended, of_diversion, of_history,
};
use holdline_sip::message::{HeaderName, ListItems, Message};

/// Gives the INVITE for a target the headers that `policy` asks for. A Diversion among the target's
/// own fields is a diversion that the switch has made or followed.
pub(crate) fn translate(policy: DiversionPolicy, target: &mut Target, invite: &Message) {
    let is_diverted = added(target, DIVERSION).next().is_some();
    if policy == DiversionPolicy::Relay && !is_diverted {
        return;
    }
    let (diversions, history) = values(Some(target), invite);
    let in_diversion = of_diversion(&diversions);
    let in_history = of_history(&history, is_same_party);
    let has_history = match policy {
        DiversionPolicy::Relay => !history.is_empty(),
        DiversionPolicy::HistoryInfo | DiversionPolicy::Both => true,
        DiversionPolicy::Diversion | DiversionPolicy::None => false,
    };
    let history = if has_history {
        let missing = in_diversion.iter().filter(|hop| !is_in(hop, &in_history));
        extended(history, missing, &target.uri, is_same_party)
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
            let missing = in_history.iter().rev().filter(|hop| !is_in(hop, &in_diversion));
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
    of_diversion(&diversions).pop().or_else(|| of_history(&history, is_same_party).pop())
}

/// Returns whether `number` must not forward a call again: it has been forwarded [`MAX_FORWARDS`] times,
/// or twice by that number. Once proves no loop, because some carriers name the called number there.
pub(crate) fn is_looping(invite: &Message, number: &str) -> bool {
    let (diversions, history) = values(None, invite);
    [of_diversion(&diversions), of_history(&history, is_same_party)].iter().any(|hops| {
        let own = hops.iter().filter(|hop| Routing::number(&hop.uri) == number);
        let total = hops.iter().map(|hop| hop.counter).fold(0, usize::saturating_add);
        own.count() >= 2 || total >= MAX_FORWARDS
    })
}

/// Returns the diversions that an INVITE claims, the latest first. Teams does not end its History-Info
/// with the new target, so any other entry follows as a diversion for an unknown reason.
pub(crate) fn claimed(invite: &Message) -> Vec<Hop> {
    let (diversions, history) = values(None, invite);
    let others = history.iter().filter_map(|value| Hop::of_entry(value));
    let hops = others.chain(of_history(&history, is_same_party)).chain(of_diversion(&diversions));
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

fn is_in(hop: &Hop, hops: &[Hop]) -> bool {
    hops.iter().any(|other| is_same_party(&other.uri, &hop.uri))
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
            let hops = [of_diversion(&values), of_history(&values, is_same_party)].concat();
            hops.iter().for_each(|hop| _ = (hop.value(), is_in(hop, &hops)));
            !hops.is_empty()
        });
    }
}
