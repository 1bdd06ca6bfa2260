//! Starts the admin port and the customer port: the initial token, the certificates and the HTTP
//! servers.

use std::error::Error;
use std::sync::Arc;

use holdline_admin::{
    AdminLimits, AdminOptions, AdminServer, Audience, ConsoleOptions, router_with_console, token,
};
use holdline_config::{Config, files};
use holdline_control::Control;
use holdline_control::active_config::CERTIFICATE_POLL_INTERVAL;
use holdline_model::NodeAddress;
use holdline_runtime::NodeRuntime;
use holdline_transport::{Tls, TlsFiles};
use holdline_trust::{ClusterKeyring, admin_identity};

use crate::NodeError;

/// Starts the servers. Returns the certificates that were loaded from files.
pub(crate) async fn start(
    runtime: &NodeRuntime,
    control: Arc<Control>,
    keyring: &ClusterKeyring,
) -> Result<Vec<(Tls, TlsFiles)>, NodeError> {
    let NodeRuntime { config, tasks, halt, .. } = runtime;
    let admin = &config.admin;
    let directory = &config.node.data_dir;
    let token = token::publish(directory, admin.token.as_ref())
        .map_err(|cause| NodeError::Write { path: directory.join(token::TOKEN_FILE), cause })?;
    let tls = Tls::for_port("admin");
    let mut certificates = Vec::new();
    let mut load = |tls: &Tls, files: &TlsFiles| {
        tls.load(files).map(|_| {
            tasks.spawn(tls.clone().watch(files.clone(), CERTIFICATE_POLL_INTERVAL, halt.clone()));
            certificates.push((tls.clone(), files.clone()));
        })
    };
    match &admin.tls {
        Some(files) => load(&tls, files).map_err(NodeError::AdminTls)?,
        None => follow_key(config, keyring, tls.clone()),
    }
    let console = ConsoleOptions {
        pages: holdline_console::router(halt.clone()),
        urls: admin.console_urls.clone(),
        oidc: admin.oidc.clone(),
    };
    let options = AdminOptions {
        control,
        audience: Audience::Operators,
        token,
        metrics_are_open: admin.token.is_none(),
        limits: AdminLimits::default(),
    };
    if let Some(customer_api) = &config.customer_api {
        let options = AdminOptions { audience: Audience::Customers, ..options.clone() };
        let mut tls = tls.clone();
        if let Some(files) = &customer_api.tls {
            tls = Tls::for_port("customer_api");
            load(&tls, files).map_err(NodeError::CustomerApiTls)?;
        }
        AdminServer::start(customer_api.listen, tls, options, tasks, halt.clone()).await?;
    }
    let router = router_with_console(&options, console);
    AdminServer::start_with(admin.listen, tls, &options, router, tasks, halt.clone()).await?;
    Ok(certificates)
}

/// Derives the admin certificate from the cluster key, now and after each key rotation.
fn follow_key(config: &Config, keyring: &ClusterKeyring, tls: Tls) {
    let mut addresses = vec![config.admin.listen.ip(), config.cluster.rpc.ip()];
    addresses.extend(config.customer_api.iter().map(|api| api.listen.ip()));
    let mut names = config.admin.tls_names.clone();
    names.extend(addresses.iter().filter(|ip| !ip.is_unspecified()).map(ToString::to_string));
    if let NodeAddress::Name { host, .. } = &config.cluster.advertise {
        names.push(host.trim_end_matches('.').to_owned());
    }
    names.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    let path = config.node.data_dir.join(token::CA_FILE);
    keyring.subscribe(move |ring| {
        let renew = || -> Result<(), Box<dyn Error>> {
            let (identity, authority) = admin_identity(ring.active(), names.clone())?;
            tls.set(identity)?;
            if !std::fs::read_to_string(&path).is_ok_and(|written| written == authority) {
                files::replace(&path, &authority, 0o600)?;
            }
            Ok(())
        };
        if let Err(error) = renew() {
            tracing::error!(
                event = "admin.certificate_failed", %error, path = %path.display(),
                "cannot reload the admin API certificate"
            );
        }
    });
}
