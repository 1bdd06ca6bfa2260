//! Builds synthetic histories for the checkers' tests.

use holdline_check::example::dialog;
use holdline_cluster_tests::ua::UaRole;
use serde::Serialize;
use serde_json::{Value, json};

use crate::fact::{CallFact, Inject, RegisterFact};
use crate::history::{History, HistoryOp, OpType, Process};

/// Builds a history whose entries are one millisecond apart.
#[derive(Debug, Default)]
pub(super) struct HistoryBuilder {
    ops: Vec<HistoryOp>,
    /// The time of the next entry.
    now_ms: u64,
}

impl HistoryBuilder {
    pub(super) fn done(self) -> History {
        History { ops: self.ops }
    }

    fn add(mut self, ty: OpType, process: Process, f: &str, value: &impl Serialize) -> Self {
        let index = self.ops.len() as u64;
        let value = serde_json::to_value(value).unwrap();
        let op = HistoryOp {
            index,
            time: self.now_ms * 1_000_000,
            ty,
            process,
            f: f.into(),
            value,
            error: None,
        };
        self.ops.push(op);
        self.now_ms += 1;
        self
    }

    /// Sets the time of the next entry.
    pub(super) fn at(self, now_ms: u64) -> Self {
        Self { now_ms, ..self }
    }

    pub(super) fn fact(self, f: &str, value: &impl Serialize) -> Self {
        self.add(OpType::Info, Process::named("probe"), f, value)
    }

    pub(super) fn inject(self, id: u64, fault: &str) -> Self {
        let inject = Inject { id, fault: fault.into(), targets: vec![1], leader: Some(1) };
        self.fact("inject", &inject)
    }

    pub(super) fn op(self, ty: OpType, process: u64, f: &str, value: &impl Serialize) -> Self {
        self.add(ty, Process::Client(process), f, value)
    }

    pub(super) fn write(self, ty: OpType, process: u64, value: bool, index: Option<u64>) -> Self {
        let register = RegisterFact { key: 1, value: Some(value), index, via: 1 };
        self.op(ty, process, "write", &register)
    }

    pub(super) fn read(self, process: u64, value: bool, index: u64) -> Self {
        let register = |value| RegisterFact { key: 1, value, index: Some(index), via: 1 };
        self.op(OpType::Invoke, process, "read", &register(None)).op(
            OpType::Ok,
            process,
            "read",
            &register(Some(value)),
        )
    }

    pub(super) fn call(self, process: u64, number: &str, fault_id: Option<u64>) -> Self {
        let call = CallFact {
            number: number.into(),
            phase: "talking".into(),
            via: 1,
            expect: "answered".into(),
            fault_id,
        };
        self.op(OpType::Invoke, process, "call", &call).op(OpType::Ok, process, "call", &call)
    }

    /// Adds a dialog. See [`dialog`] for the notation.
    pub(super) fn dialog(self, number: &str, role: UaRole, events: &str) -> Self {
        self.fact("dialog", &dialog(number, role, events))
    }

    /// Adds the caller's and the callee's dialog of a successful call of `talk_ms`.
    pub(super) fn ledgers(self, number: &str, talk_ms: u64) -> Self {
        let bye = 20 + talk_ms;
        let caller = format!("0>INVITE, 20<200 INVITE, 20>ACK, {bye}>BYE, {bye}<200 BYE");
        let callee = format!("6<INVITE, 10>200 INVITE, 22<ACK, {bye}<BYE");
        self.dialog(number, UaRole::Caller, &caller).dialog(number, UaRole::Callee, &callee)
    }

    /// Adds the CDR of a call admitted at `admitted_at`.
    pub(super) fn cdr_admitted(self, id: &str, number: &str, admitted_at: &str) -> Self {
        self.record(id, number, &json!({"admitted_at": admitted_at}))
    }

    /// Adds the CDR of an answered call.
    pub(super) fn cdr(self, id: &str, number: &str, duration_ms: u64) -> Self {
        self.record(id, number, &json!({"duration_ms": duration_ms}))
    }

    /// Adds the CDR of an answered party of a call that the API placed.
    pub(super) fn cdr_of(self, call: &str, kind: &str, number: &str) -> Self {
        let id = format!("{}.0", self.ops.len());
        self.record(&id, number, &json!({"call": call, "kind": kind, "direction": "outbound-api"}))
    }

    pub(super) fn record(self, id: &str, number: &str, fields: &Value) -> Self {
        let mut cdr = json!({
            "id": id, "call": format!("{number:0>20}"), "to": format!("sip:{number}@h"),
            "caller_call_id": "a", "callee_call_id": "b", "disposition": "ANSWERED",
            "hangup_by": "caller", "status": 200, "started_at": "", "answered_at": "",
            "admitted_at": "", "ended_at": "", "duration_ms": 10, "takeovers": 0,
            "owners": [{"node": 1, "epoch": 1, "since": "", "reason": "formed"}],
            "tenant": "t", "trunk_in": "in", "from": "sip:1@h", "cause": "", "emergency": false,
            "attempts": [], "relocation": "none", "kind": "call",
            "record_type": "cdr", "caller": "", "callee": "", "received_caller": "",
            "received_callee": "", "pop": "", "rating": "no_deck", "ack_missing": false,
            "answered_after_cancel": false, "direction": "inbound",
            "end_reason": "caller_hangup", "end_estimated": false,
        });
        for (name, value) in fields.as_object().unwrap() {
            cdr[name] = value.clone();
        }
        self.fact("cdr", &cdr)
    }
}
