//! `holdline certificate list`: a node's SIP TLS certificates and their expiry.

use std::process::ExitCode;

use holdline_api::{CertificateView, PageView};

use crate::args::{ClusterTarget, OutputFormat};
use crate::client::AdminClient;
use crate::output::Console;
use crate::{CliError, human};

pub(crate) fn list(target: &ClusterTarget, output: &mut Console) -> Result<ExitCode, CliError> {
    let response = AdminClient::new(target)?.get("/v1/certificates", &[])?;
    if target.output == OutputFormat::Json {
        output.line(&response.body)?;
        return Ok(ExitCode::SUCCESS);
    }
    let page: PageView<CertificateView> = response.read()?;
    let row = |certificate: &CertificateView| {
        let domains = certificate.sip_domains.iter().map(|domain| format!("sip:{domain}"));
        let names: Vec<String> = domains.chain(certificate.names.iter().cloned()).collect();
        vec![
            certificate.trunk.clone().unwrap_or_else(|| "(all)".to_owned()),
            certificate.subject.clone(),
            certificate.issuer.clone(),
            names.join(" "),
            human::time(&certificate.not_after),
            certificate.days_left.to_string(),
        ]
    };
    let header = ["TRUNK", "SUBJECT", "ISSUER", "NAMES", "EXPIRES", "DAYS LEFT"];
    output.table(&header, &[5], page.items.iter().map(row).collect())?;
    Ok(ExitCode::SUCCESS)
}
