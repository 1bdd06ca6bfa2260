//! A cluster with its customers: how it is filled, and the measurement of calls through it.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, stream};
use holdline_api::ClientError;
use holdline_cluster_tests::cluster::{Admin, ApiResponse, Cluster, ClusterOptions};
use holdline_cluster_tests::phone::Phone;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::population::{self, Customer, DOMAIN, PASSWORD, PROFILE};
use super::traffic::Traffic;
use crate::args::Args;
use crate::report::Sample;
use crate::rig::Load;
use crate::scenario::Recorder;
use crate::scenario::billing::{self, cli, is_rated};
use crate::stats::median;
use crate::system::{Ingress, System};

/// Long enough to measure a request that misses its target by far.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const CONCURRENT_REGISTRATIONS: usize = 64;
/// The phones that keep their sockets, and send the refreshes of all.
const REFRESHING_PHONES: usize = 1_000;
/// The registrar's default maximum. Phones refresh after half of it.
const EXPIRES_S: u32 = 3_600;

pub(super) struct Platform {
    pub(super) system: System,
    pub(super) tenants: u32,
    phones: Vec<Phone>,
    /// The number of calls that have been placed.
    placed: u32,
}

impl Platform {
    /// Starts three nodes with rate decks and a profile, but without customers.
    pub(super) async fn start(args: &Args, tenants: u32) -> Result<Self> {
        let options = ClusterOptions { overload: false, registrar: true, ..args.cluster() };
        let mut system = System::holdline(Cluster::prepare(&options)?, Ingress::Follower).await?;
        let cluster = system.cluster()?;
        billing::configure(cluster)?;
        let limits = "cps=100 channels=500 credit_limit=1000 daily_limit=1000";
        cli(cluster, &format!("profile add {PROFILE} sell_deck=retail {limits}"))?;
        Ok(Self { system, tenants, phones: Vec::new(), placed: 0 })
    }

    /// Returns a client for the node that takes the calls.
    pub(super) fn admin(&mut self) -> Result<Admin> {
        let id = self.system.ingress_node()?;
        Ok(self.system.cluster()?.admin(id).with_timeout(REQUEST_TIMEOUT))
    }

    /// Imports the tenants, their numbers and their users with the CLI, and returns the total time.
    pub(super) async fn import(&mut self, recorder: &mut Recorder<'_>) -> Result<Duration> {
        let tenants = self.tenants;
        let users: Vec<_> = Customer::with_users(tenants).collect();
        let mut total = Duration::ZERO;
        for (noun, file) in [
            ("tenant", population::tenants_file(tenants)),
            ("number", population::numbers_file(tenants)),
            ("user", population::users_file(&users)),
        ] {
            recorder.progress(&format!("importing the {noun}s of {tenants} customers"));
            let time = import_file(self.system.cluster()?, noun, &file)?;
            let mut sample = Sample::default();
            sample.add(&format!("import_{noun}s"), "s", time.as_secs_f64());
            recorder.record(&json!({ "tenants": tenants }), &sample);
            total += time;
        }
        // The import may have caused an election.
        self.system.set_ingress(Ingress::Follower).await?;
        Ok(total)
    }

    /// Registers every user, each from an address of its own.
    pub(super) async fn register(&mut self, recorder: &mut Recorder<'_>) -> Result<()> {
        recorder.progress(&format!("registering the users of {} customers", self.tenants));
        let to = self.system.ingress[0];
        let start = Instant::now();
        let mut registrations = stream::iter(Customer::with_users(self.tenants))
            .map(|customer| new_phone(customer, to))
            .buffer_unordered(CONCURRENT_REGISTRATIONS);
        let mut registered = 0_u32;
        while let Some(phone) = registrations.next().await {
            self.phones.push(phone.with_context(|| format!("after {registered} users"))?);
            self.phones.truncate(REFRESHING_PHONES);
            registered += 1;
        }
        let mut sample = Sample::default();
        sample.add("register", "s", start.elapsed().as_secs_f64());
        sample.add("registered", "users", f64::from(registered));
        recorder.record(&json!({ "tenants": self.tenants }), &sample);
        Ok(())
    }

    /// Places the first calls, and checks that the profile's sell deck prices the outbound ones.
    pub(super) async fn warm_up(&mut self, load: Load, recorder: &mut Recorder<'_>) -> Result<()> {
        self.calls("to warm up", load, recorder).await?;
        let cdrs = self.admin()?.cdrs().await?;
        let rated = cdrs.iter().filter(|cdr| is_rated(cdr)).count();
        ensure!(rated >= self.placed as usize / 2, "{rated} of {} calls are rated", self.placed);
        Ok(())
    }

    /// Offers a load and records it as `step`. Meanwhile, registrations are refreshed at the rate that
    /// this cluster's users cause. The CPU time per call includes that, and all other background work.
    pub(super) async fn calls(
        &mut self,
        step: &str,
        load: Load,
        recorder: &mut Recorder<'_>,
    ) -> Result<Sample> {
        let first = self.placed;
        self.placed += load.cps * load.seconds;
        let carrier = self.system.site().callee();
        let traffic = Traffic::new(carrier, self.tenants, first..self.placed).await?;
        let to = self.system.ingress[0];
        let users = u32::try_from(Customer::with_users(self.tenants).count())?;
        let before = self.system.usage();
        let refreshes = refresh(&mut self.phones, users, to, load.span());
        let (calls, refreshes) = tokio::join!(traffic.run(to, load), refreshes);
        let usage = self.system.usage() - before;
        self.system.check_alive()?;
        let calls = calls?;
        let mut sample = Sample::default();
        sample.add("placed", "calls", calls.calls as f64);
        sample.add("failed", "calls", calls.failed as f64);
        sample.add("calling", "customers", traffic.customers() as f64);
        sample.add("refreshes", "REGISTERs", recorder.ok(refreshes).map(f64::from));
        sample.add("cpu", "ms/call", usage.cpu_s() * 1e3 / calls.calls as f64);
        sample.add_latency("invite_to_200", &calls.answer);
        let parameters = json!({ "tenants": self.tenants, "calls": step, "cps": load.cps });
        recorder.record(&parameters, &sample);
        recorder.expect_none(&parameters, calls.failed, "calls failed");
        Ok(sample)
    }

    /// Records the resident memory of the nodes. The largest is usually the one that took the imports.
    pub(super) fn record_memory(&mut self, step: &str, recorder: &mut Recorder<'_>) -> Result<()> {
        let nodes = self.system.cluster()?.nodes();
        let sizes: Vec<f64> = nodes.map(|node| (node.usage().rss_bytes >> 20) as f64).collect();
        let mut sample = Sample::default();
        sample.add("smallest_node", "MiB", sizes.iter().copied().reduce(f64::min));
        sample.add("median_node", "MiB", median(&sizes));
        sample.add("largest_node", "MiB", sizes.iter().copied().reduce(f64::max));
        recorder.record(&json!({ "tenants": self.tenants, "memory": step }), &sample);
        Ok(())
    }
}

/// Runs `holdline NOUN import` at the first node, and returns the time.
fn import_file(cluster: &Cluster, noun: &str, text: &str) -> Result<Duration> {
    let id = cluster.running().next().context("no node is running")?;
    let path = cluster.dir().join(format!("{noun}s.csv"));
    fs::write(&path, text)?;
    // A later writeback would delay the log's syncs.
    fs::File::open(&path)?.sync_all()?;
    let mut command = cluster.command();
    command.args([noun, "import"]).arg(path).args(["--yes", "--url", cluster.admin(id).url()]);
    let start = Instant::now();
    let output = command.output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{noun} import: {error}");
    Ok(start.elapsed())
}

async fn new_phone(customer: Customer, to: SocketAddr) -> Result<Phone> {
    let user = customer.user();
    let mut phone = Phone::new(customer.phone(), &user, DOMAIN, PASSWORD, customer.phone()).await?;
    // With any other contact, the phone would seem to be behind a NAT, and get keepalives.
    phone.set_contact(&format!("sip:{user}@{}", phone.address()?), "");
    register(&mut phone, to).await?;
    Ok(phone)
}

async fn register(phone: &mut Phone, to: SocketAddr) -> Result<()> {
    let status = phone.register(to, EXPIRES_S).await?.status;
    ensure!(status == 200, "a REGISTER was rejected with {status}");
    Ok(())
}

/// Sends the refreshes that `users` cause during `span`, and returns their number.
async fn refresh(phones: &mut [Phone], users: u32, to: SocketAddr, span: Duration) -> Result<u32> {
    let start = Instant::now();
    let interval = Duration::from_secs((EXPIRES_S / 2).into()) / users;
    let mut sent = 0;
    while interval * (sent + 1) < span {
        sent += 1;
        sleep_until(start + interval * sent).await;
        register(phones.first_mut().context("no phone is registered")?, to).await?;
        phones.rotate_left(1);
    }
    Ok(sent)
}

/// Returns the time of a request, which must succeed.
pub(super) async fn timed(
    request: impl Future<Output = Result<ApiResponse, ClientError>>,
) -> Result<Duration> {
    let start = Instant::now();
    let response = request.await?;
    ensure!(response.status == 200, "status {}: {}", response.status, response.body);
    Ok(start.elapsed())
}
