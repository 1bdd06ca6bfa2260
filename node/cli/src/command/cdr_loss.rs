//! `holdline cdr accept-loss`, and the notice that other commands print about lost CDRs.

use std::fmt::Display;
use std::process::ExitCode;

use holdline_api::{AcceptedLossView, CdrRetentionView};

use crate::args::{ClusterTarget, OutputFormat};
use crate::client::{AdminClient, encoded};
use crate::output::Console;
use crate::{CliError, require_confirmation};

pub(super) fn accept(target: &ClusterTarget, output: &mut Console) -> Result<ExitCode, CliError> {
    let client = AdminClient::new(target)?;
    let CdrRetentionView { mut lost, .. } = client.get("/v1/cdrs/retention", &[])?.read()?;
    lost.retain(|it| !it.accepted);
    let (Some(first), Some(last)) = (lost.first(), lost.last()) else {
        let is_json = target.output == OutputFormat::Json;
        output.line(if is_json { r#"{"accepted":[]}"# } else { "there is no loss to accept" })?;
        return Ok(ExitCode::SUCCESS);
    };
    lost.iter().for_each(|it| output.note(&notice(&it.from, &it.to)));
    require_confirmation(target, output, "Accept this loss and clear its alarm?")?;
    let (from, to) = (encoded(&first.from), encoded(&last.to));
    let response = client.post(&format!("/v1/cdrs/accept-loss?from={from}&to={to}"))?;
    if target.output == OutputFormat::Json {
        output.line(&response.body)?;
        return Ok(ExitCode::SUCCESS);
    }
    for it in response.read::<AcceptedLossView>()?.accepted {
        let (from, to) = (it.from, it.to);
        output.line(&format!("accepted the loss of CDRs from {from} up to but excluding {to}"))?;
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) fn notice(from: impl Display, to: impl Display) -> String {
    format!("CDRs from {from} up to but excluding {to} are lost: no member had a copy of them")
}
