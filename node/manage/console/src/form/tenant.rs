//! Forms for the state of a tenant that is not configuration.

use holdline_api as api;
use holdline_api::{Money, PagingQuery, Problem, SuspendBody, TopUpBody};

use super::access::random_text;
use super::field::{Field, Input};
use super::{Draft, Layout, Outcome, invalid};
use crate::client::ConsoleUser;
use crate::text::{self, counted, quoted, tenant_url, with_options};

pub(super) fn suspension_layout(name: &str) -> Layout {
    let fields = vec![
        Field::hidden("name", name),
        Field::new("reason", "Reason").hint("A note for operators. The tenant does not see it."),
        Field::new("hang_up", "Also hang up the active calls").input(Input::Check),
    ];
    let title = format!("Suspend customer {name}");
    let back = Some(tenant_url(name));
    Layout { title, fields, back, ..Layout::default() }
}

pub(super) async fn suspend(user: &ConsoleUser, draft: &Draft) -> Result<Outcome, Problem> {
    let name = draft.required("name")?;
    let hang_up = draft.is_set("hang_up");
    let reason = draft.text("reason");
    let tenant = user.client.fetch(api::get_tenant(name)).await?.tenant;
    let calls = counted(tenant.calls as usize, "active call");
    let command =
        format!("tenant suspend {}{}", quoted(name), if hang_up { " --hang-up" } else { "" });
    let mut outcome = Outcome {
        changes: vec![format!("suspend tenant {name}; emergency calls are not affected")],
        effects: vec![format!("rejects the new calls of {name} until it is resumed")],
        command: with_options(&command, &[("reason", reason)]),
        ..Outcome::default()
    };
    match hang_up {
        true => outcome.effects.push(format!("hangs up {calls}")),
        false => outcome.changes.push(format!("keep {calls}")),
    }
    if !draft.is_plan {
        let body = SuspendBody { hang_up, reason: reason.to_owned() };
        user.client.send(api::suspend_tenant(name, &body)).await?;
    }
    Ok(outcome)
}

pub(super) fn top_up_layout(name: &str) -> Layout {
    let hint = "Such as an invoice number. A payment with the same reference is added only once.";
    let fields = vec![
        Field::hidden("name", name),
        Field::new("amount", "Amount")
            .required()
            .hint("Such as `50` or `12.50`; negative for a correction."),
        Field::new("key", "Payment reference").hint(hint),
        Field::new("note", "Note").hint("For operators. The tenant does not see it."),
    ];
    let title = format!("Top up customer {name}");
    let back = Some(tenant_url(name));
    Layout { title, fields, back, ..Layout::default() }
}

pub(super) async fn top_up(user: &ConsoleUser, draft: &Draft) -> Result<Outcome, Problem> {
    let name = draft.required("name")?;
    let note = draft.text("note");
    let amount: Money = draft.required("amount")?.parse().map_err(invalid)?;
    if !draft.is_plan {
        let key = Some(draft.required("key")?.to_owned());
        let body = TopUpBody { amount, key, note: note.to_owned() };
        user.client.send(api::top_up(name, &body)).await?;
        return Ok(Outcome::default());
    }
    // The plan fixes the key, so that applying it twice adds the amount once.
    let key = draft.optional("key").map_or_else(random_text, Ok)?;
    let command = format!("tenant top-up {} {amount}", quoted(name));
    let command = with_options(&command, &[("key", &key), ("note", note)]);
    let mut outcome = Outcome { command, ..Outcome::default() };
    let recent = user.client.fetch(api::list_top_ups(name, &PagingQuery::default())).await?.items;
    if let Some(made) = recent.iter().find(|top_up| top_up.key == key) {
        outcome.warnings.push(format!(
            "a top-up of {} with this reference was made at {}",
            made.amount, made.at
        ));
        return Ok(outcome);
    }
    let account = user.client.fetch(api::get_balance(name)).await?;
    let before = text::amount(account.balance, None);
    let after = text::amount(account.balance + amount, account.currency);
    let currency = account.currency.map(|code| format!(" {code}")).unwrap_or_default();
    outcome.changes = vec![
        format!("add {amount}{currency} to tenant {name}"),
        format!("balance: {before} → {after}"),
    ];
    outcome.effects.extend((amount < Money::ZERO).then(|| "lowers the balance".to_owned()));
    outcome.confirmation.push(("key", key));
    Ok(outcome)
}
