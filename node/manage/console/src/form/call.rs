//! The form that transfers an active call.

use holdline_api as api;
use holdline_api::{CallSide, CallTransferBody, Problem};

use super::field::{Field, Input};
use super::{Draft, Layout, Outcome};
use crate::client::ConsoleUser;
use crate::text::{encoded, quoted};

pub(super) fn transfer_layout(id: &str) -> Layout {
    let fields = vec![
        Field::hidden("name", id),
        Field::new("to", "New party")
            .required()
            .hint("A number, `sip:USER@HOST` or `user:NAME@DOMAIN`."),
        Field::new("caller", "Replace the caller instead of the callee").input(Input::Check),
    ];
    let title = format!("Transfer call {id}");
    let back = Some(format!("#/calls/{}", encoded(id)));
    Layout { title, fields, back, ..Layout::default() }
}

pub(super) async fn transfer(user: &ConsoleUser, draft: &Draft) -> Result<Outcome, Problem> {
    let id = draft.required("name")?;
    let to = draft.required("to")?;
    let side = if draft.is_set("caller") { CallSide::Caller } else { CallSide::Callee };
    if !draft.is_plan {
        let body = CallTransferBody { to: to.to_owned(), side };
        user.client.send(api::transfer_call(id, &body)).await?;
    }
    Ok(Outcome {
        changes: vec![format!("dial {to} at the expense of the call's tenant")],
        effects: vec![format!("hangs up the {side} when the new party answers")],
        command: format!("call transfer {} {} --side {side}", quoted(id), quoted(to)),
        ..Outcome::default()
    })
}
