//! Header manipulation: applies rules to the INVITE for one target.
//!
//! The caller's INVITE is stored unchanged. The differences are written into the [`Target`] before
//! it is committed: added headers, removed headers, and replacements for From and To.
//!
//! Invariant: messages are built from these stored edits, never from the rules, so a retransmission
//! is identical under any configuration.

use std::time::Duration;

use holdline_leg::header_policy::{is_editable, is_named, is_removed, is_withheld};
use holdline_model::{AddedFields, CallRecord, Name, Target, limits};
use holdline_routing::{
    CallOrigin, HeaderAction, Route, Routing, RuleStage, Rules, Steps, with_number, with_user_phone,
};
use holdline_sip::message::{Address, Header, ListItems, Message, Uri};

use crate::USERS;
use crate::identity::caller_id::{self, ASSERTING, is_allowed};
use crate::identity::stir::number::in_identity as number_in;

/// The headers to add to the INVITE to one target, and the names of those to remove.
pub(super) type HeaderEdits = (AddedFields, Vec<String>);

/// Applies the rules of one call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rewriter<'a> {
    pub(crate) routing: &'a Routing,
    pub(crate) route: Option<&'a Route>,
    pub(crate) record: &'a CallRecord,
    /// The INVITE after trust filtering.
    pub(crate) invite: &'a Message,
    /// The caller, whose tenant differs from the record's if a number has forwarded the call.
    pub(crate) origin: CallOrigin<'a>,
    /// Whether From presents another party than the caller, and was screened when that party called.
    pub(crate) is_on_behalf: bool,
}

/// The INVITE for one target while rules are being applied.
pub(super) struct DraftInvite<'a> {
    pub(super) invite: &'a Message,
    pub(super) target: Target,
    /// `from` and `to` have no tag.
    pub(super) from: String,
    pub(super) to: String,
}

impl Rewriter<'_> {
    /// Rewrites all targets of the call. Returns `None` if [`Rewriter::target`] does for any of
    /// them.
    pub(crate) fn all(&self, steps: &mut Steps) -> Option<Vec<Target>> {
        self.record.targets.iter().map(|target| self.target(target.clone(), steps)).collect()
    }

    /// Applies the rules to a target. Returns `None` if the edits exceed the size limits of a
    /// record.
    pub(crate) fn target(&self, target: Target, steps: &mut Steps) -> Option<Target> {
        let record = self.record;
        let invite = self.invite;
        let stages = self.stages(Some(&target.trunk));
        if stages.iter().all(|(_, rules)| *rules == Rules::NONE) {
            return Some(target);
        }
        let from = record.admission.caller_id.clone();
        let to = format!("<{}>", record.admission.to);
        // The caller is withheld from this user, so Copy actions must not leak the identity.
        let is_hidden = target.trunk.as_str() == USERS && is_withheld(invite);
        let shown = target.from.clone().unwrap_or_else(|| from.clone());
        let dialed = target.to.clone().unwrap_or_else(|| to.clone());
        let mut draft = DraftInvite { invite, target, from: shown, to: dialed };
        let presents_other =
            self.is_on_behalf || record.admission.presentation.forwarded_caller.is_some();
        for (stage, rules) in stages {
            let before = number_in(&draft.from);
            let keeps_caller = presents_other && stage == RuleStage::Inbound;
            // An INVITE with Replaces has no route: it goes to a Contact rather than a number.
            draft.identities(
                stage,
                &self.origin_at(stage),
                rules,
                self.route.is_some(),
                keeps_caller,
            );
            let after = number_in(&draft.from);
            if after != before {
                steps.record(|| {
                    format!("{}: caller {before} → {after}", stage.at(&draft.target.trunk))
                });
            }
            for action in rules
                .headers
                .iter()
                .filter(|action| !is_hidden || !matches!(action, HeaderAction::Copy { .. }))
            {
                draft.act(action, &record.admission.tenant);
            }
        }
        if stages.iter().any(|(_, rules)| rules.user_phone) {
            draft.mark_numbers();
        }
        let mut target = draft.target;
        target.from = Some(draft.from).filter(|new| *new != from);
        target.to = Some(draft.to).filter(|new| *new != to);
        let fits =
            target.edited_fields() <= MAX_FIELDS && target.edited_bytes() + from.len() <= MAX_BYTES;
        fits.then_some(target)
    }

    /// Returns the smallest maximum duration set by the inbound, route and first outbound rules.
    pub(crate) fn max_duration(&self) -> Option<Duration> {
        // A call that is handed to an application has no target.
        let trunk = self.record.targets.first().map(|target| &target.trunk);
        let stages = self.stages(trunk);
        stages.into_iter().filter_map(|(_, rules)| rules.max_duration).min()
    }

    /// Returns the origin whose tenant's numbers count as owned at a stage.
    fn origin_at(&self, stage: RuleStage) -> CallOrigin<'_> {
        match stage {
            RuleStage::Inbound => self.origin,
            RuleStage::Route | RuleStage::Outbound => {
                CallOrigin { tenant: &self.record.admission.tenant, ..self.origin }
            }
        }
    }

    fn stages(&self, trunk: Option<&Name>) -> [(RuleStage, &Rules); 3] {
        let admission = &self.record.admission;
        let trunk = trunk.and_then(|name| self.routing.trunk(name));
        [
            (RuleStage::Inbound, self.routing.inbound_rules(&admission.trunk, self.origin.tenant)),
            (RuleStage::Route, self.route.map_or(Rules::NONE, |route| &route.rules)),
            (RuleStage::Outbound, trunk.map_or(Rules::NONE, |trunk| &trunk.policy.outbound)),
        ]
    }
}

impl DraftInvite<'_> {
    /// Rewrites the numbers and hosts in From, To and the asserted identity headers. With
    /// `keeps_caller`, screening leaves From alone and only removes asserted identities.
    fn identities(
        &mut self,
        stage: RuleStage,
        origin: &CallOrigin<'_>,
        rules: &Rules,
        is_routed: bool,
        keeps_caller: bool,
    ) {
        if rules.caller_ids.is_some() {
            self.screen_names(|number| is_allowed(rules, stage, origin, number), keeps_caller);
        }
        let calling = |identity: &str, host: &Option<String>| {
            let number = number_in(identity);
            let shown = rules.calling(stage, &number, origin)?;
            if keeps_caller && shown != rules.translated_caller(&number) {
                return None;
            }
            rewritten(identity, &shown, host.as_deref())
        };
        let hosts = &rules.hosts;
        let is_anonymous = caller_id::is_anonymous(&self.from)
            && caller_id::is_anonymous_number(&number_in(&self.from));
        // A disallowed caller ID gets this far only on an emergency call or with `keeps_caller`.
        let as_it_is = || {
            let number = number_in(&self.from);
            let translated = keeps_caller.then(|| rules.translated_caller(&number));
            let shown = translated.as_deref().unwrap_or(number.as_str());
            rewritten(&self.from, shown, hosts.from.as_deref())
        };
        if let Some(from) =
            calling(&self.from, &hosts.from).or_else(as_it_is).filter(|_| !is_anonymous)
        {
            self.from = from;
        }
        // A service URN stays in To even if it is routed as a number (RFC 6881).
        let is_urn = self.to.get(..5).is_some_and(|head| head.eq_ignore_ascii_case("<urn:"));
        let is_translated =
            is_routed && !is_urn && stage != RuleStage::Inbound && !rules.callee.is_empty();
        let called = is_translated.then(|| Routing::number(&self.target.uri));
        // A target without a number yields its whole URI.
        let called =
            called.filter(|number| !number.contains(':')).unwrap_or_else(|| number_in(&self.to));
        if let Some(to) = rewritten(&self.to, &called, hosts.to.as_deref()) {
            self.to = to;
        }
        let translates = !rules.caller.is_empty() || rules.country.is_some();
        if !translates && rules.caller_ids.is_none() && hosts.asserted.is_none() {
            return;
        }
        for name in ASSERTING {
            let old = self.values(name);
            let new: Vec<String> = old
                .iter()
                .flat_map(|value| items(value.as_bytes()))
                .filter_map(|identity| calling(&identity, &hosts.asserted))
                .collect();
            if new != old {
                self.set(name, new);
            }
        }
    }

    /// Removes the display names that show a number which the caller may not present. Phones show a
    /// display name in place of the number, even that of an anonymous caller.
    fn screen_names(&mut self, is_allowed: impl Fn(&str) -> bool, keeps_caller: bool) {
        let screened = |identity: &str| {
            if !caller_id::has_unscreened_name(identity, &is_allowed) {
                return Some(identity.to_owned());
            }
            with_uri(identity, Address::parse(identity.as_bytes()).ok()?.uri, false)
        };
        if !keeps_caller {
            self.from = screened(&self.from).unwrap_or_else(|| caller_id::ANONYMOUS.to_owned());
        }
        for name in ASSERTING.into_iter().chain(NAMING) {
            let values = self.values(name);
            let all = values.iter().flat_map(|value| ListItems::new(value.as_bytes()).flatten());
            let old: Vec<String> =
                all.map(|bytes| String::from_utf8_lossy(bytes).into_owned()).collect();
            let new: Vec<String> = old.iter().filter_map(|identity| screened(identity)).collect();
            if new != old {
                self.set(name, new);
            }
        }
    }

    /// Adds `user=phone` to the Request-URI, From, To and the asserted identity headers.
    fn mark_numbers(&mut self) {
        let marked = |identity: &str| {
            let address = Address::parse(identity.as_bytes()).ok();
            let new = address
                .and_then(|address| with_uri(identity, &with_user_phone(address.uri)?, true));
            new.unwrap_or_else(|| identity.to_owned())
        };
        self.from = marked(&self.from);
        self.to = marked(&self.to);
        // A device's Contact must stay as it was registered.
        let is_trunk = self.target.trunk.as_str() != USERS;
        if let Some(uri) = with_user_phone(&self.target.uri).filter(|_| is_trunk) {
            self.target.uri = uri;
        }
        for name in ASSERTING {
            let old = self.values(name);
            let each = old.iter().flat_map(|value| items(value.as_bytes()));
            let new: Vec<String> = each.map(|identity| marked(&identity)).collect();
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

    /// Returns the values of a header after the edits so far.
    pub(super) fn values(&self, name: &str) -> Vec<String> {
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
        self.invite.headers().filter(move |header| {
            is_named(header.raw_name, pattern) && !is_removed(&self.target, header.raw_name)
        })
    }

    pub(super) fn set(&mut self, pattern: &str, values: Vec<String>) {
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

/// Returns the calling numbers in the asserted identity headers.
pub(crate) fn asserted_numbers(invite: &Message) -> Vec<String> {
    let fields = invite
        .headers()
        .filter(|header| ASSERTING.iter().any(|name| header.raw_name.eq_ignore_ascii_case(name)));
    fields
        .flat_map(|field| items(field.value))
        .take(MAX_IDENTITIES)
        .map(|identity| number_in(&identity))
        .collect()
}

pub(super) fn items(value: &[u8]) -> impl Iterator<Item = String> {
    ListItems::new(value)
        .flatten()
        .take(MAX_IDENTITIES)
        .map(|item| String::from_utf8_lossy(item).into_owned())
}

/// Returns an identity with the given number and host, or `None` if it does not parse. A numeric
/// display name that could contradict the number is removed, because phones show it.
pub(super) fn rewritten(identity: &str, number: &str, host: Option<&str>) -> Option<String> {
    let address = Address::parse(identity.as_bytes()).ok()?;
    let is_other = number != Routing::number(address.uri);
    let mut uri = if is_other { with_number(address.uri, number) } else { address.uri.to_owned() };
    if is_other && uri == address.uri {
        // The URI scheme cannot hold a number.
        uri = with_number("tel:0", number);
    }
    if let Some(host) = host {
        uri = at_host(&uri, host).unwrap_or(uri);
    }
    let is_misleading = is_other && caller_id::is_number_named(identity.as_bytes());
    if uri == address.uri && !is_misleading {
        return Some(identity.to_owned());
    }
    with_uri(identity, &uri, !is_misleading)
}

/// Replaces the URI of an identity. Returns `None` if the identity does not parse.
pub(super) fn with_uri(identity: &str, uri: &str, keeps_name: bool) -> Option<String> {
    let address = Address::parse(identity.as_bytes()).ok()?;
    let display = std::str::from_utf8(address.display).ok()?;
    let (_, rest) = identity.trim_start().strip_prefix(display)?.split_once(address.uri)?;
    let parameters = rest.trim_start().trim_start_matches('>');
    let display = if keeps_name { display } else { "" };
    Some(format!("{display} <{uri}>{parameters}").trim_start().to_owned())
}

/// Sets the host of a SIP URI, or converts a `tel:` URI to a SIP URI at that host (RFC 3261 section
/// 19.1.6). Returns `None` for other schemes.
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

/// The other headers whose display names a phone may show.
const NAMING: [&str; 4] = ["Diversion", "History-Info", "Referred-By", "Reply-To"];
const MAX_IDENTITIES: usize = 8;

/// The maximum number of header edits per target, leaving space for credentials, session timers
/// and STIR/SHAKEN.
const MAX_FIELDS: usize = limits::MAX_TARGET_FIELDS - 48;
const MAX_BYTES: usize = 8 << 10;
