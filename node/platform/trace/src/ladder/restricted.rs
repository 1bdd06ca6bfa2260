//! Reduces a ladder to what a restricted API token may see.

use holdline_model::{EndReason, Side};
use holdline_sip::message::reason_phrase;

use super::parts::{Participant, ParticipantRole, RowKind};
use super::{Ladder, RECORDER};
use crate::head::MessageHead;
use crate::{CapturedMessage, TraceVerdict};

impl Ladder {
    /// Returns what the call's tenant may see. `is_own` returns whether a trunk is the tenant's.
    ///
    /// Only the tenant's own inbound leg keeps its messages, and those that we sent on it lose what
    /// was relayed from the other side. Other legs keep their arrows, with standard reason phrases,
    /// and all foreign callees share one unnamed column. Decisions, commits and recorders are removed.
    #[must_use]
    pub fn for_tenant(mut self, is_own: impl Fn(&str) -> bool) -> Self {
        self.rows.retain(|row| !matches!(row.kind, RowKind::Decision | RowKind::Commit));
        let is_recorder = |column: usize| self.participants[column].name == RECORDER;
        self.rows.retain(|row| !is_recorder(row.from) && !row.to.is_some_and(is_recorder));
        let mut shows_address = self.call.has_own_caller(&is_own);
        let shows_caller = shows_address;
        for row in &mut self.rows {
            // The cause of a party that was not dialed may name a rule or a limit.
            if row.kind == RowKind::Application
                && let Some(text) = EndReason::quoted_for_tenant(&row.text)
            {
                row.text = text;
            }
            let Some(mut message) = row.message.take() else { continue };
            let head = MessageHead::read(&message.bytes);
            let is_outbound =
                head.our_tag(message.is_sent).is_some_and(|tag| tag.party().is_some());
            // The caller of an originated call is a party that the switch dialed.
            shows_address &= !(is_outbound && message.leg == Side::Caller);
            let is_shown = shows_caller && !is_outbound && message.leg == Side::Caller;
            if let Some(status) = row.status.filter(|_| message.is_sent || !is_shown) {
                row.text = match String::from_utf8_lossy(head.method).as_ref() {
                    "INVITE" => format!("{status} {}", reason_phrase(status)),
                    method => {
                        format!("{status} {} ({})", reason_phrase(status), super::printable(method))
                    }
                };
            }
            if message.is_sent {
                message.bytes = head.without_relayed(&message.bytes);
            }
            row.message = is_shown.then_some(message);
        }
        let mut columns: Vec<Participant> = Vec::new();
        let mut moved = Vec::with_capacity(self.participants.len());
        for mut column in std::mem::take(&mut self.participants) {
            if column.name == RECORDER {
                moved.push(0);
                continue;
            }
            match column.role {
                ParticipantRole::Caller if !shows_caller => column.name = "caller".to_owned(),
                ParticipantRole::Callee if !is_own(&column.name) => {
                    column.name = "callee".to_owned();
                }
                ParticipantRole::Caller | ParticipantRole::Callee | ParticipantRole::Node => {}
            }
            column.address.take_if(|_| column.role != ParticipantRole::Caller || !shows_address);
            moved.push(columns.iter().position(|other| *other == column).unwrap_or_else(|| {
                columns.push(column);
                columns.len() - 1
            }));
        }
        for row in &mut self.rows {
            row.from = moved[row.from];
            row.to = row.to.map(|to| moved[to]);
        }
        let verdict = self.ending.take().map(|ending| TraceVerdict::for_tenant(&ending, &is_own));
        Self { call: self.call.for_tenant(&is_own), participants: columns, verdict, ..self }
    }

    /// Returns the ladder with `mask` applied to all text that may contain a phone number. `mask`
    /// must keep the length of ASCII text.
    #[must_use]
    pub fn masked(mut self, mask: impl Fn(&str) -> String) -> Self {
        for row in &mut self.rows {
            row.text = mask(&row.text);
            if let Some(CapturedMessage { bytes, .. }) = &mut row.message {
                let readable = MessageHead::read(bytes).without_encoded(bytes);
                *bytes = mask(&String::from_utf8_lossy(&readable)).into();
            }
        }
        for column in &mut self.participants {
            column.name = mask(&column.name);
        }
        if let Some(verdict) = &mut self.verdict {
            verdict.text = mask(&verdict.text);
        }
        self
    }
}
