//! `holdline certificate list`: a node's SIP TLS certificates and their expiry.

use clap::Subcommand;
use holdline_api as api;
use holdline_api::CertificateView;

use crate::error::CliError;
use crate::human;
use crate::output::Console;
use crate::target::ClusterTarget;

#[derive(Debug, Subcommand)]
pub(crate) enum CertificateCommand {
    /// List the SIP TLS certificates of the responding node and their expiry
    List,
}

pub(crate) fn list(target: &ClusterTarget, output: &mut Console) -> Result<(), CliError> {
    let Some(page) = target.fetch(api::list_certificates(), output)? else { return Ok(()) };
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
    Ok(())
}
