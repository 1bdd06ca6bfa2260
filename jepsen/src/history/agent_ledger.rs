//! The ledgers of the user agents, as history facts. Their times are in milliseconds.

use holdline_check::Dialog;
use holdline_cluster_tests::ua::{Kind, Ledger, UaRole};
use serde::{Deserialize, Serialize};

use super::{History, HistoryOp, Recorder};

/// `stray`: a message that belongs to no call.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StrayRecord {
    pub role: UaRole,
    /// `None` if it is malformed.
    pub kind: Option<Kind>,
    pub call_id: String,
}

/// Records a party's calls as `dialog` facts, and its stray messages.
pub fn record_ledger(recorder: &Recorder, role: UaRole, ledger: &Ledger) {
    for entry in ledger.entries() {
        recorder.fact("party", "dialog", &entry.map_time(|at| recorder.nanos(at) / 1_000_000));
    }
    for stray in ledger.strays() {
        let record = StrayRecord { role, kind: stray.what.ok(), call_id: stray.call_id.clone() };
        recorder.fact("party", "stray", &record);
    }
}

/// Returns the calls of the callers or of the callees.
pub fn dialogs(history: &History, role: UaRole) -> impl Iterator<Item = (&HistoryOp, Dialog)> {
    history.facts::<Dialog>("dialog").filter(move |(_, dialog)| dialog.role == role)
}

#[cfg(test)]
mod tests {
    use holdline_check::example::dialog;
    use holdline_cluster_tests::ua::{Anomaly, UaMethod};

    use super::*;

    #[test]
    fn a_dialog_survives_being_written_and_read() {
        let mut written = dialog("1", UaRole::Caller, "0>INVITE, 5<503 (other)");
        let altered = Anomaly::Altered(Kind::Response(200, UaMethod::Bye));
        written.anomalies = vec![altered, Anomaly::Unanswered(UaMethod::Cancel), Anomaly::NoAck];
        let text = serde_json::to_value(&written).unwrap().to_string();
        let read: Dialog = serde_json::from_str(&text).unwrap();
        assert_eq!(format!("{read:?}"), format!("{written:?}"));
    }
}
