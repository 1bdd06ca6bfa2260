//! Token leases.

use holdline_model::limit::{
    ApiRate, ClassConfig, CustomerLimits, LeaseTokens, LimitAction, LimitConfig, LimitRequest,
    Match, Operation, TokenGrant, Tokens,
};
use holdline_model::{Incarnation, Millis, Name, NodeId};

use super::{World, class, config, tenant};

fn lease(
    world: &mut World,
    node: u64,
    request: u64,
    spent: u64,
    returned: u64,
    want: u64,
) -> TokenGrant {
    lease_from(world, "all".into(), node, request, spent, returned, want)
}

fn lease_from(
    world: &mut World,
    class: Name,
    node: u64,
    request: u64,
    spent: u64,
    returned: u64,
    want: u64,
) -> TokenGrant {
    let command = LeaseTokens {
        node: NodeId(node),
        incarnation: Incarnation(1),
        class,
        request,
        spent: Tokens::whole(spent),
        returned: Tokens::whole(returned),
        want: Tokens::whole(want),
        at: Millis(world.now),
    };
    world.table.lease(&command).expect("the class exists")
}

fn limits() -> LimitConfig {
    config(vec![class("all", None, 10, 10)])
}

#[test]
fn a_lease_grants_the_available_tokens_and_a_duplicate_request_takes_none() {
    let mut world = World::new(&limits());
    let grant = lease(&mut world, 1, 1, 0, 0, 4);
    assert_eq!((grant.granted, grant.retry_after_ms), (Tokens::whole(4), 0));
    assert_eq!(lease(&mut world, 1, 1, 0, 0, 4).granted, Tokens::whole(4), "a duplicate request");
    let grant = lease(&mut world, 2, 1, 0, 0, 100);
    assert!(grant.granted >= Tokens::whole(5) && grant.granted <= Tokens::whole(6), "{grant:?}");
    assert!(grant.retry_after_ms > 0);
}

#[test]
fn leased_tokens_occupy_capacity_until_they_are_settled() {
    let mut world = World::new(&limits());
    lease(&mut world, 1, 1, 0, 0, 4);
    world.pass(5_000);
    assert_eq!(world.admitted("acme", 100), 6, "bucket and lease add up to the burst");
    world.pass(5_000);
    lease(&mut world, 1, 2, 3, 0, 0);
    world.pass(5_000);
    assert_eq!(world.admitted("acme", 100), 9, "three were spent and one is still leased");
    lease(&mut world, 1, 3, 0, 1, 0);
    assert_eq!(world.admitted("acme", 100), 1, "returned tokens are available immediately");
}

#[test]
fn the_lease_of_a_restarted_node_counts_as_spent() {
    let mut world = World::new(&limits());
    lease(&mut world, 2, 1, 0, 0, 10);
    world.table.node_up(NodeId(2));
    assert_eq!(world.admitted("acme", 100), 0);
    world.pass(1_000);
    assert_eq!(world.admitted("acme", 100), 10);
}

#[test]
fn an_expired_lease_counts_as_spent() {
    let mut world = World::new(&limits());
    lease(&mut world, 2, 1, 0, 0, 10);
    for _ in 0..25 {
        world.pass(1_000);
    }
    lease(&mut world, 1, 1, 0, 0, 0);
    world.pass(1_000);
    assert_eq!(world.admitted("acme", 100), 10);
}

#[test]
fn a_node_cannot_return_more_than_it_leased() {
    let mut world = World::new(&limits());
    world.admitted("acme", 100);
    lease(&mut world, 1, 1, 0, 1_000, 0);
    assert_eq!(world.admitted("acme", 100), 0);
}

#[test]
fn a_fraction_of_a_token_is_leased_if_an_operation_costs_less_than_one() {
    let mut limits = config(vec![ClassConfig {
        burst: Tokens(Tokens::ONE.0 / 2),
        matches: Match { operation: vec![Operation::Register], ..Match::default() },
        ..class("all", None, 1, 1)
    }]);
    limits.cost = [(Operation::Register, Tokens(Tokens::ONE.0 / 5))].into();
    let mut world = World::new(&limits);
    let granted = lease(&mut world, 1, 1, 0, 0, 1).granted;
    assert!(granted >= Tokens(Tokens::ONE.0 / 5), "{granted}");
}

#[test]
fn a_lease_does_not_count_as_an_admitted_request() {
    let mut world = World::new(&limits());
    lease(&mut world, 1, 1, 0, 0, 4);
    let view = world.table.view();
    let class = view.classes.first().expect("the class exists");
    assert_eq!((class.admitted, class.leased), (0, Tokens::whole(4)));
}

#[test]
fn the_minimum_lease_is_a_small_slice_that_covers_the_most_expensive_operation() {
    let mark = ClassConfig { action: LimitAction::Mark, ..class("mark", Some("large"), 10, 10) };
    let all = |name, rate, burst| ClassConfig {
        matches: Match { operation: vec![Operation::Options], ..Match::default() },
        ..class(name, None, rate, burst)
    };
    let limits = config(vec![
        all("large", 100, 1_000),
        all("small", 10, 10),
        mark,
        ClassConfig { status: Some(429), ..tenant("poor", "small", 0, 5) },
    ]);
    let plan = crate::LimitPlan::new(&limits).expect("the configuration is valid");
    let leasable_classes: Vec<_> = plan.leasable_classes().collect();
    let of = |name: &str| {
        *leasable_classes.iter().find(|class| class.name.as_str() == name).expect("there")
    };
    assert_eq!((of("large").least, of("large").status), (Tokens::whole(4), Some(503)));
    assert_eq!(of("small").least, Tokens::ONE);
    assert_eq!((of("poor").least, of("poor").status), (Tokens::ONE, Some(429)));
    assert_eq!(of("mark").status, None, "a marking class rejects nothing");
    let request = LimitRequest {
        operation: Operation::Options,
        pop: "fra",
        tenant: "poor",
        trunk: "",
        source: [192, 0, 2, 1].into(),
        caller: "",
        called: "",
    };
    let names: Vec<_> =
        plan.classes_of(&request).map(|at| leasable_classes[at].name.as_str()).collect();
    assert_eq!(names, ["mark", "poor"], "one class per tree");
}

#[test]
fn other_operations_than_calls_are_limited_only_if_listed_or_given_a_cost() {
    let named = |operation| Match { operation: vec![operation], ..Match::default() };
    let phones =
        ClassConfig { matches: named(Operation::Register), ..class("phones", Some("all"), 1, 1) };
    let mut limits = config(vec![class("all", None, 10, 10), phones]);
    let classes = |limits: &LimitConfig, operation| {
        let plan = crate::LimitPlan::new(limits).expect("the configuration is valid");
        let request = LimitRequest {
            operation,
            pop: "fra",
            tenant: "acme",
            trunk: "",
            source: [192, 0, 2, 1].into(),
            caller: "",
            called: "",
        };
        let names: Vec<_> = plan.leasable_classes().map(|class| class.name.to_string()).collect();
        plan.classes_of(&request).map(|at| names[at].clone()).collect::<Vec<_>>()
    };
    assert_eq!(classes(&limits, Operation::Invite), ["all"]);
    assert_eq!(classes(&limits, Operation::Register), ["phones"]);
    assert_eq!(classes(&limits, Operation::Options), Vec::<String>::new());
    limits.cost = [(Operation::Options, Tokens::ONE)].into();
    assert_eq!(classes(&limits, Operation::Options), ["all"]);
    assert_eq!(classes(&limits, Operation::Api), Vec::<String>::new());
}

#[test]
fn the_api_requests_of_a_tenant_and_their_leases_never_exceed_its_burst() {
    let mut world = World::new(&LimitConfig::default());
    let api_rates = [("acme".into(), ApiRate { per_second: 2, burst: 10 })].into();
    let customers = CustomerLimits { api_rates, ..CustomerLimits::default() };
    world.table.set_customers(&customers, Millis(world.now));
    let granted = |world: &mut World, tenant, node, request, spent, returned, want| {
        lease_from(world, ApiRate::class(tenant), node, request, spent, returned, want)
            .granted
            .floor()
    };
    assert_eq!(granted(&mut world, "acme", 1, 1, 0, 0, 4), 4);
    assert_eq!(granted(&mut world, "acme", 1, 1, 0, 0, 4), 4, "a duplicate request");
    world.pass(2_000);
    assert_eq!(granted(&mut world, "acme", 2, 1, 0, 0, 99), 6, "a lease does not refill");
    assert_eq!(granted(&mut world, "acme", 1, 2, 3, 1, 99), 1, "only the returned token");
    world.pass(1_000);
    assert_eq!(granted(&mut world, "acme", 1, 3, 0, 0, 99), 2, "spent tokens refill");
    world.table.node_up(NodeId(2));
    assert_eq!(granted(&mut world, "acme", 1, 4, 0, 0, 99), 0, "its lease counts as spent");
    assert_eq!(granted(&mut world, "other", 1, 1, 0, 0, 999), 100, "the default burst");
}
