//! The linphonec softphone (built on belle-sip), controlled through its standard input.

use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{ChildStdin, Command};
use std::time::Duration;

use tokio::time::Instant;

use super::{PeerError, Program};

const NAME: &str = "linphonec";
const PACKAGE: &str = "linphone-cli";
const POLL: Duration = Duration::from_millis(50);
/// Startup is slow: linphonec generates a certificate and probes for sound cards.
const START_LIMIT: Duration = Duration::from_secs(30);

/// Settings of a phone that registers and answers every call automatically.
#[derive(Clone, Debug)]
pub struct LinphonePlan {
    pub user: String,
    pub domain: String,
    pub password: String,
    pub address: SocketAddr,
    /// The registrar and outbound proxy, which is the switch.
    pub registrar: SocketAddr,
}

#[derive(Debug)]
pub struct Linphone {
    program: Program,
    input: ChildStdin,
    /// Number of output bytes already consumed.
    seen: usize,
}

impl Linphone {
    /// Starts a phone in a subdirectory of `dir` and waits until it has registered.
    pub async fn start(plan: &LinphonePlan, dir: &Path) -> Result<Self, PeerError> {
        let process = |cause| PeerError::Process { name: NAME, cause };
        let dir = dir.join(format!("{NAME}-{}", plan.user));
        // linphonec stores its database here but does not create the directory.
        fs::create_dir_all(dir.join(".local/share/linphone")).map_err(process)?;
        let config = dir.join("linphonerc");
        fs::write(&config, text(plan)).map_err(process)?;
        let mut command = Command::new(NAME);
        command.env("HOME", &dir).arg("-a").arg("-c").arg(&config);
        command.args(["-d", "4"]).arg("-l").arg(dir.join("trace"));
        let (program, input) =
            Program::start_with_stdin(NAME, PACKAGE, &mut command, &dir.join("log"))?;
        let mut phone = Self { program, input, seen: 0 };
        let until = Instant::now() + START_LIMIT;
        loop {
            phone.send_command("status register")?;
            match phone.wait("registered, identity", POLL * 6).await {
                Ok(()) => return Ok(phone),
                Err(late) if Instant::now() > until => return Err(late),
                Err(_) => {}
            }
        }
    }

    /// Sends a command, such as `call`, `terminate`, `pause` or `resume`.
    pub fn send_command(&mut self, command: &str) -> Result<(), PeerError> {
        let written = writeln!(self.input, "{command}").and_then(|()| self.input.flush());
        written.map_err(|cause| PeerError::Process { name: NAME, cause })
    }

    /// Waits until the output after the previous match contains `what`.
    pub async fn wait(&mut self, what: &str, limit: Duration) -> Result<(), PeerError> {
        let until = Instant::now() + limit;
        loop {
            let printed = self.program.all_printed();
            let found = printed.get(self.seen..).and_then(|rest| rest.find(what));
            if let Some(at) = found {
                self.seen += at + what.len();
                return Ok(());
            }
            self.program.check_alive()?;
            if Instant::now() > until {
                return Err(self.program.late(what, limit));
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Returns a configuration that needs no sound card. Without `auto_net_state_mon=0`, linphonec
/// considers a host with no default route to be offline.
fn text(plan: &LinphonePlan) -> String {
    let LinphonePlan { user, domain, password, address, registrar } = plan;
    format!(
        "[sip]\nauto_net_state_mon=0\nsip_port={port}\nsip_tcp_port=0\nsip_tls_port=0\nbind_address={ip}\nuse_ipv6=0\nguess_hostname=0\n\
         contact=sip:{user}@{address}\nregister_only_when_network_is_up=0\ndefault_proxy=0\nmedia_encryption=none\n\n\
         [net]\nfirewall_policy=0\n\n[rtp]\naudio_rtp_port=24000-24999\n\n\
         [proxy_0]\nreg_proxy=<sip:{registrar}>\nreg_route=<sip:{registrar};lr>\nreg_identity=sip:{user}@{domain}\n\
         reg_expires=600\nreg_sendregister=1\npublish=0\n\n\
         [auth_info_0]\nusername={user}\nrealm={domain}\npasswd={password}\n",
        port = address.port(),
        ip = address.ip(),
    )
}
