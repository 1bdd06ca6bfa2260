//! The rules for one call. Each rule first finds a harm without regard to faults, and then looks for
//! an allowance, which the call's own messages must show that it needs.

use holdline_model::limits::IN_SERVICE_MS;
use holdline_model::{Disposition, EndReason, HangupBy, Relocation};
use holdline_peer::check::follows_from_lost_address;
use holdline_peer::{Anomaly, Kind, UaMethod, UaRole, Way};

use crate::history::{ACK, ANSWER, BYE, Bill, CANCEL, Call, Dialog, INVITE, bye_of, released};
use crate::incident::{Cause, Condition, DISCOVERY_MS, Event, IN_FLIGHT_MS, Incident, Incidents};
use crate::report::{Allowance, Finding, Harm, Report};

/// A caller waits this long for a first response, and a party for the other's BYE.
const RESPONSE_MS: u64 = 4_000;
/// The tolerance of the billed duration.
const BILL_MS: u64 = 1_000;
/// A call that could not be moved ends this long after a party has left.
const UNMOVED_MS: u64 = 35_000;
/// How long a takeover or slow commits may keep a call up, unbilled, after its money has run out.
const UNPAID_MS: u64 = 3_000;
/// How long before its takeover a node that still responds may have stopped serving.
const IMPAIRED_MS: u64 = 3_500;
/// The longest cut that can fall between two probes.
const UNNOTICED_MS: u64 = 450;
/// How long after a gap a BYE may be the retransmission of one that fell into it: timer T2 with some
/// slack, or timer F if the peer uses a connection.
const WINDOW_MS: u64 = 4_500;
const CONNECTION_WINDOW_MS: u64 = 32_500;
/// A slow link delivers a datagram at most this long after one that was sent later.
const REORDER_MS: u64 = 200;

pub(crate) fn check(call: &Call, incidents: &Incidents, report: &mut Report) {
    let case = Case { call, incidents };
    let found = &mut report.findings;
    if let Some(invite) = call.invite() {
        found.extend(case.first_response(invite));
        found.extend(case.outcome(invite));
        for (index, leg) in call.callees.iter().enumerate() {
            found.extend(case.rung_twice(index));
            found.extend(case.hung_up_on(leg));
            found.extend(case.release(leg));
        }
        found.extend(case.dropped());
        found.extend(case.hang_up());
        found.extend(case.ack());
        if let Some(loss) = case.must_leave(invite) {
            let late = case.moved(loss);
            report.moved += usize::from(late.is_none());
            found.extend(late.or_else(|| case.relocation()));
        }
        if !call.plan.is_unbilled {
            found.extend(case.cdr().or_else(|| case.overbilled()).or_else(|| case.underbilled()));
        }
    } else if call.plan.status.is_some() {
        found.extend(case.harm(Harm::Failed, "it was not placed".to_owned(), None));
    }
    found.extend(case.surplus());
    found.extend(call.side_charges.iter().find_map(|charge| case.side_charge(charge)));
    for dialog in call.dialogs() {
        found.extend(case.never_ended(dialog));
        found.extend(case.reinvites(dialog));
        found.extend(dialog.anomalies.iter().map(|anomaly| case.anomaly(dialog, anomaly)));
    }
}

struct Case<'a> {
    call: &'a Call,
    incidents: &'a Incidents,
}

/// The setup of the call.
impl Case<'_> {
    fn harm(&self, harm: Harm, detail: String, allowance: Option<Allowance>) -> Option<Finding> {
        Some(Finding::new(&self.call.number, harm, detail, allowance))
    }

    fn owed(&self, invite: Event) -> Option<u16> {
        self.incidents.owed(invite.peer.ip(), invite.at, invite.at + IN_FLIGHT_MS)
    }

    /// Returns the allowance for an INVITE to a site that owes it no particular response.
    fn site_trouble(&self, invite: Event) -> Option<Allowance> {
        let mut here = self.incidents.at(invite.peer.ip(), invite.at, invite.at + IN_FLIGHT_MS);
        let allowance = here.next().map_or(Allowance::TwoLosses, |_| Allowance::SiteDown);
        self.owed(invite).is_none().then_some(allowance)
    }

    fn first_response(&self, invite: Event) -> Option<Finding> {
        let waited = self.call.responses().next().map(|(_, at)| at.saturating_sub(invite.at));
        if waited.is_some_and(|ms| ms <= RESPONSE_MS) {
            return None;
        }
        // The intervals between retransmissions of an INVITE double without a limit.
        let delay = self.incidents.delay(invite).filter(|delay| {
            waited.is_none_or(|ms| ms <= (delay.until - invite.at).saturating_mul(2))
        });
        let allowance = self.site_trouble(invite).or(match delay.map(|delay| delay.cause) {
            Some(Cause::Election) => Some(Allowance::Election),
            Some(Cause::Outage) => Some(Allowance::Outage),
            Some(Cause::Takeover | Cause::Site) | None => None,
        });
        let detail =
            waited.map_or("no response".to_owned(), |ms| format!("a response after {ms} ms"));
        self.harm(Harm::SlowResponse, detail, allowance)
    }

    /// A call ends as its parties decide.
    fn outcome(&self, invite: Event) -> Option<Finding> {
        let expected = self.call.plan.status?;
        let response = self.call.response();
        let status = response.map(|(status, _)| status);
        if self.owed(invite) == Some(503) {
            let allowance = (status == Some(503)).then_some(Allowance::SiteDown);
            return self.harm(Harm::Failed, format!("{status:?} from an isolated site"), allowance);
        }
        if status == Some(200) && self.call.callee().is_none() {
            return self.harm(Harm::Failed, "it did not reach the callee".to_owned(), None);
        }
        if status == Some(expected) {
            return None;
        }
        let ended = response.map_or(u64::MAX, |(_, at)| at);
        let is_interrupted = self.incidents.at(invite.peer.ip(), invite.at, ended).next().is_some();
        let is_overloaded = self.has(&[Condition::Overloaded], invite.at, ended);
        let has_given_up = self.canceled().is_some();
        let allowance = match status {
            Some(503) if !self.is_admitted() && is_overloaded => Some(Allowance::Overload),
            Some(503) if !self.is_admitted() => self.site_trouble(invite),
            // The caller may have stopped waiting.
            None if !self.is_admitted() => self.site_trouble(invite).or(self.election(invite)),
            _ if self.has_timed_out() => Some(Allowance::RingTimeout),
            _ if is_interrupted && (has_given_up || self.call.plan.is_over_connection) => {
                Some(Allowance::SetupLost)
            }
            Some(487) if has_given_up => self.site_trouble(invite).or(self.election(invite)),
            _ => None,
        };
        self.harm(
            Harm::Failed,
            format!("final response {status:?} instead of {expected}"),
            allowance,
        )
    }

    /// Returns the allowance for a first response that an election has delayed.
    fn election(&self, invite: Event) -> Option<Allowance> {
        self.first_response(invite)?.allowance.filter(|allowance| *allowance == Allowance::Election)
    }

    /// Returns whether the caller has got a provisional response or the answer.
    fn is_admitted(&self) -> bool {
        self.call.responses().any(|(status, _)| status < 300)
    }

    fn canceled(&self) -> Option<u64> {
        self.call.caller.as_ref()?.sent(CANCEL)
    }

    /// Returns whether the ring timeout has ended the call during a fault.
    fn has_timed_out(&self) -> bool {
        let (Some(limit), Some(placed), Some((408, at))) =
            (self.call.plan.ring_timeout_ms, self.call.placed(), self.call.response())
        else {
            return false;
        };
        let is_lossy =
            |incident: &Incident| !incident.is_mild() || incident.condition == Condition::Cut;
        // The switch's clock may be a little fast.
        at - placed >= limit * 9 / 10 && self.incidents.during(placed, at).any(is_lossy)
    }

    fn has(&self, conditions: &[Condition], from: u64, until: u64) -> bool {
        self.incidents.during(from, until).any(|incident| conditions.contains(&incident.condition))
    }

    /// A callee is dialed again only if it has rejected the previous leg.
    fn rung_twice(&self, index: usize) -> Option<Finding> {
        let previous = &self.call.callees[index.checked_sub(1)?];
        if previous.final_status().is_some_and(|status| status >= 300 && status != 487) {
            return None;
        }
        let first = previous.events.first()?;
        let second = self.call.callees[index].events.first()?;
        let is_gone = |incident: &Incident| {
            incident.from <= second.at
                && (incident.is_loss()
                    || (incident.strands_address() && incident.condition == Condition::Restarting))
        };
        let is_lost = self.incidents.at(first.peer.ip(), first.at, second.at).any(is_gone);
        let detail = format!("dialed at {} and at {} ms", first.at, second.at);
        self.harm(Harm::RungTwice, detail, is_lost.then_some(Allowance::Redialed))
    }

    fn is_connected(&self, leg: &Dialog) -> bool {
        self.call.callee().is_some_and(|callee| std::ptr::eq(callee, leg))
    }

    /// A callee that answers is connected, unless the caller has gone.
    fn hung_up_on(&self, leg: &Dialog) -> Option<Finding> {
        let answer = leg.first(Way::Sent, ANSWER).filter(|_| leg.final_status() == Some(200))?;
        let ended = bye_of(leg).map_or(u64::MAX, |bye| bye.at);
        let is_canceled = self.canceled().is_some_and(|at| at <= ended);
        if self.is_connected(leg) || is_canceled || self.call.plan.is_ended_by_switch {
            return None;
        }
        let allowance = match self.incidents.hit(answer) {
            _ if self.is_unknown(leg) => Some(Allowance::UnknownCallee),
            Some(incident) if incident.is_loss() => Some(Allowance::AnswerLost),
            _ => self.has_timed_out().then_some(Allowance::RingTimeout),
        };
        self.harm(Harm::CalleeHungUp, format!("it answered at {} ms", answer.at), allowance)
    }

    /// Returns whether a callee has answered, but was dialed too shortly before the loss of its
    /// address for its provisional response to be committed.
    fn is_unknown(&self, leg: &Dialog) -> bool {
        // Once the address is back, a retransmission of the 200 may still get a BYE.
        let is_just_before = |invite: &Event| {
            self.incidents.loss_of(*invite).is_some_and(|loss| {
                loss.from <= invite.at + IN_FLIGHT_MS
                    && leg.received(BYE).is_none_or(|at| at >= loss.until)
            })
        };
        leg.role == UaRole::Callee
            && leg.final_status() == Some(200)
            && !self.is_connected(leg)
            && leg.events.first().is_some_and(is_just_before)
    }

    /// A callee that was dialed from a lost address is connected or released.
    fn release(&self, leg: &Dialog) -> Option<Finding> {
        let moved_by = self.incidents.moved_by();
        self.incidents.loss_of(*leg.events.first()?).filter(|loss| loss.until > moved_by)?;
        let deadline = moved_by + DISCOVERY_MS;
        if self.is_connected(leg) || released(leg).is_some_and(|at| at <= deadline) {
            return None;
        }
        let allowance = self.is_unknown(leg).then_some(Allowance::UnknownCallee);
        self.harm(Harm::Stranded, format!("a callee was not released by {deadline} ms"), allowance)
    }

    fn ack(&self) -> Option<Finding> {
        let callee = self.call.callee().filter(|callee| callee.received(ACK).is_none())?;
        // Each retransmission of the 200 must get another ACK.
        let last =
            callee.events.iter().rfind(|event| (event.way, event.kind) == (Way::Sent, ANSWER))?.at;
        let is_lossy = |incident: &Incident| {
            matches!(incident.condition, Condition::Lossy | Condition::Cut | Condition::Unreachable)
                && last <= incident.until
        };
        let allowance =
            self.incidents.during(last, last).any(is_lossy).then_some(Allowance::AckLost);
        let allowance = allowance.or(self.is_interrupted().then_some(Allowance::Interrupted));
        self.harm(Harm::NoAck, "the callee received no ACK".to_owned(), allowance)
    }
}

/// The established call, and its end.
impl Case<'_> {
    /// Returns when the last of the initial INVITE transactions was acknowledged.
    fn set_up_at(&self) -> u64 {
        let ack = |dialog: &Dialog| match dialog.role {
            UaRole::Caller => dialog.sent(ACK),
            UaRole::Callee => dialog.received(ACK),
        };
        self.call.dialogs().map(|dialog| ack(dialog).unwrap_or(u64::MAX)).max().unwrap_or(u64::MAX)
    }

    fn ended_at(&self) -> u64 {
        self.call.first_bye().map_or(u64::MAX, |(bye, _)| bye.at)
    }

    /// Returns the loss of the address, if the call was established before it and lasted until it had
    /// to have moved.
    fn must_leave(&self, invite: Event) -> Option<&Incident> {
        let deadline = self.incidents.moved_by();
        self.incidents.loss_of(invite).filter(|loss| {
            self.call.ends().is_some()
                && self.set_up_at().saturating_add(IN_FLIGHT_MS) <= loss.from
                && deadline < self.ended_at().min(loss.until)
        })
    }

    /// Each end that accepts a re-INVITE completes one with an address that works.
    fn moved(&self, loss: &Incident) -> Option<Finding> {
        let deadline = self.incidents.moved_by();
        let has = |end: &Dialog, way, kind| {
            end.events.iter().any(|event| {
                (event.way, event.kind) == (way, kind)
                    && (loss.from..=deadline).contains(&event.at)
                    && self.incidents.loss_of(*event).is_none()
            })
        };
        let is_left = |end: &&Dialog| {
            self.call.plan.unmovable != Some(end.role)
                && !(has(end, Way::Sent, ANSWER) && has(end, Way::Received, ACK))
        };
        let role = self.call.ends()?.into_iter().find(is_left)?.role;
        self.harm(Harm::NotMoved, format!("the {role:?} had not moved by {deadline} ms"), None)
    }

    /// The CDR shows whether both ends accepted the move.
    fn relocation(&self) -> Option<Finding> {
        let found = self.call.bills.first()?.relocation;
        let has_settled = self.ended_at() > self.incidents.moved_by() + IN_FLIGHT_MS;
        let is_right = found != Relocation::None
            && (found == Relocation::Moved) == self.call.plan.unmovable.is_none();
        self.harm(Harm::WrongCdr, format!("its relocation is {found:?}"), None)
            .filter(|_| has_settled && !is_right)
    }

    /// The switch does not send re-INVITEs in a loop. Each incident may cause a move and a changed
    /// answer, and so may each of three sites.
    fn reinvites(&self, dialog: &Dialog) -> Option<Finding> {
        let count = |dialog: &Dialog, way, kind| {
            dialog
                .events
                .iter()
                .filter(|event| !event.repeat && (event.way, event.kind) == (way, kind))
                .count()
        };
        let relayed: usize = self.call.dialogs().map(|dialog| count(dialog, Way::Sent, ACK)).sum();
        let own = count(dialog, Way::Sent, ANSWER).saturating_sub(relayed);
        let moves = self.incidents.iter().filter(|incident| incident.strands_address()).count();
        self.harm(Harm::Protocol, format!("{own} re-INVITEs to the {:?}", dialog.role), None)
            .filter(|_| moves > 0 && own > 2 * moves.max(3))
    }

    fn dropped(&self) -> Option<Finding> {
        let detail = format!("the switch hung up at {} ms", self.ended_at());
        self.harm(Harm::Dropped, detail, None)
            .filter(|_| self.call.is_dropped() && !self.call.plan.is_ended_by_switch)
    }

    /// Returns until when a fault may keep the first BYE from taking effect, and the allowance.
    fn bye_deadline(&self) -> Option<(u64, Allowance)> {
        let (bye, role) = self.call.first_bye()?;
        let is_stranded = self.incidents.hit(bye).is_some_and(Incident::strands_address);
        if is_stranded && self.call.plan.unmovable == Some(role) {
            return Some((bye.at.max(self.incidents.moved_by()) + UNMOVED_MS, Allowance::Unmoved));
        }
        self.deadline(bye)
    }

    fn deadline(&self, bye: Event) -> Option<(u64, Allowance)> {
        let delay = self.incidents.delay(bye)?;
        let allowance = match delay.cause {
            Cause::Election => Allowance::Election,
            Cause::Takeover | Cause::Site => Allowance::ByeLost,
            Cause::Outage => Allowance::Outage,
        };
        Some((delay.until, allowance))
    }

    /// When one end hangs up, the other gets a BYE.
    fn hang_up(&self) -> Option<Finding> {
        let (bye, _) = self.call.first_bye()?;
        let delay = self.call.bye_delay();
        if delay.is_some_and(|ms| ms <= RESPONSE_MS) {
            return None;
        }
        let is_met = |(until, _): &(u64, Allowance)| delay.is_some_and(|ms| bye.at + ms <= *until);
        let allowance = self.bye_deadline().filter(is_met).map(|(_, allowance)| allowance);
        let detail = format!("the other end knew of the BYE at {} ms after {delay:?} ms", bye.at);
        self.harm(Harm::Stranded, detail, allowance)
    }

    fn never_ended(&self, dialog: &Dialog) -> Option<Finding> {
        if dialog.over {
            return None;
        }
        let is_talking = dialog.final_status() == Some(200) && bye_of(dialog).is_none();
        let allowance = match self.is_unknown(dialog) {
            true => Some(Allowance::UnknownCallee),
            false => (!is_talking && self.is_interrupted()).then_some(Allowance::Interrupted),
        };
        self.harm(Harm::Stranded, format!("it never ended for the {:?}", dialog.role), allowance)
    }
}

/// The bill.
impl Case<'_> {
    /// An admitted call has one CDR, whose outcome is the one that the caller saw.
    fn cdr(&self) -> Option<Finding> {
        let bill = match &self.call.bills[..] {
            [] if self.is_admitted() => {
                return self.harm(Harm::WrongCdr, "no CDR".to_owned(), None);
            }
            [] => return None,
            [bill] => bill,
            bills => return self.harm(Harm::BilledTwice, format!("{} CDRs", bills.len()), None),
        };
        let expected = match self.call.response() {
            Some((200, _)) => Disposition::Answered,
            _ if bill.duration_ms > 0 => {
                let detail = format!("{} ms, although it never connected", bill.duration_ms);
                return self.harm(Harm::Overbilled, detail, None);
            }
            Some((487, _)) => Disposition::Canceled,
            _ => return None,
        };
        self.harm(Harm::WrongCdr, format!("its disposition is {:?}", bill.disposition), None)
            .filter(|_| bill.disposition != expected)
    }

    /// A surplus CDR stands for a callee's answer that no other CDR has.
    fn surplus(&self) -> Option<Finding> {
        let Call { callees, bills, surplus, .. } = self.call;
        let answers = callees.iter().filter(|leg| leg.final_status() == Some(200)).count();
        let connected =
            bills.iter().filter(|bill| bill.disposition == Disposition::Answered).count();
        let detail = format!("{} surplus CDRs for {answers} answers", surplus.len());
        self.harm(Harm::BilledTwice, detail, None)
            .filter(|_| surplus.len() > answers.saturating_sub(connected))
    }

    /// A call has at most one side charge of each kind, with the outcome and duration of its own CDR.
    fn side_charge(&self, charge: &Bill) -> Option<Finding> {
        let Call { bills, side_charges, .. } = self.call;
        let count =
            side_charges.iter().filter(|bill| bill.side_charge == charge.side_charge).count();
        if count > 1 {
            return self.harm(Harm::BilledTwice, format!("{count} side charges of one kind"), None);
        }
        // Each payer has its own waivers for abandoned calls.
        let is_matching = |own: &Bill| {
            own.call == charge.call
                && own.disposition == charge.disposition
                && (own.duration_ms == charge.duration_ms || own.end_reason == EndReason::Abandoned)
        };
        self.harm(Harm::WrongCdr, "a side charge differs from the call's CDR".to_owned(), None)
            .filter(|_| !bills.iter().any(is_matching))
    }

    /// Returns the allowance for a bill that is short, if the call spanned an outage of that length
    /// that the cluster could not time.
    fn untimed(&self, shortage: u64) -> Option<Allowance> {
        let talk = self.call.connected()?..self.ended_at();
        let is_spanned = |incident: &&Incident| {
            incident.condition == Condition::ClocksReset && talk.contains(&incident.from)
        };
        let mut spanned = self.incidents.iter().filter(is_spanned);
        spanned
            .any(|incident| shortage - BILL_MS <= incident.until - incident.from)
            .then_some(Allowance::OutageUntimed)
    }

    /// Billing starts no earlier than the callee's answer, and ends with the first BYE. No fault of the
    /// cluster excuses more.
    fn overbilled(&self) -> Option<Finding> {
        let sent = self.counted_bye()?;
        let billed_until = self.call.callee()?.sent(ANSWER)? + self.call.billed_ms();
        let excess = billed_until.checked_sub(sent).filter(|excess| *excess > BILL_MS)?;
        self.harm(Harm::Overbilled, format!("{excess} ms after the BYE at {sent} ms"), None)
    }

    /// Returns when the first BYE was sent. A network that loses packets at random, or in a cut too short
    /// to notice, may have delivered only the last copy before the switch reacted.
    fn counted_bye(&self) -> Option<u64> {
        let (bye, role) = self.call.first_bye()?;
        let events = self.call.dialogs().filter(|end| end.role == role).flat_map(|end| &end.events);
        let copies = events.filter(|event| (event.way, event.kind) == (Way::Sent, BYE));
        let copies: Vec<u64> = copies.map(|event| event.at).collect();
        let is_lossy = |incident: &Incident| {
            let period = incident.from..=incident.until;
            match incident.condition {
                Condition::Cut if incident.until - incident.from <= UNNOTICED_MS => {
                    copies.iter().any(|at| period.contains(at))
                }
                condition => condition == Condition::Lossy && period.contains(&bye.at),
            }
        };
        if !self.incidents.iter().any(is_lossy) {
            return Some(bye.at);
        }
        let ends = self.call.ends()?;
        let is_proof = |event: &&Event| {
            event.way == Way::Received
                && matches!(event.kind, BYE | Kind::Response(_, UaMethod::Bye))
        };
        let proofs = ends.into_iter().flat_map(|end| &end.events).filter(is_proof);
        let known = proofs.map(|event| event.at).min().unwrap_or(u64::MAX);
        // TCP retransmits without the party's knowledge.
        if self.call.plan.is_over_connection {
            return Some(known);
        }
        copies.into_iter().filter(|at| *at <= known).max().or(Some(bye.at))
    }

    /// Returns whether a bill that ends at `billed_until` ends where an incident began, for a BYE that
    /// may have been the retransmission of one that fell into an incident.
    fn is_dated_back(&self, billed_until: u64, bye: Event) -> bool {
        let begins_gap = |incident: &Incident| {
            let may_respond = incident.site.is_none() && !incident.is_mild();
            let lead_ms = if may_respond { IMPAIRED_MS } else { IN_SERVICE_MS };
            incident.from <= billed_until + lead_ms + BILL_MS
        };
        let window_ms =
            if self.call.plan.is_over_connection { CONNECTION_WINDOW_MS } else { WINDOW_MS };
        let mut incidents = self.incidents.during(bye.at.saturating_sub(window_ms), bye.at);
        // A later sign of life of the party moves the end into the window.
        let mut earlier = self.incidents.during(billed_until.saturating_sub(window_ms), bye.at);
        incidents.next().is_some() && earlier.any(begins_gap)
    }

    /// Billing starts no later than the caller's receipt of the answer.
    fn underbilled(&self) -> Option<Finding> {
        let bye = self.call.first_bye()?.0;
        let bill = self.call.bills.first()?;
        let billed_until = self.call.connected()? + bill.duration_ms;
        let shortage = bye.at.checked_sub(billed_until).filter(|shortage| *shortage > BILL_MS)?;
        let is_own = matches!(bill.hangup_by, HangupBy::Switch | HangupBy::Timer);
        let is_disturbed =
            self.incidents.during(billed_until, bye.at).any(|incident| !incident.is_mild());
        // The switch has ended the call in time, and a fault has held its BYE up.
        // The tolerance may have been used before or after that.
        let held_up = [BILL_MS, 0].into_iter().find_map(|before| {
            let (until, allowance) = self.deadline(Event { at: billed_until + before, ..bye })?;
            (bye.at <= until.saturating_add(BILL_MS - before)).then_some(allowance)
        });
        // A limit that is set or lowered during a call ends it within an increment.
        let has_run_out =
            bill.ends_with_increment || bill.end_reason == EndReason::BalanceExhausted;
        let allowance = if bill.is_estimated && self.is_dated_back(billed_until, bye) {
            Some(Allowance::EndEstimated)
        } else if bye.way == Way::Received {
            held_up
        } else if is_disturbed && has_run_out && shortage <= UNPAID_MS + BILL_MS {
            Some(Allowance::MoneyRanOut)
        } else {
            // A party has hung up while the switch's BYE, or its request for more money, was waiting.
            held_up.filter(|_| (is_own || bill.ends_with_increment) && !is_disturbed)
        };
        let detail = format!("{shortage} ms before the BYE at {} ms", bye.at);
        // Ending a call for lack of money takes two commits.
        let is_slow = (self.incidents.during(billed_until, bye.at))
            .any(|incident| incident.condition == Condition::Slow);
        let is_unpaid = is_slow && bill.ends_with_increment && shortage <= UNPAID_MS;
        let allowance =
            (allowance.or(is_unpaid.then_some(Allowance::MoneyRanOut))).or(self.untimed(shortage));
        self.harm(Harm::Underbilled, detail, allowance)
    }
}

/// The protocol.
impl Case<'_> {
    fn events(&self) -> impl Iterator<Item = &Event> {
        self.call.dialogs().flat_map(|dialog| &dialog.events)
    }

    /// Returns whether one of the call's addresses was out of service between its INVITE and `until`.
    fn was_stranded(&self, until: u64) -> bool {
        let placed = self.call.placed().unwrap_or_default();
        let is_hit = |event: &Event| {
            self.incidents.at(event.peer.ip(), placed, until).any(Incident::strands_address)
        };
        self.events().any(is_hit)
    }

    /// Returns whether that happened during the setup or during a BYE.
    fn is_interrupted(&self) -> bool {
        let is_hit = |bye: &Event| self.incidents.hit(*bye).is_some_and(Incident::strands_address);
        self.was_stranded(self.set_up_at())
            || self.events().filter(|event| event.kind == BYE).any(is_hit)
    }

    /// Returns whether the only request that a party got out of order is a re-INVITE, which a BYE may
    /// have overtaken on a slow link.
    fn is_overtaken(&self, dialog: &Dialog) -> bool {
        let is_new = |event: &&Event| event.way == Way::Received && !event.repeat;
        let received = dialog.events.iter().filter(is_new);
        let mut from_bye = received.skip_while(|event| event.kind != BYE);
        let Some(bye) = from_bye.next() else { return false };
        let reorders = |incident: &Incident| {
            incident.condition == Condition::Reordering
                && incident.from <= bye.at
                && bye.at <= incident.until.saturating_add(REORDER_MS)
        };
        dialog.anomalies.iter().filter(|anomaly| **anomaly == Anomaly::CSeqBackwards).count() == 1
            && from_bye.any(|event| event.kind == INVITE && event.at <= bye.at + REORDER_MS)
            && self.incidents.iter().any(reorders)
    }

    fn anomaly(&self, dialog: &Dialog, anomaly: &Anomaly) -> Finding {
        let detail = format!("the {:?} saw {anomaly:?}", dialog.role);
        let allowance = self.excuse(dialog, anomaly);
        let finding = Finding::new(&self.call.number, Harm::Protocol, detail, allowance);
        Finding { anomaly: Some(anomaly.clone()), ..finding }
    }

    fn excuse(&self, dialog: &Dialog, anomaly: &Anomaly) -> Option<Allowance> {
        let placed = self.call.placed().unwrap_or_default();
        let may_move_twice =
            self.incidents.iter().filter(|incident| incident.strands_address()).count() > 1;
        let is_interrupted = match *anomaly {
            // A node rejects an INVITE before it could know that it is a copy.
            Anomaly::Unexpected(Kind::Response(503, UaMethod::Other)) => {
                let mut faults = self.incidents.during(placed, self.ended_at());
                return faults.next().map(|_| Allowance::CopyRejected);
            }
            Anomaly::CSeqBackwards if self.is_overtaken(dialog) => {
                return Some(Allowance::Reordered);
            }
            Anomaly::DoesNotExist(UaMethod::Invite) if has_crossed_bye(dialog) => {
                return Some(Allowance::Crossed);
            }
            // Such a callee hangs up, perhaps after the address has returned.
            Anomaly::NoAck | Anomaly::DoesNotExist(UaMethod::Bye) if self.is_unknown(dialog) => {
                return Some(Allowance::UnknownCallee);
            }
            // An ACK for a failure and the response to a BYE are not committed at once, so a successor
            // repeats its message, from its own address.
            Anomaly::WrongSource(_) | Anomaly::Altered(_) => self.was_stranded(u64::MAX),
            // A re-INVITE whose response may have been lost is acknowledged unprompted.
            Anomaly::Unexpected(ACK)
                if may_move_twice || self.call.plan.unmovable == Some(dialog.role) =>
            {
                self.was_stranded(u64::MAX)
            }
            // The call had ended at the other site.
            Anomaly::DoesNotExist(UaMethod::Bye | UaMethod::Cancel) => self.is_interrupted(),
            _ => self.is_interrupted() && follows_from_lost_address(dialog, anomaly),
        };
        is_interrupted.then_some(Allowance::Interrupted)
    }
}

/// Returns whether a party had already received a BYE when a re-INVITE first got 481.
fn has_crossed_bye(dialog: &Dialog) -> bool {
    let rejected = dialog.received(Kind::Response(481, UaMethod::Invite));
    dialog.received(BYE).zip(rejected).is_some_and(|(bye, rejected)| bye <= rejected)
}
