//! Calls to our own numbers: those in the number table, and those that a route gives to a user
//! or an application.
//!
//! The table takes precedence over routes. Its numbers are public, so every trunk and user may call
//! them.
//!
//! Invariant: a number reaches only a user, customer trunk or application of the tenant that owns
//! it, and that tenant pays for forwarding it to a number outside the table.

use holdline_model::number::{NumberTable, NumberTarget, PhoneNumber, ResolvedTarget};
use holdline_model::{Aor, Cause, DialedNumber, EndReason, Name, Target};

use super::emergency::is_sos;
use super::{Routing, ScreenedCall, is_number, with_number};
use crate::{CallOrigin, RouteBy, Steps, UserDestination};

/// The number to which the number table forwards a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forward {
    /// The Request-URI with that number.
    pub uri: String,
    /// If the call leaves the table: the last number in it, and its owner.
    pub off_net: Option<(PhoneNumber, Name)>,
}

impl ScreenedCall {
    /// Returns the URI that is routed, for a call that arrived with `received`.
    #[must_use]
    pub fn routed_uri<'a>(&'a self, received: &'a str) -> &'a str {
        self.forward
            .as_ref()
            .map(|forward| &forward.uri)
            .or(self.uri.as_ref())
            .map_or(received, |uri| uri)
    }

    /// Returns the origin by which the call is routed.
    #[must_use]
    pub fn routed<'a>(&'a self, origin: CallOrigin<'a>) -> CallOrigin<'a> {
        let origin = CallOrigin { route_by: self.route_by.as_ref(), ..origin };
        self.payer().map_or(origin, |payer| origin.forwarded_by(payer))
    }

    /// Returns the tenant that the call belongs to, if that is not determined by its caller.
    #[must_use]
    pub fn payer(&self) -> Option<&Name> {
        self.forward.as_ref()?.off_net.as_ref().map(|(_, tenant)| tenant)
    }

    /// Returns whether a call from `tenant` still belongs to it.
    #[must_use]
    pub fn is_paid_by(&self, tenant: &Name) -> bool {
        self.payer().is_none_or(|payer| payer == tenant)
    }

    /// Returns whether the number table sends the call to a trunk or to another number.
    #[must_use]
    pub const fn is_own_number(&self) -> bool {
        self.forward.is_some() || matches!(self.route_by, Some(RouteBy::Trunk(_)))
    }

    /// Returns the application to which the call is handed.
    #[must_use]
    pub const fn application(&self) -> Option<&Name> {
        if let Some(RouteBy::Application(name)) = &self.route_by { Some(name) } else { None }
    }

    /// Returns the user who receives the calls to the called number.
    #[must_use]
    pub const fn user(&self) -> Option<&UserDestination> {
        if let Some(RouteBy::User(user)) = &self.route_by { Some(user) } else { None }
    }
}

impl Routing {
    /// Records in `call` where it goes if `uri`, as it is after the inbound rules, has one of our
    /// numbers. That is the number's first target, and the others become [`ScreenedCall::fallbacks`].
    pub fn deliver(
        &self,
        uri: &str,
        origin: &CallOrigin<'_>,
        call: &mut ScreenedCall,
        steps: &mut Steps,
    ) {
        if call.rejection.is_some() {
            return;
        }
        let called = if is_sos(uri) { self.sos(origin).to_owned() } else { Self::number(uri) };
        // Only an admin may redirect emergency calls, but an operator may change the table.
        let table = origin.numbers.filter(|_| !call.is_emergency);
        let Some((table, dialed)) = table.zip(called.parse::<PhoneNumber>().ok()) else {
            return self.deliver_by_route(&called, origin, call, steps);
        };
        let Ok(resolved) = table.resolve(dialed) else {
            call.rejection = Some(EndReason::NumberLoop.cause(482));
            return;
        };
        let mut all = Vec::with_capacity(resolved.len());
        for target in &resolved {
            let mut one = call.clone();
            one.rejection = self.follow(uri, dialed, target, origin, &mut one, steps).err();
            if let Some(cause) = one.rejection.as_ref().filter(|_| resolved.len() > 1) {
                steps.record(|| format!("{} is skipped: {}", target.target, cause.text));
            }
            if one.payer().is_some() {
                let outside = Self::number(one.routed_uri(uri));
                self.deliver_by_route(&outside, origin, &mut one, steps);
            }
            all.push(one);
        }
        if all.iter().any(|one| one.rejection.is_none()) {
            all.retain(|one| one.rejection.is_none());
        }
        let mut all = all.into_iter();
        let Some(first) = all.next() else {
            return self.deliver_by_route(&called, origin, call, steps);
        };
        let fallbacks = all.filter(|one| one.rejection.is_none()).collect();
        *call = ScreenedCall { fallbacks, ..first };
    }

    /// Records the user or application that a route gives the number `called` to, if any.
    fn deliver_by_route(
        &self,
        called: &str,
        origin: &CallOrigin<'_>,
        call: &mut ScreenedCall,
        steps: &mut Steps,
    ) {
        if call.rejection.is_some() || call.route_by.is_some() {
            return;
        }
        let origin = call.routed(*origin);
        let routes = self
            .routes_of(called)
            .filter(|resolved| resolved.route.application.is_none() || !call.is_emergency);
        let route = self.first_open(routes, called, &origin).map(|resolved| &resolved.route);
        let is_public =
            call.is_emergency || route.is_some_and(|route| self.is_public(route, &origin));
        if let Some((route, name)) =
            route.and_then(|route| Some((route, route.application.clone()?)))
        {
            steps.record(|| format!("{called} matches route \"{}\"", route.id()));
            self.hand_over(name, call, steps);
        } else if let Some((route, aor)) =
            route.and_then(|route| Some((route, route.user.clone()?)))
        {
            steps.record(|| format!("{called} matches route \"{}\" to user {aor}", route.id()));
            let is_pbx = route.is_pbx.unwrap_or(called != route.prefix);
            let user = UserDestination { aor, owner: None, is_pbx, is_public };
            call.route_by = Some(RouteBy::User(user));
        }
    }

    /// Sends a call for the number `dialed` to one of its targets.
    fn follow(
        &self,
        uri: &str,
        dialed: PhoneNumber,
        resolved: &ResolvedTarget<'_>,
        origin: &CallOrigin<'_>,
        call: &mut ScreenedCall,
        steps: &mut Steps,
    ) -> Result<(), Cause> {
        let ResolvedTarget { number, tenant, ref target } = *resolved;
        call.entry = Some((number, tenant.into()));
        if number != dialed {
            steps.record(|| format!("number table: {dialed} is forwarded to {number}"));
            call.forward = Some(Forward { uri: forwarded(uri, number), off_net: None });
        }
        steps.record(|| format!("number table: {number} of tenant {tenant} routes to {target}"));
        let unassigned = || EndReason::NumberUnassigned.cause(404);
        match target {
            NumberTarget::User(name) | NumberTarget::Pbx(name) => {
                let aor = name.parse().map_err(|_| unassigned())?;
                let owner = Some(tenant.into());
                let is_pbx = matches!(target, NumberTarget::Pbx(_));
                let user = UserDestination { aor, owner, is_pbx, is_public: true };
                call.route_by = Some(RouteBy::User(user));
            }
            NumberTarget::Trunk(name) => {
                let trunk = self.trunk(&Name::from(&**name));
                let trunk =
                    trunk.filter(|trunk| trunk.is_customer_of(tenant)).ok_or_else(unassigned)?;
                call.route_by = Some(RouteBy::Trunk(trunk.name.clone()));
            }
            NumberTarget::Application(name) => {
                let name = self.application_name(tenant, name);
                let application = self.application_named(&name);
                application
                    .filter(|application| application.tenant.as_str() == tenant)
                    .ok_or_else(unassigned)?;
                self.hand_over(name, call, steps);
            }
            NumberTarget::Number(next) => {
                steps.record(|| format!("the call to {next} belongs to tenant {tenant}"));
                let off_net = Some((number, tenant.into()));
                call.forward = Some(Forward { uri: forwarded(uri, *next), off_net });
                self.check_barring(&next.to_string(), &origin.forwarded_by(tenant))?;
            }
        }
        Ok(())
    }

    /// Applies the barring rules to a number that the caller did not dial.
    ///
    /// # Errors
    /// The cause, if a rule bars the number.
    pub fn check_barring(&self, number: &str, origin: &CallOrigin<'_>) -> Result<(), Cause> {
        let number = DialedNumber::new(number);
        let barring = self.barrings_of(origin.tenant).find(|barring| barring.bars(origin, number));
        barring.map_or(Ok(()), |barring| Err(barring.cause()))
    }

    /// Returns the users who receive the calls to the number in `from`, and may therefore call with
    /// it. The number is in the format of `tenant`. A route for every number grants none.
    #[must_use]
    pub fn users_with_number(&self, tenant: &str, from: &str, table: &NumberTable) -> Vec<Aor> {
        if !is_number(from) {
            return Vec::new();
        }
        let received = Self::number(from);
        let number = self.inbound_rules(Target::USERS, tenant).translated_caller(&received);
        if let Some(listed) =
            number.parse::<PhoneNumber>().ok().filter(|listed| table.get(*listed).is_some())
        {
            let resolved = table.resolve(listed).unwrap_or_default();
            let own = resolved.iter().filter(|found| found.tenant == tenant);
            let users = own.filter_map(|found| found.target.user()?.parse::<Aor>().ok());
            return users.filter(|_| table.owns(tenant, &number)).collect();
        }
        let mut routes = self.routes_of(&number).map(|resolved| &resolved.route).peekable();
        let longest = routes.peek().map(|route| route.prefix.as_str());
        let longest = longest.filter(|prefix| !prefix.trim_start_matches('+').is_empty());
        let mut closest = routes.take_while(|route| Some(route.prefix.as_str()) == longest);
        closest.find_map(|route| route.user.clone()).into_iter().collect()
    }

    /// Returns the Request-URI with the number from To, if `trunk` has the called number there.
    #[must_use]
    pub fn called_in_to(&self, trunk: &Name, request_uri: &str, to: &str) -> Option<String> {
        // A carrier that addresses our registered Contact has no other place for the number.
        let is_to_account = |account: &super::TrunkAccount| account.is_user_of(request_uri);
        let trunk = self.trunk(trunk).filter(|trunk| {
            trunk.policy.is_called_number_in_to
                || trunk.policy.account.as_ref().is_some_and(is_to_account)
        })?;
        let uri = is_number(to).then(|| with_number(request_uri, &Self::number(to)))?;
        Some(trunk.without_tech_prefix(&uri).unwrap_or(uri)).filter(|uri| uri != request_uri)
    }
}

/// Returns `uri` with another number, and without the parameters, which described the first.
fn forwarded(uri: &str, number: PhoneNumber) -> String {
    let scheme = uri.split(':').next().unwrap_or_default();
    match uri.split_once('@').and_then(|(_, host)| host.split([';', '?']).next()) {
        Some(host) => format!("{scheme}:{number}@{host}"),
        None => format!("tel:{number}"),
    }
}
