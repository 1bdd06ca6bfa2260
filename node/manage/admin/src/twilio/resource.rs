//! Twilio's representation of a call.

use holdline_api::time::{self, Timestamp};
use holdline_api::{CallView, Money};
use holdline_twiml::twilio::{API_VERSION, call_sid, party_name};
use serde_json::{Value, json};

use super::Account;

/// Returns a call with all of Twilio's fields. Those that Holdline has no value for are `null`.
pub(super) fn call(account: &Account, call: &CallView) -> Value {
    let sid = call_sid(call.id);
    let from = party_name(&call.calling_party);
    let to = party_name(&call.called_party);
    let updated = call.ended_at.as_ref().or(call.answered_at.as_ref()).unwrap_or(&call.started_at);
    json!({
        "account_sid": account.sid,
        "api_version": API_VERSION,
        "uri": account.uri(&format!("/Calls/{sid}")),
        "sid": sid,
        "from_formatted": from,
        "from": from,
        "to_formatted": to,
        "to": to,
        "status": call.status,
        "direction": call.direction,
        "date_created": date(&call.started_at),
        "date_updated": date(updated),
        "start_time": date(&call.started_at),
        "end_time": call.ended_at.as_ref().and_then(date),
        "duration": call.duration_s.map(|seconds| seconds.to_string()),
        "price": call.price.map(debit),
        "price_unit": call.currency,
        "queue_time": "0",
        "answered_by": null,
        "caller_name": null,
        "forwarded_from": null,
        "group_sid": null,
        "parent_call_sid": null,
        "phone_number_sid": null,
        "trunk_sid": null,
        "subresource_uris": {"recordings": account.uri(&format!("/Calls/{sid}/Recordings"))},
    })
}

/// Formats a time as RFC 2822.
fn date(at: &Timestamp) -> Option<String> {
    time::parse(at).map(time::rfc2822)
}

/// Twilio shows what a call has cost as a negative amount.
fn debit(price: Money) -> String {
    (-price).to_string()
}

#[cfg(test)]
mod tests {
    use holdline_model::Millis;

    use super::*;

    #[test]
    fn dates_and_prices_have_the_form_that_the_sdk_reads() {
        let at = time::format(Millis(1_800_000_000_123));
        assert_eq!(date(&at).unwrap(), "Fri, 15 Jan 2027 08:00:00 +0000");
        assert_eq!(["0.03", "0"].map(|price| debit(price.parse().unwrap())), ["-0.0300", "0.0000"]);
    }
}
