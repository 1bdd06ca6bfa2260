//! Test calls: a node places a real call and hangs up.
//!
//! The client names the call, so a retried request does not place a second one.

use std::sync::Arc;

use holdline_api::kind::BadRequest;
use holdline_api::{Problem, TestCallApi, TestCallBody, TestCallView};
use holdline_control::{Control, Diagnostics, TestCallOrder};
use holdline_model::NodeId;

use crate::dispatch::Context;

pub(super) struct TestCalls {
    diagnostics: Arc<Diagnostics>,
}

impl TestCallApi<Context> for TestCalls {
    async fn place_test_call(
        &self,
        Context { caller, head, .. }: &Context,
        node: NodeId,
        name: String,
        call: TestCallBody,
    ) -> Result<TestCallView, Problem> {
        validate(&name, &call)?;
        // Audited first, because the call may be placed even if the node's response is lost.
        caller.changed("test_call", &(), &serde_json::json!({ "node": node.0, "call": call }));
        let traceparent = head.headers.get("traceparent").and_then(|value| value.to_str().ok());
        let order = TestCallOrder { call, trace_id: traceparent.and_then(trace_id) };
        Ok(self.diagnostics.test_call(node, name, Some(order)).await?)
    }

    async fn show_test_call(
        &self,
        _: &Context,
        node: NodeId,
        name: String,
    ) -> Result<TestCallView, Problem> {
        Ok(self.diagnostics.test_call(node, name, None).await?)
    }
}

impl TestCalls {
    pub(super) fn new(control: &Control) -> Self {
        Self { diagnostics: Arc::clone(&control.diagnostics) }
    }
}

fn validate(name: &str, call: &TestCallBody) -> Result<(), Problem> {
    if !is_made_of(name, |byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        let next_step = "use up to 64 letters, digits and hyphens";
        return Err(BadRequest::problem("invalid name for a test call", next_step));
    }
    let is_number = |text: &String| {
        holdline_model::DialedNumber::new(text)
            .plain_digits()
            .is_some_and(|digits| digits.len() <= 64)
    };
    if !call.to.iter().chain(&call.from).all(is_number) {
        return Err(BadRequest::problem(
            "invalid number in to or from",
            "use digits with an optional +, as in +4969123",
        ));
    }
    if call.group.is_some() && call.to.is_none() {
        return Err(BadRequest::problem("group requires to", TestCallBody::NEXT_STEP));
    }
    Ok(())
}

fn is_made_of(text: &str, allowed: impl Fn(u8) -> bool) -> bool {
    (1..=64).contains(&text.len()) && text.bytes().all(allowed)
}

/// Returns the trace id of a `traceparent` header. A malformed header is ignored (W3C Trace
/// Context, section 3.2).
fn trace_id(traceparent: &str) -> Option<String> {
    let mut parts = traceparent.split('-');
    let mut hex = |digits| {
        let is_hex =
            |part: &str| is_made_of(part, |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        parts.next().filter(|part| part.len() == digits && is_hex(part))
    };
    let version = hex(2)?;
    let trace = hex(32)?;
    let parent = hex(16)?;
    let _flags = hex(2)?;
    let is_whole = version != "ff" && (version != "00" || parts.next().is_none());
    let are_set = [trace, parent].iter().all(|id| id.bytes().any(|digit| digit != b'0'));
    (is_whole && are_set).then(|| trace.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_traceparent_yields_a_trace_id() {
        let trace = "ab".repeat(16);
        let parent = "cd".repeat(8);
        for valid in [format!("00-{trace}-{parent}-01"), format!("01-{trace}-{parent}-00-more")] {
            assert_eq!(trace_id(&valid).as_ref(), Some(&trace));
        }
        for invalid in [
            format!("ff-{trace}-{parent}-01"),
            format!("00-{trace}-{parent}-01-more"),
            format!("00-{trace}-{parent}"),
            format!("00-{}-{parent}-01", trace.to_uppercase()),
            format!("00-{:032}-{parent}-01", 0),
        ] {
            assert_eq!(trace_id(&invalid), None, "{invalid}");
        }
    }
}
