//! Builds a ladder diagram by merging all nodes' entries of one trace in time order.
//!
//! Invariant: no text in a ladder contains terminal control characters.

pub(crate) mod parts;
mod restricted;

use std::collections::HashSet;
use std::net::SocketAddr;

use holdline_model::{Cause, EndReason, Millis, Name, NodeId, Side, TransferReason};

use self::parts::{Participant, ParticipantRole, RowKind};
use crate::head::MessageHead;
use crate::text::{MAX_TEXT_BYTES, printable};
use crate::verdict::words;
use crate::{
    CallEnding, CallSummary, CapturedMessage, EndingPhase, GatheredTraces, Handover, RouteTaken,
    TraceEntry, TraceEvent, TraceVerdict,
};

/// The column of a SIPREC recorder. No trunk can have this name.
const RECORDER: &str = "SIPREC recorder";

/// The ladder diagram of one call, ready to be rendered.
#[derive(Clone, Debug)]
pub struct Ladder {
    /// The call's summary. Its text comes from the network and is not escaped.
    pub call: CallSummary,
    /// The columns: the caller, then the nodes, then the callees.
    pub participants: Vec<Participant>,
    /// In time order.
    pub rows: Vec<LadderRow>,
    /// `None` while the call is active.
    pub verdict: Option<TraceVerdict>,
    ending: Option<CallEnding>,
}

/// An arrow for a SIP message, or a note.
#[derive(Clone, Debug)]
pub struct LadderRow {
    pub at: Millis,
    pub kind: RowKind,
    /// Index of the participant that sent the message or made the note.
    pub from: usize,
    /// Index of the recipient. `None` for a note.
    pub to: Option<usize>,
    /// The arrow's label, or the note's text.
    pub text: String,
    /// The status code, if the message is a response.
    pub status: Option<u16>,
    /// True if an identical message was sent on the same flow earlier.
    pub is_retransmission: bool,
    /// The message as stored, after redaction.
    pub message: Option<CapturedMessage>,
}

/// A ladder being built, and the call's state according to the rows so far.
#[derive(Default)]
struct LadderBuilder<'a> {
    participants: Vec<Participant>,
    rows: Vec<LadderRow>,
    /// Time and node column of the current entry.
    at: Millis,
    node: usize,
    seen: HashSet<&'a CapturedMessage>,
    /// All known targets, the current ones first.
    targets: Vec<(Name, SocketAddr)>,
    limits: &'a [String],
    /// The column of the callee that was invited or responded most recently, and its last status
    /// code.
    callee: Option<usize>,
    last_status: Option<u16>,
    /// The columns of the trunks that were canceled because they did not ring in time.
    slow: Vec<usize>,
    ending: Option<&'a CallEnding>,
}

impl Ladder {
    /// Builds a ladder from the responses to [`crate::TraceRequest::ReadTrace`]. Returns `None` if
    /// they are empty.
    #[must_use]
    pub fn new(gathered: &GatheredTraces) -> Option<Self> {
        let call = gathered.summaries().into_iter().next()?;
        let entries = in_order(gathered);
        let mut nodes = Vec::new();
        for (node, _) in &entries {
            if !nodes.contains(node) {
                nodes.push(*node);
            }
        }
        let (_, first) = entries.first()?;
        let mut builder = LadderBuilder { at: first.at, node: 1, ..LadderBuilder::default() };
        builder.column(ParticipantRole::Caller, call.trunk.as_deref().unwrap_or("caller"), None);
        for node in &nodes {
            builder.column(ParticipantRole::Node, &format!("node {node}"), None);
        }
        let mut gaps = gathered.gaps();
        if gaps.is_empty() && first.at > call.started {
            gaps.push(
                "the start of the call is missing: it was not recorded, or has expired".to_owned(),
            );
        }
        let until = call.status.and(entries.last()).map_or(Millis(u64::MAX), |(_, entry)| entry.at);
        for (node, traces) in
            gathered.nodes.iter().filter(|(node, _)| call.status.is_none() || nodes.contains(node))
        {
            if traces.losses.iter().any(|loss| loss.from <= until && loss.until >= call.started) {
                gaps.push(format!(
                    "node {node} dropped trace entries during this call because it was busy, or \
                 its disk was slow or full"
                ));
            }
        }
        gaps.iter().for_each(|gap| builder.note(RowKind::Gap, gap));
        for (node, entry) in entries {
            builder.at = entry.at;
            builder.node = 1 + nodes.iter().position(|other| *other == node)?;
            builder.event(node, &entry.event);
        }
        let LadderBuilder { participants, rows, ending, slow, .. } = builder;
        let mut verdict = ending.map(TraceVerdict::new);
        if let Some((verdict, slow)) = verdict.as_mut().zip(slow.first()) {
            let trunk = &participants[*slow].name;
            verdict.text += &format!(
                " Before that, trunk {trunk} exceeded the limit on post-dial delay and was \
                 canceled; see `holdline stats --trunk {trunk}`."
            );
        }
        Some(Self { call, participants, rows, verdict, ending: ending.cloned() })
    }
}

/// Returns all entries in time order. The record's copy of the INVITE is included only if no node
/// traced the original.
fn in_order(gathered: &GatheredTraces) -> Vec<(NodeId, &TraceEntry)> {
    let nodes = gathered.nodes.iter();
    let mut entries: Vec<_> = nodes
        .flat_map(|(node, traces)| traces.entries.iter().map(|entry| (*node, entry)))
        .collect();
    entries.sort_by_key(|(_, entry)| entry.at);
    let mut has_invite =
        entries.iter().any(|(_, entry)| matches!(entry.event, TraceEvent::Routed(_)));
    entries.retain(|(_, entry)| {
        !matches!(entry.event, TraceEvent::RecoveredInvite(_))
            || !std::mem::replace(&mut has_invite, true)
    });
    entries
}

impl<'a> LadderBuilder<'a> {
    fn event(&mut self, node: NodeId, event: &'a TraceEvent) {
        match event {
            TraceEvent::Message(message) => self.message(message),
            TraceEvent::RecoveredInvite(message) => {
                self.message(message);
                self.note(
                    RowKind::Gap,
                    "this INVITE was restored from the replicated call record because the first \
                 owner's trace is missing",
                );
            }
            TraceEvent::Ignored(reason) => self.decision(&match &**reason {
                "no_lease" => "message ignored: the node has no lease".to_owned(),
                other => format!("message ignored: {}", other.replace('_', " ")),
            }),
            TraceEvent::Routed(route) => self.routed(route),
            TraceEvent::Committed { change, took_us } => {
                let ms = took_us / 1_000;
                let tenths = took_us % 1_000 / 100;
                self.note(RowKind::Commit, &format!("{change} committed in {ms}.{tenths} ms"));
            }
            TraceEvent::Passed { hold_ms, is_marked, skipped } => {
                self.passed(*hold_ms, *is_marked, *skipped)
            }
            TraceEvent::FailedOver(targets) => self.failed_over(targets),
            TraceEvent::Dialed(targets) => {
                self.decision(&format!("dialing {}", names(targets)));
                self.targets.splice(..0, targets.iter().cloned());
            }
            TraceEvent::Remark(text) | TraceEvent::Application(text) if self.has_failure(text) => {}
            TraceEvent::Remark(text) => self.decision(text),
            TraceEvent::Quality(leg) => self.decision(&leg.text()),
            TraceEvent::Application(text) => self.note(RowKind::Application, text),
            TraceEvent::TakenOver(handover, target) => {
                self.targets.splice(..0, target.clone());
                self.taken_over(node, *handover);
                if self.ending.take().is_some_and(|ending| ending.phase != EndingPhase::Admission) {
                    self.decision("the call had already ended; the new owner retransmits messages that may have been lost");
                }
            }
            TraceEvent::AfterFailureOf(failed) => self.note(
                RowKind::Gap,
                &format!(
                    "node {failed} failed just before this call; if it received the INVITE \
                 first, that may not have been recorded"
                ),
            ),
            TraceEvent::Truncated => {
                self.note(RowKind::Gap, "trace truncated: maximum size reached")
            }
            TraceEvent::Discarded => {
                self.note(
                    RowKind::Gap,
                    &format!(
                        "node {node} discarded earlier rows because its trace buffer was full"
                    ),
                );
            }
            TraceEvent::Ended(ending) => {
                if self.ending.replace(ending) != Some(ending) {
                    self.ended(ending);
                }
            }
        }
    }

    fn message(&mut self, message: &'a CapturedMessage) {
        let head = MessageHead::read(&message.bytes);
        let method = String::from_utf8_lossy(head.method);
        let status = head.status();
        let is_retransmission = !self.seen.insert(message);
        let party = head.our_tag(message.is_sent).and_then(|tag| tag.party());
        let is_recorder = party >= Some(holdline_model::RecorderSession::FIRST_PARTY);
        let peer = match message.leg {
            Side::Caller => 0,
            Side::Callee if is_recorder => {
                self.column(ParticipantRole::Callee, RECORDER, Some(message.flow.peer))
            }
            Side::Callee => self.callee_at(message.flow.peer),
        };
        self.participants[peer].address.get_or_insert_with(|| message.flow.peer.to_string());
        let is_response = !message.is_sent && status.is_some() && method == "INVITE";
        // The 487 of a canceled trunk says nothing about the callee that follows it.
        let is_response = is_response && !self.slow.contains(&peer);
        let is_callee = peer > 0 && !is_recorder;
        if is_callee && !is_retransmission && (is_response || head.is_initial_invite()) {
            self.callee = Some(peer);
            self.last_status = status;
        }
        let text = match head.status_line().map(String::from_utf8_lossy) {
            Some(line) if method == "INVITE" => line.into_owned(),
            Some(line) => format!("{line} ({method})"),
            None => method.into_owned(),
        };
        let (from, to) = if message.is_sent { (self.node, peer) } else { (peer, self.node) };
        let message = Some(message.clone());
        let row = self.row(RowKind::Message, &text);
        self.rows.push(LadderRow { from, to: Some(to), status, is_retransmission, message, ..row });
    }

    /// Returns the column of the callee at `peer`. A callee may respond from another port or
    /// continue its dialog from another host, so the match need not be exact.
    fn callee_at(&mut self, peer: SocketAddr) -> usize {
        let exact = self.targets.iter().find(|(_, address)| *address == peer);
        let host = || self.targets.iter().find(|(_, address)| address.ip() == peer.ip());
        let (name, address) = match (exact.or_else(host), self.callee) {
            (Some(target), _) => target.clone(),
            (None, Some(column)) => return column,
            (None, None) => {
                self.targets.first().cloned().unwrap_or_else(|| ("callee".into(), peer))
            }
        };
        self.column(ParticipantRole::Callee, &name, Some(address))
    }

    fn routed(&mut self, route: &'a RouteTaken) {
        self.targets.splice(..0, route.targets.iter().cloned());
        self.limits = &route.limits;
        self.ending = None;
        if route.targets.is_empty() {
            return;
        }
        let route_name = match route.route.as_deref() {
            Some("") => "route \"any\"".to_owned(),
            Some(name) => format!("route \"{name}\""),
            None => "the dialed number".to_owned(),
        };
        let version =
            (route.version > 0).then(|| format!(" (configuration version {})", route.version));
        self.decision(&format!(
            "{route_name} selected {}{}",
            names(&route.targets),
            version.unwrap_or_default()
        ));
    }

    fn passed(&mut self, hold_ms: u64, is_marked: bool, skipped: u16) {
        let limits = self.limits.join(", ");
        if let Some(full) = self.targets.get(..skipped.into()).filter(|targets| !targets.is_empty())
        {
            self.decision(&format!("skipped {}: concurrent call limit reached", names(full)));
        } else if hold_ms == 0 && !is_marked && !limits.is_empty() {
            self.decision(&format!("within limits: {limits}"));
        }
        if hold_ms > 0 {
            self.decision(&format!("delayed for {hold_ms} ms by one of these limits: {limits}"));
        }
        if is_marked {
            self.decision(&format!(
                "admitted but marked for exceeding one of these limits: {limits}"
            ));
        }
    }

    fn failed_over(&mut self, targets: &[(Name, SocketAddr)]) {
        let before =
            match (self.callee.map(|callee| &self.participants[callee].name), self.last_status) {
                (Some(trunk), Some(status @ 300..)) => {
                    format!("trunk {trunk} responded with {status}, ")
                }
                (Some(trunk), Some(100)) => {
                    self.slow.extend(self.callee);
                    format!("trunk {trunk} did not ring within the limit on post-dial delay, ")
                }
                (Some(trunk), _) => format!("no final response from trunk {trunk}, "),
                (None, _) => String::new(),
            };
        self.decision(&format!("{before}failing over to {}", names(targets)));
        self.targets.splice(..0, targets.iter().cloned());
    }

    fn taken_over(&mut self, node: NodeId, Handover { from, reason }: Handover) {
        let (why, is_sudden) = match reason {
            TransferReason::Failure => ("failed", true),
            TransferReason::Restart => ("restarted", true),
            TransferReason::Drain => ("is draining", false),
            TransferReason::Failback | TransferReason::Formed => {
                ("returns the slot to its preferred owner", false)
            }
        };
        if is_sudden {
            self.note(
                RowKind::Gap,
                &format!(
                    "node {from} {why}: trace entries that it had not yet written are missing"
                ),
            );
        }
        self.note(
            RowKind::Takeover,
            &format!("node {node} takes over from node {from}, which {why}"),
        );
    }

    /// Adds a note on how the call ended, unless the peers' own messages already show it.
    fn ended(&mut self, ending: &CallEnding) {
        let Cause { reason, text, .. } = &ending.cause;
        let is_from_peer = reason.is_response()
            || matches!(
                reason,
                EndReason::CallerHangup
                    | EndReason::CalleeHangup
                    | EndReason::Canceled
                    | EndReason::CanceledBeforeRinging
                    | EndReason::Challenged
            );
        if is_from_peer || self.has_failure(text) {
            return;
        }
        self.decision(&match ending.phase {
            EndingPhase::Admission if *reason == EndReason::LimitReached => {
                format!("limit \"{text}\" reached")
            }
            EndingPhase::Admission | EndingPhase::Registration => {
                format!("rejected: {}", words(*reason))
            }
            EndingPhase::Routing | EndingPhase::Inviting | EndingPhase::Answered => {
                text.to_string()
            }
        });
    }

    /// Returns whether `text` is the failure of an application, and an earlier row gives its reason.
    fn has_failure(&self, text: &str) -> bool {
        let prefix = EndReason::ApplicationFailed.prefix().unwrap_or_default();
        let reason = text.strip_prefix(prefix).map(printable);
        reason.is_some_and(|reason| self.rows.iter().any(|row| row.text.ends_with(&reason)))
    }

    fn column(&mut self, role: ParticipantRole, name: &str, address: Option<SocketAddr>) -> usize {
        let new = Participant {
            role,
            name: printable(name),
            address: address.map(|address| address.to_string()),
        };
        self.participants.iter().position(|known| *known == new).unwrap_or_else(|| {
            self.participants.push(new);
            self.participants.len() - 1
        })
    }

    fn decision(&mut self, text: &str) {
        self.note(RowKind::Decision, text);
    }

    fn note(&mut self, kind: RowKind, text: &str) {
        self.rows.push(self.row(kind, text));
    }

    fn row(&self, kind: RowKind, text: &str) -> LadderRow {
        let at = self.at;
        let from = self.node;
        let text = printable(&text[..text.floor_char_boundary(MAX_TEXT_BYTES)]);
        LadderRow {
            at,
            kind,
            from,
            to: None,
            text,
            status: None,
            is_retransmission: false,
            message: None,
        }
    }
}

fn names(targets: &[(Name, SocketAddr)]) -> String {
    let mut names: Vec<_> = targets.iter().map(|(name, _)| name.as_str()).collect();
    names.dedup();
    names.join(", ")
}
