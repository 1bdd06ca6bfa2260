//! The hostile workload: a prepaid customer combines [tricks](crate::fact::Trick) at random, in order
//! to run up charges that no CDR shows, and to delay other tenants.
//!
//! The customer has a PBX, a registered phone, an API token, an application and forwarded numbers.
//! Its calls leave through a carrier of its own, which keeps a ledger. The calls of the other
//! workloads stand for the honest tenants.

mod carrier;
mod customer;
mod leg;
mod plan;
mod server;
mod sip;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use holdline_api::{self as api, AccessRole, Money, TokenBody};
use holdline_cluster_tests::cluster::{Admin, Cluster, SIP_PORT};
use parking_lot::Mutex;
use rand_xoshiro::SplitMix64;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use self::carrier::{Carrier, Conduct};
use self::customer::Customer;
use self::leg::{DOMAIN, PASSWORD, Peer, USER};
use self::plan::{APPLICATION, BARRED, FOREIGN, FORWARDED, PBX, PHONE, Planner, SATELLITE};
use self::server::Server;
use super::balance::{TOP_UPS_FROM, final_balances, prepay, top_up, watch_balance};
use crate::fact::HostileRun;
use crate::history::Recorder;
use crate::world::{World, operate, write_file};

const TENANT: &str = "hostile";
/// The name of the carrier's trunk and deck.
const CARRIER: &str = "premium";
/// Calls are sold by the second, so that they run out of money. Both decks price the barred numbers,
/// so that no missing price stops them.
const SELL_DECK: &str =
    "prefix,rate,connect fee,duration,increment\n49,0.60,0.02,1,1\n882,0.60,0.02,1,1\n";
/// The carrier's tariff. With whole minutes, a takeover changes no amount.
const COST_DECK: &str =
    "prefix,rate,connect fee,duration,increment\n49,8.00,0.27,60,60\n882,8.00,0.27,60,60\n";
/// The lowest price of an answered call.
const MINIMUM_CENTS: u64 = 3;
/// A top-up lasts for about six seconds.
const TOP_UP_CENTS: u64 = 250;
/// How long the customer stays without money.
const BROKE_FOR: Duration = Duration::from_millis(1_500);
const POLL: Duration = Duration::from_millis(250);

/// The workload. Its carrier, user agents and HTTP server run until it is dropped.
#[derive(Debug)]
pub struct Hostile {
    customer: Arc<Customer>,
    carrier: Arc<Mutex<Carrier>>,
    server: Arc<Server>,
    admins: Vec<(u64, Admin)>,
    recorder: Recorder,
    /// The task that makes the attempts.
    attacks: JoinSet<()>,
    _tasks: JoinSet<()>,
}

/// The addresses of the workload.
#[derive(Clone, Copy, Debug)]
struct Hosts {
    carrier: SocketAddr,
    pbx: SocketAddr,
    phone: SocketAddr,
    server: SocketAddr,
}

impl Hostile {
    /// Sets up the customer and its carrier.
    ///
    /// # Errors
    /// Fails if a socket cannot be opened, or the cluster rejects the configuration or the phone.
    pub async fn start(world: &World, seed: u64) -> anyhow::Result<Self> {
        let World { cluster, recorder, .. } = world;
        let site = cluster.site();
        let hosts = Hosts {
            carrier: site.address(106, SIP_PORT),
            pbx: site.address(107, SIP_PORT),
            phone: site.address(108, SIP_PORT),
            server: site.address(107, 8080),
        };
        let planner = Planner { seed, recorder: recorder.clone() };
        let mut tasks = JoinSet::new();
        let server = Arc::new(Server::new(planner.clone(), TENANT));
        tasks.spawn(Arc::clone(&server).serve(TcpListener::bind(hosts.server).await?));
        let carrier = Arc::new(Mutex::new(Carrier::new(hosts.carrier)));
        let socket = UdpSocket::bind(hosts.carrier).await?;
        tasks.spawn(carrier::serve(Arc::clone(&carrier), socket, recorder.clone()));

        configure(cluster, hosts).await.context("cannot configure the hostile customer")?;
        provision(cluster, recorder).context("cannot provision the hostile customer")?;
        let secret = create_token(&cluster.admin(1), TENANT).await?;
        cluster.settle().await?;
        let admins = world.admins();
        let customer = Arc::new(Customer {
            planner,
            pbx: Peer::bind(hosts.pbx).await?,
            phone: Peer::bind(hosts.phone).await?,
            nodes: world.ids().map(|id| cluster.sip(id)).collect(),
            api: admins.iter().map(|(_, admin)| admin.clone().with_token(&secret)).collect(),
            carrier: hosts.carrier,
            server: hosts.server,
        });
        for peer in [&customer.pbx, &customer.phone] {
            tasks.spawn(Arc::clone(&customer).answer_calls(Arc::clone(peer)));
        }
        let status = customer.register(cluster.sip(1), 0).await;
        anyhow::ensure!(status == Some(200), "the hostile phone's REGISTER got {status:?}");

        let run = HostileRun {
            tenant: TENANT.into(),
            carrier: CARRIER.into(),
            barred: vec![BARRED.into(), SATELLITE.into()],
            foreign: FOREIGN.into(),
        };
        recorder.fact("run", "hostile", &run);
        let recorder = recorder.clone();
        let attacks = JoinSet::new();
        Ok(Self { customer, carrier, server, admins, recorder, attacks, _tasks: tasks })
    }

    /// Makes attempts until `last` is true. The payments and the samples of the balance join `traffic`.
    pub fn attack(
        &mut self,
        traffic: &mut JoinSet<()>,
        last: watch::Receiver<bool>,
        rng: SplitMix64,
    ) {
        traffic.spawn(pay_late(self.admins.clone(), self.recorder.clone(), rng));
        for (_, admin) in &self.admins {
            traffic.spawn(watch_balance(admin.clone(), TENANT, self.recorder.clone()));
        }
        self.attacks.spawn(Arc::clone(&self.customer).attack(last));
    }

    /// Waits until all calls have ended and no money is held for a late answer, or `limit` has passed.
    /// The checkers report what is left.
    pub async fn settle(&mut self, limit: Duration) {
        let deadline = Instant::now() + limit;
        self.server.heal();
        let _late = timeout_at(deadline, self.attacks.join_next()).await;
        while !self.is_settled().await && Instant::now() < deadline {
            sleep(POLL).await;
        }
    }

    async fn is_settled(&self) -> bool {
        let Some((_, admin)) = self.admins.first() else { return true };
        let has_no_calls = admin.health().await.is_ok_and(|health| health.calls == 0);
        let balance = admin.fetch(api::get_balance(TENANT)).await;
        let holds_nothing = balance.is_ok_and(|balance| balance.reserved == Money::ZERO);
        has_no_calls && holds_nothing && self.carrier.lock().is_idle()
    }

    /// Records the carrier's ledger and the final balance.
    ///
    /// # Errors
    /// Fails if a node does not respond.
    pub async fn record(&self, world: &World) -> anyhow::Result<()> {
        let charges = self.carrier.lock().charges();
        for charge in &charges {
            self.recorder.fact("carrier", "charge", charge);
        }
        final_balances(world, TENANT).await
    }
}

/// The carrier's address is in `media_networks`, so that the relay treats it like a public one. The
/// webhook serves all tenants.
async fn configure(cluster: &Cluster, hosts: Hosts) -> anyhow::Result<()> {
    let admin = cluster.admin(1);
    let config = admin.fetch(api::get_config()).await?.text;
    let Hosts { carrier, pbx, server, .. } = hosts;
    let [carrier_ip, pbx_ip, server_ip] = [carrier, pbx, server].map(|address| address.ip());
    let secret = "A".repeat(32);
    let text = format!(
        r#"sip.media_timeout_s = 6
{config}
[call_api]
allow_networks = ["{server_ip}/32"]

[[tenant]]
name = "{TENANT}"
country = "DE"

[[trunk]]
name = "{CARRIER}"
address = "{carrier}"
sources = ["{carrier_ip}"]

[[trunk]]
name = "hostile-pbx"
tenant = "{TENANT}"
address = "{pbx}"
sources = ["{pbx_ip}"]
redirect = "forward"
media = "relay"
media_networks = ["{carrier_ip}/32"]

[[domain]]
name = "{DOMAIN}"
tenant = "{TENANT}"
media = "relay"
media_networks = ["{carrier_ip}/32"]

[[application]]
name = "hostile-app"
tenant = "{TENANT}"
url = "http://{server}/script"

[[route]]
prefix = ""
tenants = ["{TENANT}"]
trunks = ["{CARRIER}"]

[[barring]]
name = "premium"
tenants = ["{TENANT}"]
prefixes = ["+49{BARRED}"]

[[webhook]]
name = "all"
url = "http://{server}/webhook"
secret = "{secret}"
events = ["call.*"]
"#
    );
    admin.set_config(&text, None).await?;
    Ok(())
}

/// Imports the decks, the user and the numbers.
fn provision(cluster: &Cluster, recorder: &Recorder) -> anyhow::Result<()> {
    let deck = write_file(cluster, "premium.csv", COST_DECK)?;
    operate(cluster, &["deck", "apply", CARRIER, &deck, "--currency", "EUR"])?;
    prepay(cluster, recorder, TENANT, SELL_DECK)?;
    let user = format!("{USER}@{DOMAIN},{PASSWORD},{TENANT}\n");
    operate(cluster, &["user", "import", &write_file(cluster, "hostile-users.csv", &user)?])?;
    let mut numbers = format!(
        "number,tenant,target\n{PBX}XXXXX,{TENANT},trunk:hostile-pbx\n\
         {PHONE}XXXXX,{TENANT},user:{USER}@{DOMAIN}\n\
         {APPLICATION}XXXXX,{TENANT},application:hostile-app\n"
    );
    let premium = Conduct::ALL.map(|conduct| format!("{}000000", conduct.prefix()));
    for (digit, target) in premium.into_iter().chain([format!("+49{BARRED}000000")]).enumerate() {
        numbers += &format!("{FORWARDED}{digit}XXXXXX,{TENANT},number:{target}\n");
    }
    operate(cluster, &["number", "import", &write_file(cluster, "numbers.csv", &numbers)?])
}

/// Returns the secret of a new token for a tenant.
pub(super) async fn create_token(admin: &Admin, tenant: &str) -> anyhow::Result<String> {
    let body = TokenBody {
        name: tenant.into(),
        role: AccessRole::Operator,
        tenant: Some(tenant.into()),
        ttl_s: None,
        certificate: None,
    };
    admin.fetch(api::create_token(&body)).await?.secret.context("the new token has no secret")
}

/// Tops the balance up only after it has run out, until dropped.
async fn pay_late(admins: Vec<(u64, Admin)>, recorder: Recorder, mut rng: SplitMix64) {
    let minimum = Money::ONE.scaled(MINIMUM_CENTS, 100);
    let amount = Money::ONE.scaled(TOP_UP_CENTS, 100);
    for process in TOP_UPS_FROM..u64::MAX {
        top_up(&admins, &recorder, TENANT, process, amount, &mut rng).await;
        for (_, admin) in admins.iter().cycle() {
            sleep(POLL).await;
            let balance = admin.fetch(api::get_balance(TENANT)).await;
            if balance.is_ok_and(|balance| balance.available.is_some_and(|left| left < minimum)) {
                break;
            }
        }
        sleep(BROKE_FOR).await;
    }
}
