//! The form that bans a source address.

use holdline_api as api;
use holdline_api::{BanExtent, BanQuery, Cidr, Problem, time};

use super::field::{Field, Input};
use super::{Draft, Layout, Outcome, invalid};
use crate::client::ConsoleUser;
use crate::text::quoted;

pub(super) fn layout() -> Layout {
    let times = [("1h", "1 hour"), ("1d", "1 day"), ("7d", "1 week"), ("365d", "1 year")];
    let hint =
        "An IP address, or a prefix such as `192.0.2.0/24`. A trunk's address cannot be banned.";
    let fields = vec![
        Field::subject("Address", "").hint(hint),
        Field::new("for", "Duration").choice(&times),
        Field::new("all", "Also block active calls and emergency calls").input(Input::Check),
    ];
    Layout { title: "Ban an address".to_owned(), fields, ..Layout::default() }
}

pub(super) async fn submit(user: &ConsoleUser, draft: &Draft) -> Result<Outcome, Problem> {
    let cidr = draft.required("name")?.parse::<Cidr>().map_err(invalid)?.to_string();
    let duration = draft.required("for")?;
    let duration_s = time::seconds(duration).ok_or_else(|| invalid("the duration is not valid"))?;
    let blocks_all = draft.is_set("all");
    if !draft.is_plan {
        let scope = if blocks_all { BanExtent::All } else { BanExtent::New };
        let query = BanQuery { duration_s: Some(duration_s), scope };
        user.client.send(api::add_ban(&cidr, &query)).await?;
    }
    let all = if blocks_all { " --all" } else { "" };
    let effect = blocks_all.then(|| format!("blocks the active and emergency calls of {cidr}"));
    Ok(Outcome {
        changes: vec![format!("ban {cidr} on all nodes for {duration}")],
        effects: effect.into_iter().collect(),
        command: format!("ban add {} --for {}{all}", quoted(&cidr), quoted(duration)),
        ..Outcome::default()
    })
}
