//! The page of banned source addresses.

use holdline_api as api;
use holdline_api::BanView;
use maud::{Html, html};

use super::{PAGE_ROWS, PageQuery};
use crate::action::ConsoleAction;
use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::List;
use crate::widget::{card, filter_form, heading, omitted, render, search_field};

pub(super) async fn page(user: &ConsoleUser, query: &PageQuery) -> Html {
    let search = query.search.trim();
    let is_wanted = |ban: &&BanView| {
        ban.cidr.to_string().contains(search)
            || search.parse::<std::net::IpAddr>().is_ok_and(|address| ban.cidr.contains(address))
    };
    let list = render(&user.read(api::list_bans()).await, |page| {
        let all: Vec<_> = page.items.iter().filter(is_wanted).collect();
        let shown = all.get(..PAGE_ROWS).unwrap_or(&all);
        let list = List::new(shown, user.now())
            .id(|ban| format!("ban-{}", ban.cidr))
            .actions(|ban| ConsoleAction::LiftBan(ban.cidr.to_string()).button(user));
        html! { (list.render_or("No active bans were found.")) (omitted(all.len() - shown.len())) }
    });
    html! {
        (heading("Bans", &Form::Ban.button(user, "Ban an address", "")))
        p.muted { "The nodes drop the traffic of these addresses. They ban floods and password guessing themselves." }
        (filter_form("bans", &search_field("IP address", search)))
        (card("Active bans", "ban list", &list))
    }
}
