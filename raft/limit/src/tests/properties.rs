//! Property tests with random trees, traffic and takeovers: no window exceeds its limit, no class
//! is starved, and no capacity goes unused.
//!
//! `admitted ≤ rate × time + burst` holds for *every* window exactly if a meter that rises with
//! each admission and drains at the rate never exceeds the burst. The meter is checked at every
//! admission.

use holdline_model::limit::{Borrow, ClassConfig, LimitRequest, LimitVerdict, Match, Rate, Tokens};
use holdline_model::limit::{LimitConfig, Operation};
use holdline_model::{Millis, NodeId};
use rand::{Rng as _, SeedableRng as _};
use rand_xoshiro::SplitMix64;

use super::{START, class, config};
use crate::{Bucket, BucketShape, LimitPlan, LimitTable};

/// The probation time of a new node's clock.
const PROBATION_MS: u64 = holdline_model::limits::LIMIT_TICK_MS;

/// The number of runs. Each seed determines a tree, its traffic and its takeovers.
const SEEDS: u64 = 2_000;
/// The duration of a run, in virtual milliseconds.
const LASTS_MS: u64 = 6_000;

struct TestRng(SplitMix64);

impl TestRng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0.next_u64() % bound.max(1)
    }
}

/// Returns a random tree of up to four levels, whose leaves are selected by tenant.
fn tree(rng: &mut TestRng) -> LimitConfig {
    let rate = 20 + rng.below(400);
    let mut classes = vec![class("0", None, rate, 20 + rng.below(80))];
    let mut open = vec![(0_usize, rate, 0_u64)];
    while let Some((parent, rate, depth)) = open.pop() {
        let Some(Tokens(burst)) = classes.get(parent).map(|class| class.burst) else { continue };
        let children = if depth == 0 { 2 + rng.below(3) } else { rng.below(4) };
        let mut rate_left = rate;
        let mut burst_left = (burst / Tokens::ONE.0).saturating_sub(2);
        for _ in 0..children {
            let assured = if burst_left > 2 { rng.below(rate_left / 2 + 1) } else { 0 };
            let burst = 1 + rng.below(burst_left / 2);
            let at = classes.len();
            let name = at.to_string();
            let parent_name = classes.get(parent).map(|class| class.name.clone());
            let mut child = class(&name, parent_name.as_deref(), assured, burst);
            child.borrow = match rng.below(8) {
                0 => Borrow::Never,
                1 => Borrow::Sibling,
                _ => Borrow::Parent,
            };
            child.priority = u8::try_from(rng.below(3)).unwrap();
            child.weight = u32::try_from(1 + rng.below(4)).unwrap();
            if rng.below(3) == 0 {
                child.ceiling = Some(Rate::per_second(assured + 1 + rng.below(rate)));
            }
            if assured > 0 {
                rate_left -= assured;
                burst_left = burst_left.saturating_sub(burst);
            }
            classes.push(child);
            if depth < 2 {
                open.push((at, assured, depth + 1));
            }
        }
    }
    assign_tenants(&mut classes);
    config(classes)
}

/// Gives each leaf its own tenant, and makes each class match the tenants of all leaves below it.
fn assign_tenants(classes: &mut [ClassConfig]) {
    let names: Vec<_> = classes.iter().map(|c| (c.name.clone(), c.parent.clone())).collect();
    for (name, _) in &names {
        let is_leaf = !names.iter().any(|(_, parent)| parent.as_ref() == Some(name));
        let mut at = is_leaf.then(|| name.clone());
        while let Some(above) = at {
            for class in classes.iter_mut().filter(|class| class.name == above) {
                class.matches = match class.parent.is_some() {
                    true => Match {
                        tenant: [class.matches.tenant.clone(), vec![name.clone()]].concat(),
                        ..Match::default()
                    },
                    false => Match::default(),
                };
            }
            at = names.iter().find(|(one, _)| *one == above).and_then(|(_, parent)| parent.clone());
        }
    }
}

/// Measures the admissions of a class against its configured rate and burst.
struct RateMeter {
    name: String,
    /// The tenants that belong to the class.
    tenants: Vec<String>,
    rate: u64,
    burst: u64,
    level: u128,
    at_ms: u64,
}

impl RateMeter {
    fn admitted(&mut self, now_ms: u64) -> Result<(), String> {
        let fallen = u128::from(self.rate) * u128::from(now_ms - self.at_ms);
        self.level = self.level.saturating_sub(fallen) + u128::from(Tokens::ONE.0);
        self.at_ms = now_ms;
        if self.level <= u128::from(self.burst) {
            return Ok(());
        }
        Err(format!(
            "class {}: the meter is at {}, above the burst of {}",
            self.name, self.level, self.burst
        ))
    }
}

/// Returns a meter for each class that has a hard upper bound.
fn meters(limits: &LimitConfig) -> Vec<RateMeter> {
    let plan = LimitPlan::new(limits).expect("the generator makes valid trees");
    let mut meters = Vec::new();
    for class in &limits.class {
        let planned = plan.classes.iter().find(|p| p.name == class.name).unwrap();
        let own = (planned.assured, planned.burst);
        let limit = match (&class.parent, class.borrow, planned.ceiling) {
            (None, ..) | (_, Borrow::Never, _)
                if planned.children.is_empty() || class.parent.is_none() =>
            {
                own
            }
            (.., Some(ceiling)) => (own.0 + ceiling.rate, own.1 + ceiling.size),
            _ => continue,
        };
        meters.push(RateMeter {
            name: class.name.to_string(),
            tenants: class.matches.tenant.iter().map(ToString::to_string).collect(),
            rate: limit.0,
            burst: limit.1,
            level: 0,
            at_ms: 0,
        });
    }
    meters
}

struct Client {
    tenant: String,
    /// A reference bucket with the class's assured rate and burst. `owed` counts what that bucket
    /// alone would have admitted.
    shape: BucketShape,
    alone: Bucket,
    owed: u64,
    /// Whether the tenant sends as many requests as are admitted, or only occasional ones.
    greedy: bool,
    admitted: u64,
}

fn clients(limits: &LimitConfig, rng: &mut TestRng) -> Vec<Client> {
    let plan = LimitPlan::new(limits).expect("the generator makes valid trees");
    let leaves = plan.classes.iter().filter(|class| class.children.is_empty());
    leaves
        .map(|class| Client {
            tenant: class.name.to_string(),
            shape: BucketShape { rate: class.assured, size: class.burst },
            alone: Bucket::default(),
            owed: 0,
            greedy: rng.below(2) == 0,
            admitted: 0,
        })
        .collect()
}

/// Three node clocks that are hours apart. Unless `calm` is set, the owner's clock is stepped at
/// random.
struct Clocks {
    offsets: [u64; 3],
    owner: usize,
    calm: bool,
}

impl Clocks {
    fn new(rng: &mut TestRng) -> Self {
        let mut offset = || START + rng.below(10) * 3_600_000;
        Self { offsets: [offset(), offset(), offset()], owner: 0, calm: rng.below(2) == 0 }
    }

    fn perturb(&mut self, rng: &mut TestRng) {
        match rng.below(400) {
            0 => self.owner = usize::try_from(rng.below(3)).unwrap(),
            1 if !self.calm => self.offsets[self.owner] += 3_600_000,
            2 if !self.calm => self.offsets[self.owner] -= 3_600_000,
            _ => {}
        }
    }

    fn stamp(&self, now_ms: u64) -> (NodeId, Millis) {
        let node = NodeId(1 + u64::try_from(self.owner).unwrap());
        (node, Millis(self.offsets[self.owner] + now_ms))
    }
}

fn send(table: &mut LimitTable, node: NodeId, stamp: Millis, tenant: &str) -> bool {
    let request = LimitRequest {
        operation: Operation::Invite,
        pop: "fra",
        tenant,
        trunk: "pbx",
        source: [192, 0, 2, 1].into(),
        caller: "1",
        called: "2",
    };
    matches!(table.admit_request(node, stamp, &request), LimitVerdict::Admitted(_))
}

/// Runs one seed and returns the first violation.
fn run(seed: u64) -> Result<(), String> {
    let mut rng = TestRng(SplitMix64::seed_from_u64(seed));
    let limits = tree(&mut rng);
    let mut meters = meters(&limits);
    let mut clients = clients(&limits, &mut rng);
    let mut clocks = Clocks::new(&mut rng);
    let mut table = LimitTable::default();
    table.set(&limits, Millis(START)).expect("the generator makes valid trees");
    // Complete the probation of all nodes first.
    let mut now_ms = 0;
    for at_ms in [0, PROBATION_MS] {
        now_ms = at_ms;
        for owner in 0..3 {
            clocks.owner = owner;
            let (node, stamp) = clocks.stamp(now_ms);
            table.tick(node, stamp);
        }
    }
    while now_ms < LASTS_MS {
        now_ms += 1 + rng.below(20);
        clocks.perturb(&mut rng);
        let (node, stamp) = clocks.stamp(now_ms);
        table.tick(node, stamp);
        if table.now_ms() > now_ms || (clocks.calm && table.now_ms() != now_ms) {
            return Err(format!("the logical clock is at {} ms after {now_ms} ms", table.now_ms()));
        }
        for client in &mut clients {
            client.alone.refill(table.now_ms(), client.shape);
            while client.alone.level(client.shape) >= Tokens::ONE.0 {
                client.alone.take(Tokens::ONE.0);
                client.owed += 1;
            }
            let tries = if client.greedy { 1_000 } else { rng.below(3) };
            for _ in 0..tries {
                if !send(&mut table, node, stamp, &client.tenant) {
                    break;
                }
                client.admitted += 1;
                // Without clock steps, the logical clock always equals real time.
                let meter_ms = if clocks.calm { now_ms } else { table.now_ms() };
                let mine = |meter: &&mut RateMeter| {
                    meter.tenants.is_empty() || meter.tenants.contains(&client.tenant)
                };
                for meter in meters.iter_mut().filter(mine) {
                    meter.admitted(meter_ms)?;
                }
            }
        }
    }
    for client in clients.iter().filter(|client| client.greedy) {
        let Client { tenant, admitted, owed, .. } = client;
        if admitted < owed {
            return Err(format!("tenant {tenant} got {admitted} admissions but is assured {owed}"));
        }
    }
    check_work_conservation(&limits, &mut rng)
}

/// Checks work conservation: a single active class that may borrow without a ceiling gets the
/// root's full rate.
fn check_work_conservation(limits: &LimitConfig, rng: &mut TestRng) -> Result<(), String> {
    let plan = LimitPlan::new(limits).expect("the generator makes valid trees");
    let open: Vec<_> = (0..plan.classes.len())
        .filter(|at| plan.classes.get(*at).is_some_and(|class| class.children.is_empty()))
        .filter(|at| {
            crate::plan::path_to_root(&plan, *at).all(|(_, class)| {
                class.parent.is_none()
                    || (class.ceiling.is_none() && class.borrow == Borrow::Parent)
            })
        })
        .collect();
    let Some(at) = open.get(usize::try_from(rng.below(open.len() as u64)).unwrap()) else {
        return Ok(());
    };
    let tenant = plan.classes.get(*at).map(|class| class.name.clone()).unwrap_or_default();
    let mut table = LimitTable::default();
    table.set(limits, Millis(START)).expect("the generator makes valid trees");
    table.tick(NodeId(1), Millis(START));
    while send(&mut table, NodeId(1), Millis(START), &tenant) {}
    let mut admitted = 0;
    for now_ms in 1..=2_000 {
        while send(&mut table, NodeId(1), Millis(START + now_ms), &tenant) {
            admitted += 1;
        }
    }
    let all = plan.classes.first().map_or(0, |root| root.assured) * 2_000 / Tokens::ONE.0;
    if admitted + 2 < all {
        Err(format!("{tenant} was the only active class but got {admitted} of {all}"))
    } else {
        Ok(())
    }
}

#[test]
fn limits_are_never_exceeded_no_class_starves_and_no_capacity_is_wasted() {
    for seed in 0..SEEDS {
        if let Err(error) = run(seed) {
            panic!("seed {seed}: {error}");
        }
    }
}
