//! The forms that add customers: one with its PBX and its first number, or many from a file.
//!
//! Adding one takes two changes. The tenant and its trunk are one row, which is imported as a whole.
//! The number follows, and can fail on its own.
//!
//! Invariant: submitting the form again repeats no change that has been made, and never changes a
//! tenant that exists.

use axum::body::Body;
use axum::http::StatusCode;
use holdline_api as api;
use holdline_api::{
    NumberBody, NumberChangeQuery, NumberQuery, NumberRange, Placement, Problem, TenantImportQuery,
    TenantsChangedView,
};
use toml::Value;

use super::field::{Field, Input};
use super::number::{self, NUMBER_HINT};
use super::resource::profile_names;
use super::{Draft, Layout, Outcome, Section, invalid};
use crate::client::ConsoleUser;
use crate::problem::problem;
use crate::text::{quoted, tenant_url};

pub(super) async fn layout(user: &ConsoleUser) -> Result<Layout, Problem> {
    let names = profile_names(user).await?;
    let mut profiles = vec![("", "none")];
    profiles.extend(names.iter().map(|name| (name.as_str(), name.as_str())));
    let fields = vec![
        Field::subject("Name", "")
            .hint("The tenant's name in CDRs, such as `acme`. It cannot be changed later."),
        Field::new("description", "Description")
            .hint("Such as the company and its customer number. The search finds it."),
        Field::new("profile", "Profile")
            .choice(&profiles)
            .hint("Provides its limits, prices, number rules and barring."),
    ];
    let transports = [("", "default"), ("udp", "UDP"), ("tcp", "TCP"), ("tls", "TLS")];
    let pbx = vec![
        Field::new("address", "Address").hint(
            "Its fixed IP address or host name, such as `192.0.2.100`. Calls from there are this \
             customer's. To require a password too, edit the trunk afterwards.",
        ),
        Field::new("transport", "Transport").choice(&transports),
        Field::new("trunk", "Name of its trunk").placeholder("NAME-pbx"),
    ];
    let number = vec![
        Field::new("number", "Number or range").hint(NUMBER_HINT),
        Field::new("forward", "Fallback number").hint(
            "Gets the calls if the PBX is down, or if there is none. The customer pays for them.",
        ),
    ];
    let sections = vec![
        Section::open("PBX (optional)", pbx),
        Section::open("First number (optional)", number),
    ];
    Ok(Layout { title: "Add a customer".to_owned(), fields, sections, ..Layout::default() })
}

pub(super) async fn submit(user: &ConsoleUser, draft: &Draft) -> Result<Outcome, Problem> {
    let customer = NewCustomer::read(draft)?;
    let name = customer.name;
    let is_added = customer.is_added(user).await?;
    let mut outcome = Outcome::default();
    if is_added {
        outcome
            .warnings
            .push(format!("customer {name} has already been added, and is not changed"));
    } else {
        let query = TenantImportQuery { dry_run: draft.is_plan, ..TenantImportQuery::default() };
        let row = Body::from(customer.row());
        outcome = imported(user.client.upload(api::import_tenants(&query), row).await?);
        if !draft.is_set("profile") {
            let warning =
                "without a profile, the customer has no limits and its calls have no price";
            outcome.warnings.push(warning.to_owned());
        }
    }
    if let Some(range) = customer.numbers {
        let targets = customer.targets();
        if draft.is_plan && !is_added {
            // A dry run would fail, because the tenant does not exist yet.
            check_unassigned(user, range).await?;
            outcome.changes.push(format!("assign {range} to {}", targets.join(", then ")));
        } else {
            let query = NumberChangeQuery { dry_run: draft.is_plan, yes: draft.is_set("yes") };
            let body = NumberBody { targets, target: None, tenant: Some(name.to_owned()) };
            let request = api::put_number(&range.to_string(), &query, &body);
            let changed =
                user.client.fetch(request).await.map_err(|cause| unfinished(name, cause))?;
            let assigned = number::outcome(changed, String::new());
            outcome.changes.extend(assigned.changes);
            outcome.effects.extend(assigned.effects);
        }
    }
    let mut commands = customer.commands().into_iter();
    outcome.command = commands.next().unwrap_or_default();
    outcome.further_commands = commands.collect();
    outcome.next = Some(tenant_url(name));
    Ok(outcome)
}

/// Adds to the failure of the second change that the first one has been made.
fn unfinished(name: &str, cause: Problem) -> Problem {
    Problem {
        detail: format!("customer {name} has been added, but its number has not: {}", cause.detail),
        next_step: "correct the number and plan again; the customer is not added twice".to_owned(),
        ..cause
    }
}

async fn check_unassigned(user: &ConsoleUser, range: NumberRange) -> Result<(), Problem> {
    let number = Some(range.to_string());
    let query = NumberQuery { number, limit: Some(1), ..NumberQuery::default() };
    let found = user.client.fetch(api::list_numbers(&query)).await?.items;
    let Some(entry) = found.first() else { return Ok(()) };
    let detail = format!("{} is assigned to tenant {}", entry.number, entry.tenant);
    Err(problem(StatusCode::CONFLICT, detail, "choose another number, or remove that one first"))
}

/// The entries of the form.
struct NewCustomer<'a> {
    name: &'a str,
    /// The tenant's keys, except for its name.
    keys: Vec<(&'static str, &'a str)>,
    /// The name and the other keys of the PBX's trunk.
    trunk: Option<(String, Vec<(&'static str, &'a str)>)>,
    numbers: Option<NumberRange>,
    forward: Option<String>,
}

impl<'a> NewCustomer<'a> {
    fn read(draft: &'a Draft) -> Result<Self, Problem> {
        let name = draft.required("name")?;
        let entered = |keys: [&'static str; 2]| -> Vec<(&'static str, &'a str)> {
            let keys = keys.into_iter().filter(|key| draft.is_set(key));
            keys.map(|key| (key, draft.text(key))).collect()
        };
        let trunk = draft.is_set("address").then(|| {
            let mut keys = entered(["address", "transport"]);
            keys.push(("tenant", name));
            (draft.optional("trunk").unwrap_or_else(|| format!("{name}-pbx")), keys)
        });
        if trunk.is_none() && (draft.is_set("trunk") || draft.is_set("transport")) {
            return Err(invalid("the PBX has no address"));
        }
        let numbers = draft.compact("number").map(|text| text.parse::<NumberRange>());
        let numbers = numbers.transpose().map_err(invalid)?;
        let forward = draft.compact("forward");
        if let Some(forward) = &forward
            && !forward.parse::<NumberRange>().is_ok_and(|range| range.count() == 1)
        {
            return Err(invalid("the fallback number is not a number such as +4915112345678"));
        }
        match (&numbers, &trunk, &forward) {
            (Some(_), None, None) => Err(invalid("the number needs a PBX or a fallback number")),
            (None, _, Some(_)) => Err(invalid("a fallback number needs the customer's own number")),
            _ => Ok(Self {
                name,
                keys: entered(["description", "profile"]),
                trunk,
                numbers,
                forward,
            }),
        }
    }

    /// Returns whether an earlier submission has added the tenant and its trunk.
    ///
    /// # Errors
    /// A tenant of this name exists with other settings.
    async fn is_added(&self, user: &ConsoleUser) -> Result<bool, Problem> {
        let known = match user.client.fetch(api::get_tenant(self.name)).await {
            Err(problem) if problem.status == 404 => return Ok(false),
            found => found?.tenant,
        };
        let has_same_trunks = match (&self.trunk, known.trunks.as_slice()) {
            (None, []) => true,
            (Some((name, keys)), [only]) if only.name.as_str() == name => {
                user.client.fetch(api::get_trunk(name)).await?.config == table(name, keys)
            }
            _ => false,
        };
        let is_row = known.stored_in == Placement::Row;
        if is_row && has_same_trunks && known.config == table(self.name, &self.keys) {
            return Ok(true);
        }
        let detail = format!("customer {} already exists, with other settings", self.name);
        Err(problem(StatusCode::CONFLICT, detail, "choose another name, or edit it on its page"))
    }

    /// Returns the tenant and its trunk as a file to import.
    fn row(&self) -> String {
        let mut tables = vec![("tenant", table(self.name, &self.keys))];
        tables.extend(self.trunk.as_ref().map(|(name, keys)| ("trunk", table(name, keys))));
        let mut lines = Vec::new();
        for (section, keys) in tables {
            lines.push(format!("[[{section}]]\n"));
            lines.extend(keys.iter().map(|(key, value)| format!("{key} = {value}\n")));
        }
        lines.concat()
    }

    fn targets(&self) -> Vec<String> {
        let trunk = self.trunk.iter().map(|(name, _)| format!("trunk:{name}"));
        trunk.chain(self.forward.clone()).collect()
    }

    fn commands(&self) -> Vec<String> {
        let add = |noun: &str, name: &str, keys: &[(&str, &str)]| {
            let mut words = vec![format!("{noun} add {}", quoted(name))];
            words.extend(keys.iter().map(|(key, value)| format!("{key}={}", quoted(value))));
            words.join(" ")
        };
        let mut commands = vec![add("tenant", self.name, &self.keys)];
        if let Some((name, keys)) = &self.trunk {
            commands.push(add("trunk", name, keys));
        }
        if let Some(range) = self.numbers {
            commands.push(number::command(&range.to_string(), &self.targets(), self.name));
        }
        commands
    }
}

fn table(name: &str, keys: &[(&str, &str)]) -> toml::Table {
    let mut table = toml::Table::new();
    table.insert("name".to_owned(), Value::from(name));
    table.extend(keys.iter().map(|&(key, value)| (key.to_owned(), Value::from(value))));
    table
}

pub(super) fn import_layout() -> Layout {
    let hint = "CSV or XLSX with columns such as `name,description,profile,trunk.name,trunk.address`, or \
                TOML. If a line has an error, nothing is changed.";
    let fields = vec![
        Field::new("file", "File")
            .input(Input::File(".csv,.tsv,.txt,.xlsx,.toml"))
            .required()
            .hint(hint),
        Field::new("replace", "Replace customers that exist").input(Input::Check),
    ];
    Layout { title: "Import customers".to_owned(), fields, ..Layout::default() }
}

pub(super) async fn import(
    user: &ConsoleUser,
    draft: &Draft,
    file: Body,
) -> Result<Outcome, Problem> {
    let replace = draft.is_set("replace");
    let query = TenantImportQuery { replace, dry_run: draft.is_plan, yes: draft.is_set("yes") };
    let outcome = imported(user.client.upload(api::import_tenants(&query), file).await?);
    let command = format!("tenant import FILE{}", if replace { " --replace" } else { "" });
    Ok(Outcome { command, ..outcome })
}

fn imported(changed: TenantsChangedView) -> Outcome {
    let TenantsChangedView { changes, effects, warnings, understood, .. } = changed;
    Outcome {
        changes,
        effects,
        warnings,
        details: super::understood(&understood),
        ..Outcome::default()
    }
}
