//! The page of CDR sinks and consumers, with how far each is behind.

use holdline_api as api;
use holdline_api::{CdrConsumerView, Grid, SinkView};
use maud::{Html, html};

use crate::client::ConsoleUser;
use crate::form::Form;
use crate::list::List;
use crate::resource::Resource;
use crate::widget::{Tone, card, heading, notice, render};

const EDIT: Form = Form::Resource(Resource::Sink);

pub(super) async fn page(user: &ConsoleUser) -> Html {
    let (sinks, consumers) =
        tokio::join!(user.read(api::list_sinks()), user.read(api::list_cdr_consumers()),);
    let sinks = render(&sinks, |sinks| pushed(user, &sinks.items));
    let consumers = render(&consumers, |consumers| pulled(user, &consumers.items));
    html! {
        (heading("Sinks", &EDIT.button(user, "Add a sink", "")))
        (card("Sinks, to which the cluster pushes CDRs", "sink list", &sinks))
        (card("Consumers, which pull CDRs", "cdr consumer list", &consumers))
    }
}

fn pushed(user: &ConsoleUser, sinks: &[SinkView]) -> Html {
    let grid =
        Grid::wide(sinks).only(&["Sink", "State", "Lag", "Pending", "Committed", "Destination"]);
    let list = List::with_columns(sinks, grid, user.now())
        .id(|sink| format!("sink-{}", sink.name))
        .cell("Sink", |sink, name| html! { (name) small { (sink.kind) } })
        .cell("Destination", |sink, address| html! { (address) small { (sink.filter.summary()) } })
        .actions(|sink| EDIT.button(user, "Edit", &sink.name));
    html! {
        @for sink in sinks { @for problem in sink.problems() {
            (notice(Tone::Bad, &format!("sink {}: {problem}", sink.name), ""))
        } }
        (list.render_or("No sinks are configured."))
    }
}

fn pulled(user: &ConsoleUser, consumers: &[CdrConsumerView]) -> Html {
    List::new(consumers, user.now())
        .id(|consumer| format!("consumer-{}", consumer.name))
        .render_or("There are no consumers.")
}
