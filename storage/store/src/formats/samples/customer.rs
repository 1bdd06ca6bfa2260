//! Samples of the limits of customers, and of suspensions.

use holdline_model::limit::{
    ApiRate, Capacity, Customer, CustomerCommand, CustomerLimits, FraudRule, LoginLimit,
    LoginReport, SuspendedBy, Suspension,
};
use holdline_model::{Command, Millis, Money, NodeId};

pub(crate) fn limits() -> CustomerLimits {
    let capacity = Capacity { cps: Some(10), channels: Some(30) };
    let rule = FraudRule {
        name: "all".into(),
        window_ms: 60_000,
        max_spend: Some(Money::ONE),
        ..FraudRule::default()
    };
    let offsets = [(holdline_model::Millis(1_000), -3_600)].into();
    CustomerLimits {
        calendar: holdline_model::Calendar { zone: "Atlantic/Azores".into(), offsets },
        tenants: [("big".into(), capacity)].into(),
        trunks: [("wide".into(), capacity)].into(),
        fraud: vec![rule],
        logins: LoginLimit::default(),
        api_rate: ApiRate::default(),
        api_rates: [("big".into(), ApiRate { per_second: 500, burst: 600 })].into(),
    }
}

pub(crate) fn user() -> Customer {
    Customer { tenant: "big".into(), user: Some("mallory@example.com".parse().unwrap()) }
}

pub(crate) fn suspension() -> Suspension {
    let by = SuspendedBy::Token("root".into());
    Suspension { since: Millis(1000), by, reason: "unpaid".to_owned(), hangs_up: true }
}

pub(crate) fn commands() -> Vec<(&'static str, Command)> {
    let at = Millis(1000);
    let failures = vec![("trunk a".into(), 3)];
    let peers = vec![("a".into(), ([192, 0, 2, 1], 5060).into())];
    let all = [
        ("suspend", CustomerCommand::Suspend(user(), suspension())),
        ("resume", CustomerCommand::Resume { customer: user(), at }),
        ("logins", CustomerCommand::Logins(LoginReport { node: NodeId(2), at, failures, peers })),
    ];
    all.map(|(name, command)| (name, Command::Customer(Box::new(command)))).into()
}
