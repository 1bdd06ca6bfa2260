//! Reports of a run in text, JSON, HTML and Markdown.

mod html;
mod losses;
mod summary;
mod svg;

pub use html::html;
pub use losses::losses;
pub use summary::{json, text};

/// Converts a history timestamp to milliseconds.
const fn ms(nanos: u64) -> u64 {
    nanos / 1_000_000
}

#[cfg(test)]
mod tests {
    use crate::fact::{CallFact, Run};
    use crate::history::Recorder;

    #[test]
    fn losses_are_reported_with_the_transport_of_the_run() {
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
        let history = recorder.history();

        let json: serde_json::Value = serde_json::from_str(&super::json(&history, &[])).unwrap();
        assert_eq!(json["losses"][0]["transport"], "tcp");
        assert!(super::html(&history, &[]).contains("<td>ringing</td><td>tcp</td>"));
    }
}
