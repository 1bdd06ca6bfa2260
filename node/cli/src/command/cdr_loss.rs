//! `holdline cdr accept-loss`, and the notice that other commands print about lost CDRs.

use std::fmt::Display;

use holdline_api as api;
use holdline_api::LossQuery;

use crate::error::CliError;
use crate::output::Console;
use crate::target::ClusterTarget;

pub(super) fn accept(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let client = target.client()?;
    let mut lost = client.fetch(api::get_cdr_retention())?.lost;
    lost.retain(|it| !it.accepted);
    let (Some(first), Some(last)) = (lost.first(), lost.last()) else {
        let is_json = target.is_json();
        output.line(if is_json { r#"{"accepted":[]}"# } else { "there is no loss to accept" })?;
        return Ok(());
    };
    let request = |yes| {
        api::accept_cdr_loss(&LossQuery { from: first.from.clone(), to: last.to.clone(), yes })
    };
    let Some(view) = target.fetch_confirmed(request, output)? else { return Ok(()) };
    for it in view.accepted {
        let (from, to) = (it.from, it.to);
        output.line(&format!("accepted the loss of CDRs from {from} up to but excluding {to}"))?;
    }
    Ok(())
}

pub(super) fn notice(from: impl Display, to: impl Display) -> String {
    format!("CDRs from {from} up to but excluding {to} are lost: no member had a copy of them")
}
