//! Renders views as a table, with the columns that `node/platform/api` declares for them. A column named
//! `Tenant` links to the pages of the customers.

use holdline_api::{Cell, Grid, Millis, Table};
use maud::{Html, html};

use crate::text::{grouped, tenant_url};
use crate::widget::{badge, money, prose, timestamp};

/// A text that is longer than this many bytes is wrapped.
const LONG_TEXT: usize = 40;

/// A table, to which a page may add ids, links and buttons.
pub(crate) struct List<'a, T> {
    grid: Grid,
    /// The item of each row.
    items: Vec<&'a T>,
    rows: Vec<Row>,
}

struct Row {
    id: Option<String>,
    cells: Vec<Html>,
    actions: Option<Html>,
}

impl<'a, T: Table> List<'a, T> {
    /// Returns the ordinary list of these items.
    pub(crate) fn new(items: &'a [T], now: Millis) -> Self {
        Self::with_columns(items, Grid::new(items), now)
    }

    /// Returns a list with other columns. `grid` must have been made from `items`.
    pub(crate) fn with_columns(items: &'a [T], grid: Grid, now: Millis) -> Self {
        let items = items.iter().flat_map(|item| std::iter::repeat_n(item, item.rows().len()));
        Self { rows: rows(&grid, now), items: items.collect(), grid }
    }

    /// Gives each row an id, by which the script keeps it in place across updates.
    pub(crate) fn id(mut self, id: impl Fn(&T) -> String) -> Self {
        for (row, item) in self.rows.iter_mut().zip(&self.items) {
            row.id = Some(id(item));
        }
        self
    }

    /// Replaces the content of a column. `render` gets the content so far.
    pub(crate) fn cell(mut self, column: &str, render: impl Fn(&T, &Html) -> Html) -> Self {
        let index = self.grid.position(column);
        for (row, item) in self.rows.iter_mut().zip(&self.items) {
            row.cells[index] = render(item, &row.cells[index]);
        }
        self
    }

    /// Turns the content of a column into a link.
    pub(crate) fn link(self, column: &str, url: impl Fn(&T) -> String) -> Self {
        self.cell(column, |item, content| html! { a href=(url(item)) { (content) } })
    }

    /// Adds a last column with buttons.
    pub(crate) fn actions(mut self, buttons: impl Fn(&T) -> Html) -> Self {
        for (row, item) in self.rows.iter_mut().zip(&self.items) {
            row.actions = Some(buttons(item));
        }
        self
    }

    /// Renders the table, or `if_empty` if it has no rows.
    pub(crate) fn render_or(self, if_empty: &str) -> Html {
        table(&self.grid, &self.rows, if_empty)
    }
}

/// Renders a table that is not a list of views, or `if_empty` if it has no rows.
pub(crate) fn grid(grid: &Grid, now: Millis, if_empty: &str) -> Html {
    table(grid, &rows(grid, now), if_empty)
}

pub(crate) fn cell(cell: &Cell, now: Millis) -> Html {
    match cell {
        Cell::Empty => html! { "–" },
        Cell::Count(count) => html! { (grouped(*count)) },
        Cell::Time(at) => timestamp(at, now),
        Cell::Money(amount, currency) => money(*amount, *currency),
        Cell::State(tone, word) => badge(*tone, word),
        Cell::Percent(percent) => html! { (format!("{percent:.1} %")) },
        Cell::Text(_) | Cell::Number(_) | Cell::Decimal(_) | Cell::Duration(_) => {
            html! { (cell.to_string()) }
        }
    }
}

fn rows(grid: &Grid, now: Millis) -> Vec<Row> {
    let content = |column: &str, value: &Cell| match value {
        // Statistics have a row `(other)`, which is no tenant.
        Cell::Text(name) if column == "Tenant" && !name.starts_with('(') => {
            html! { a href=(tenant_url(name)) { (name) } }
        }
        Cell::Text(text) if column == "Next step" => prose(text),
        _ => cell(value, now),
    };
    let row = |values: &Vec<Cell>| {
        let cells = grid.columns.iter().zip(values).map(|(column, value)| content(column, value));
        Row { id: None, cells: cells.collect(), actions: None }
    };
    grid.rows.iter().map(row).collect()
}

fn table(grid: &Grid, rows: &[Row], if_empty: &str) -> Html {
    let Some(first) = rows.first() else { return html! { p.empty { (if_empty) } } };
    let is_numeric: Vec<_> = (0..grid.columns.len()).map(|index| grid.is_numeric(index)).collect();
    html! {
        div.scroll tabindex="0" { table {
            thead { tr {
                @for (index, name) in grid.columns.iter().enumerate() {
                    th.num[is_numeric[index]] scope="col" { (name) }
                }
                @if first.actions.is_some() { th scope="col" { span.unseen { "Actions" } } }
            } }
            tbody { @for (row, values) in rows.iter().zip(&grid.rows) {
                (table_row(row, values, &is_numeric))
            } }
        } }
    }
}

fn table_row(row: &Row, values: &[Cell], is_numeric: &[bool]) -> Html {
    // A time or a state does not identify a row.
    let header = values.iter().position(|value| !matches!(value, Cell::Time(_) | Cell::State(..)));
    html! {
        tr id=[row.id.as_deref()] {
            @for (index, content) in row.cells.iter().enumerate() {
                @let is_long = matches!(&values[index], Cell::Text(text) if text.len() > LONG_TEXT);
                @if header == Some(index) { th.num[is_numeric[index]].wrap[is_long] { (content) } }
                @else { td.num[is_numeric[index]].wrap[is_long] { (content) } }
            }
            @if let Some(actions) = &row.actions { td.num { (actions) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use holdline_api::View;

    use super::*;

    #[derive(View)]
    struct Trunk {
        #[view(column = "Trunk")]
        name: String,
        #[view(column = "Calls")]
        calls: u64,
    }

    #[test]
    fn a_page_adds_ids_links_and_buttons_to_the_declared_columns() {
        let trunks = [Trunk { name: "<a>".into(), calls: 1_200 }];
        let list = List::new(&trunks, Millis(0))
            .id(|_| "trunk-a".into())
            .link("Trunk", |_| "#/stats".into())
            .actions(|_| html! { button { "Edit" } });
        let html = list.render_or("None.").into_string();
        for part in [
            r#"<th class="num" scope="col">Calls</th>"#,
            r#"<tr id="trunk-a">"#,
            r##"<a href="#/stats">&lt;a&gt;</a></th>"##,
            r#"<td class="num">1,200</td><td class="num"><button>Edit</button></td>"#,
        ] {
            assert!(html.contains(part), "{part} is not in {html}");
        }
        let empty = List::new(&trunks[..0], Millis(0)).render_or("None.");
        assert_eq!(empty.into_string(), r#"<p class="empty">None.</p>"#);
    }
}
