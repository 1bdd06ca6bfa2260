//! Header manipulation: what rules make of the INVITE to one target.
//!
//! The caller's INVITE is kept as it is. The differences are written into the [`Target`] before it is
//! committed: added fields, removed fields, and replacements for From and To.
//!
//! Invariant: messages are made of these, never of rules. So a resend is the same under any configuration.

use std::time::Duration;

use holdline_model::{CallRecord, Target, limits};
use holdline_routing::{HeaderAction, Route, Routing, RuleStage, Rules, Steps, with_number};
use holdline_sip::message::{Address, Header, HeaderName, ListItems, Message, Uri};

use crate::messages::{is_editable, is_withheld};
use crate::{USERS, dialogs};

/// Applies the rules of one call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rewriter<'a> {
    pub(crate) routing: &'a Routing,
    pub(crate) route: Option<&'a Route>,
    pub(crate) record: &'a CallRecord,
    /// Without what its targets may not hear.
    pub(crate) invite: &'a Message,
}

/// The INVITE to one target, while rules work on it.
struct DraftInvite<'a> {
    invite: &'a Message,
    target: Target,
    /// Both without a tag.
    from: String,
    to: String,
}

impl Rewriter<'_> {
    /// All targets of the call; `None` as for [`Rewriter::target`].
    pub(crate) fn all(&self, steps: &mut Steps) -> Option<Vec<Target>> {
        let targets = self.record.targets.iter().map(|target| self.target(target.clone(), steps));
        let mut targets = targets.collect::<Option<Vec<_>>>()?;
        // Once the INVITE is forgotten, a target without a From of its own is taken to have had the winner's.
        if targets.iter().any(|target| target.from.is_some()) {
            for target in &mut targets {
                target.from.get_or_insert_with(|| dialogs::usual_from(self.record, self.invite));
            }
        }
        Some(targets)
    }

    /// A target with what the rules say; `None` if that is more than a record may hold.
    pub(crate) fn target(&self, target: Target, steps: &mut Steps) -> Option<Target> {
        let (record, invite) = (self.record, self.invite);
        let stages = self.stages(&target);
        if stages.iter().all(|(_, rules)| *rules == Rules::NONE) {
            return Some(target);
        }
        let (from, to) =
            (dialogs::usual_from(record, invite), format!("<{}>", record.admission.to));
        // Nothing may tell a user who calls, then.
        let is_hidden = target.trunk.as_str() == USERS && is_withheld(invite);
        let mut draft = DraftInvite { invite, target, from: from.clone(), to: to.clone() };
        for (stage, rules) in stages {
            let before = number_in(&draft.from);
            // One that takes a dialog's place goes to a Contact, not to a number.
            draft.identities(stage, rules, self.route.is_some());
            let after = number_in(&draft.from);
            if after != before {
                steps.record(|| {
                    format!("{}: caller {before} → {after}", stage.at(&draft.target.trunk))
                });
            }
            for action in rules
                .headers
                .iter()
                .filter(|it| !is_hidden || !matches!(it, HeaderAction::Copy { .. }))
            {
                draft.act(action, &record.admission.tenant);
            }
        }
        let mut target = draft.target;
        target.from = Some(draft.from).filter(|new| *new != from);
        target.to = Some(draft.to).filter(|new| *new != to);
        let fits =
            target.edited_fields() <= MAX_FIELDS && target.edited_bytes() + from.len() <= MAX_BYTES;
        fits.then_some(target)
    }

    /// The longest that the call may last by its source and its route.
    pub(crate) fn max_duration(&self) -> Option<Duration> {
        let stages = self.stages(self.record.targets.first()?);
        stages.into_iter().filter_map(|(_, rules)| rules.max_duration).min()
    }

    fn stages(&self, target: &Target) -> [(RuleStage, &Rules); 3] {
        let admission = &self.record.admission;
        let trunk = self.routing.trunk(&target.trunk);
        [
            (RuleStage::Inbound, self.routing.inbound_rules(&admission.trunk, &admission.tenant)),
            (RuleStage::Route, self.route.map_or(Rules::NONE, |route| &route.rules)),
            (RuleStage::Outbound, trunk.map_or(Rules::NONE, |trunk| &trunk.policy.outbound)),
        ]
    }
}

impl DraftInvite<'_> {
    /// Numbers and hosts in From, in To, and in what asserts who calls.
    fn identities(&mut self, stage: RuleStage, rules: &Rules, is_routed: bool) {
        let calling = |identity: &str, host: &Option<String>| {
            let number = number_in(identity);
            let shown = rules.calling(stage, &number)?;
            rewritten(identity, &shown, host.as_deref(), rules.caller_ids.is_some())
        };
        let hosts = &rules.hosts;
        let is_anonymous = dialogs::is_anonymous(&self.from)
            && number_in(&self.from).eq_ignore_ascii_case("anonymous");
        // One that may not be shown has come so far because it calls for help.
        let as_it_is =
            || rewritten(&self.from, &number_in(&self.from), hosts.from.as_deref(), false);
        if let Some(from) =
            calling(&self.from, &hosts.from).or_else(as_it_is).filter(|_| !is_anonymous)
        {
            self.from = from;
        }
        // A service URN stays in To, whatever number stands for it (RFC 6881).
        let is_urn = self.to.get(..5).is_some_and(|head| head.eq_ignore_ascii_case("<urn:"));
        let is_translated =
            is_routed && !is_urn && stage != RuleStage::Inbound && !rules.callee.is_empty();
        let called =
            if is_translated { Routing::number(&self.target.uri) } else { number_in(&self.to) };
        if let Some(to) = rewritten(&self.to, &called, hosts.to.as_deref(), false) {
            self.to = to;
        }
        if rules.caller.is_empty() && rules.caller_ids.is_none() && hosts.asserted.is_none() {
            return;
        }
        for name in ASSERTING {
            let old = self.values(name);
            let new: Vec<String> = old
                .iter()
                .flat_map(|value| items(value.as_bytes()))
                .filter_map(|it| calling(&it, &hosts.asserted))
                .collect();
            if new != old {
                self.set(name, new);
            }
        }
    }

    fn act(&mut self, action: &HeaderAction, tenant: &str) {
        match action {
            HeaderAction::Remove(name) => self.set(name, Vec::new()),
            HeaderAction::Set { name, value } => {
                let value =
                    value.replace("{tenant}", tenant).replace("{callee}", &number_in(&self.to));
                self.set(name, vec![value.replace("{caller}", &number_in(&self.from))]);
            }
            HeaderAction::Copy { from, to } => {
                let values = self.values(from);
                if !values.is_empty() {
                    self.set(to, values);
                }
            }
        }
    }

    /// The values of a field as they would leave now.
    fn values(&self, name: &str) -> Vec<String> {
        match [(FROM, &self.from), (TO, &self.to)]
            .into_iter()
            .find(|(known, _)| is_named(known, name))
        {
            Some((_, identity)) => vec![identity.clone()],
            None => {
                let added = self.target.fields.iter().filter_map(|field| field.split_once(": "));
                let added = added
                    .filter(|(other, _)| is_named(other, name))
                    .map(|(_, value)| value.to_owned());
                added
                    .chain(
                        self.passing(name)
                            .map(|header| String::from_utf8_lossy(header.value).into_owned()),
                    )
                    .collect()
            }
        }
    }

    fn passing(&self, pattern: &str) -> impl Iterator<Item = Header<'_>> {
        self.invite.headers().filter(move |it| {
            is_named(it.raw_name, pattern) && !is_removed(&self.target, it.raw_name)
        })
    }

    fn set(&mut self, pattern: &str, values: Vec<String>) {
        let removal = self.passing(pattern).next().map(|_| pattern.to_owned());
        self.target.removed_fields.extend(removal);
        let fields = &mut self.target.fields;
        fields.retain(|field| {
            field
                .split_once(": ")
                .is_none_or(|(name, _)| !is_named(name, pattern) || !is_editable(name))
        });
        fields.extend(values.into_iter().map(|value| format!("{pattern}: {value}")));
    }
}

/// Whether a field of the caller's is kept from a target.
pub(crate) fn is_removed(target: &Target, name: &str) -> bool {
    target.removed_fields.iter().any(|pattern| is_named(name, pattern)) && is_editable(name)
}

/// The calling numbers that an INVITE names besides that in From.
pub(crate) fn asserted_numbers(invite: &Message) -> Vec<String> {
    let fields = invite
        .headers()
        .filter(|it| ASSERTING.iter().any(|name| it.raw_name.eq_ignore_ascii_case(name)));
    fields
        .flat_map(|field| items(field.value))
        .take(MAX_IDENTITIES)
        .map(|it| number_in(&it))
        .collect()
}

/// Whether a field has this name in any spelling; or begins so, if `pattern` ends with `*`.
fn is_named(name: &str, pattern: &str) -> bool {
    let long = |name| match HeaderName::from_bytes(str::as_bytes(name)) {
        known if known != HeaderName::Other => known.as_str(),
        _ => name,
    };
    match pattern.strip_suffix('*') {
        Some(prefix) => {
            long(name).get(..prefix.len()).is_some_and(|head| head.eq_ignore_ascii_case(prefix))
        }
        None => long(name).eq_ignore_ascii_case(long(pattern)),
    }
}

fn items(value: &[u8]) -> impl Iterator<Item = String> {
    ListItems::new(value)
        .flatten()
        .take(MAX_IDENTITIES)
        .map(|item| String::from_utf8_lossy(item).into_owned())
}

fn number_in(identity: &str) -> String {
    Address::parse(identity.as_bytes()).map(|it| Routing::number(it.uri)).unwrap_or_default()
}

/// An identity with this number and host; `None` if it cannot be read. A display name that is a number goes if it
/// could contradict: phones show it.
fn rewritten(
    identity: &str,
    number: &str,
    host: Option<&str>,
    is_screened: bool,
) -> Option<String> {
    let address = Address::parse(identity.as_bytes()).ok()?;
    let is_other = number != Routing::number(address.uri);
    let mut uri = if is_other { with_number(address.uri, number) } else { address.uri.to_owned() };
    if is_other && uri == address.uri {
        // Its scheme has no place for a number.
        uri = format!("tel:{number}");
    }
    if let Some(host) = host {
        uri = at_host(&uri, host).unwrap_or(uri);
    }
    let is_misleading = (is_other || is_screened) && dialogs::is_number_named(identity.as_bytes());
    if uri == address.uri && !is_misleading {
        return Some(identity.to_owned());
    }
    let display = std::str::from_utf8(address.display).ok()?;
    let (_, rest) = identity.trim_start().strip_prefix(display)?.split_once(address.uri)?;
    let parameters = rest.trim_start().trim_start_matches('>');
    let display = if is_misleading { "" } else { display };
    Some(format!("{display} <{uri}>{parameters}").trim_start().to_owned())
}

/// A `tel:` URI becomes a SIP URI by that (RFC 3261 section 19.1.6); others have no host.
fn at_host(uri: &str, host: &str) -> Option<String> {
    let parsed @ Uri { scheme, user, params, .. } = Uri::parse(uri).ok()?;
    if scheme.eq_ignore_ascii_case("tel") {
        return Some(format!("sip:{}{params}@{host};user=phone", user?));
    }
    let user = user.map(|user| format!("{user}@")).unwrap_or_default();
    parsed.is_sip().then(|| format!("{scheme}:{user}{host}{params}"))
}

const FROM: &str = "From";
const TO: &str = "To";

/// Fields by which a callee is shown a calling number, besides From.
const ASSERTING: [&str; 3] = ["P-Asserted-Identity", "P-Preferred-Identity", "Remote-Party-ID"];
const MAX_IDENTITIES: usize = 8;

/// What rules may write for one target. Room is left for credentials and session timers.
const MAX_FIELDS: usize = limits::MAX_TARGET_FIELDS - 8;
const MAX_BYTES: usize = 8 << 10;
