//! Reports of a run in text, JSON, HTML and Markdown.

mod html;
mod losses;
mod sites;
mod summary;
mod svg;

pub use html::html;
pub use losses::losses;
pub use sites::sites;
pub use summary::{json, text};

/// Converts a history timestamp to milliseconds.
const fn ms(nanos: u64) -> u64 {
    nanos / 1_000_000
}

#[cfg(test)]
mod tests {
    use crate::checker::{Outcome, check_all};
    use crate::fact::{Aborted, CallFact, Converged, Run};
    use crate::history::Recorder;

    /// Returns a history with one call that has no ledgers and no CDR.
    fn one_unfinished_call() -> Recorder {
        let recorder = Recorder::default();
        recorder.fact("run", "run", &Run { transport: "tcp".into(), ..Run::default() });
        let call = CallFact {
            number: "100".into(),
            phase: "ringing".into(),
            via: 1,
            expect: "answered".into(),
            fault_id: None,
        };
        recorder.invoke(1, "call", &call);
        recorder
    }

    #[test]
    fn an_aborted_run_is_a_harness_error_and_reports_no_lost_call() {
        let recorder = one_unfinished_call();
        recorder.fact("run", "aborted", &Aborted { error: "Device or resource busy".into() });
        let history = recorder.history();
        let results = check_all(&history);
        assert_eq!(Outcome::of(&results), Outcome::Aborted);
        let text = super::text(&history, &results);
        assert!(text.contains("HARNESS ERROR") && text.contains("resource busy"), "{text}");
        assert!(!text.contains("harmed") && !text.contains("INVALID"), "{text}");
        assert!(!super::json(&history, &results).contains("ringing"));
        assert!(!super::losses(&[&history]).contains("1 of 1"));
    }

    #[test]
    fn an_abort_does_not_hide_an_earlier_failure_to_recover() {
        let recorder = one_unfinished_call();
        let stuck =
            Converged { after: Some(1), ok: false, ms: 1, missing: "node 2 is down".into() };
        recorder.fact("nemesis", "converged", &stuck);
        recorder.fact("run", "aborted", &Aborted { error: "connection refused".into() });
        assert_eq!(Outcome::of(&check_all(&recorder.history())), Outcome::Failed);
    }

    #[test]
    fn losses_are_reported_with_the_transport_of_the_run() {
        let history = one_unfinished_call().history();
        let json: serde_json::Value = serde_json::from_str(&super::json(&history, &[])).unwrap();
        assert_eq!(json["losses"][0]["transport"], "tcp");
        assert!(super::html(&history, &[]).contains("<td>ringing</td><td>tcp</td>"));
    }
}
