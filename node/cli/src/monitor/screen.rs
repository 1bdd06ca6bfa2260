//! Draws the monitor: problems first, then nodes, CPS and trunks. Colour is never the only
//! indicator of a state.

use holdline_api::{
    CallStatsView, Cell, Grid, HealthStatus, StatsRowView, Tone, TrunkState, TrunkView, View,
};
use ratatui::Frame;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Color, Style, Stylize as _};
use ratatui::text::Line;
use ratatui::widgets::{Block, Borders, Paragraph, RenderDirection, Row, Sparkline, Table, Wrap};

use super::feed::MonitorState;
use crate::human;
use crate::output::escape;

/// The maximum width of a column, except for a last one that holds text.
const MAX_COLUMN_WIDTH: usize = 20;

#[derive(View)]
struct TrunkRow<'a> {
    #[view(column = "Trunk")]
    name: &'a str,
    #[view(column = "State", cell = Self::state)]
    trunk: Option<&'a TrunkView>,
    #[view(column = "Active")]
    active_calls: u64,
    #[view(columns)]
    stats: &'a CallStatsView,
}

impl TrunkRow<'_> {
    fn state(&self) -> Option<Cell> {
        self.trunk.map(|trunk| Cell::State(trunk.tone(), trunk.state.to_string()))
    }
}

/// Draws one frame. `scroll` is the number of trunk rows to skip, and is clamped to the rows
/// available.
pub(crate) fn draw(frame: &mut Frame<'_>, state: &MonitorState, scroll: &mut usize) {
    let area = frame.area();
    let lines = headlines(state);
    let height =
        |lines: usize| Length(u16::try_from(lines).unwrap_or(u16::MAX).min(area.height / 3));
    let wrapped =
        lines.iter().map(|line| line.width().div_ceil(area.width.max(1).into())).sum::<usize>();
    let parts =
        [height(wrapped + 1), height(state.health.members.len().max(4) + 2), Fill(1), Length(1)];
    let [head, middle, bottom, keys] = Layout::vertical(parts).areas(area);
    let [left, right] = Layout::horizontal([Length(42), Fill(1)]).spacing(2).areas(middle);
    frame.render_widget(Paragraph::new(lines).wrap(Wrap { trim: false }), head);
    frame.render_widget(nodes(state), left);
    rate(frame, state, right);
    frame.render_widget(trunks(state, bottom, scroll), bottom);
    let help = format!("q quit   ↑↓ scroll   data from node {}", state.health.served_by);
    frame.render_widget(Line::from(help).dim(), keys);
    if state.error.is_some() || state.overdue().is_some() {
        frame.buffer_mut().set_style(middle.union(bottom), Style::new().dim());
    }
}

fn headlines(state: &MonitorState) -> Vec<Line<'static>> {
    let health = &state.health;
    if let Some(error) = &state.error {
        let old = format!(
            "cluster {}: NO NODE IS RESPONDING. The data below is stale. Retrying.",
            health.cluster
        );
        return vec![line(&old).red().bold(), line(error)];
    }
    if let Some(age) = state.overdue() {
        let cluster = &health.cluster;
        let age = age.as_secs();
        let old = format!("cluster {cluster}: no response for {age} s. The data below is stale.");
        return vec![line(&old).fg(colour(health.status.max(HealthStatus::Yellow))).bold()];
    }
    let word = health.status.as_str();
    let leader = human::dash(health.leader);
    let first = format!(
        "cluster {} is {word}: leader {leader}, {}, {}",
        health.cluster,
        holdline_api::counted(health.calls, "active call"),
        human::tolerance(health)
    );
    let mut lines = vec![line(&first).fg(colour(health.status)).bold()];
    lines
        .extend(health.reasons.iter().map(|reason| line(&reason.detail).fg(colour(reason.status))));
    lines.extend(
        state
            .stats
            .as_ref()
            .err()
            .map(|why| line(&format!("statistics unavailable: {why}")).yellow()),
    );
    let incomplete = state.stats.iter().flat_map(|stats| &stats.incomplete);
    lines.extend(incomplete.map(|why| line(&format!("incomplete: {why}")).yellow()));
    lines.extend(
        health.reasons.first().map(|reason| line(&format!("action: {}", reason.next_step))),
    );
    lines
}

fn nodes(state: &MonitorState) -> Table<'static> {
    let mut members: Vec<_> = state.health.members.iter().collect();
    members.sort_by_key(|node| node.alive);
    let grid = Grid::new(&members).only(&["Node", "PoP", "State", "Slots", "Calls", "Lag"]);
    table(&grid).block(titled("Nodes"))
}

fn rate(frame: &mut Frame<'_>, state: &MonitorState, area: Rect) {
    let total = state.stats.as_ref().ok().map(|stats| &stats.total);
    let now = human::dash(total.and_then(|total| total.current_cps));
    let peak = human::dash(total.and_then(|total| total.stats.cps_peak));
    let chart = Sparkline::default().data(state.rates.iter().copied().take(area.width.into()));
    let chart = chart.direction(RenderDirection::RightToLeft).cyan();
    frame.render_widget(chart.block(titled(&format!("CPS: {now}, peak {peak}"))), area);
}

/// Builds the trunk table: the total first, then trunks that are not up, then the busiest.
fn trunks(state: &MonitorState, area: Rect, scroll: &mut usize) -> Table<'static> {
    let unused = CallStatsView::default();
    let used = state.stats.as_ref().map_or(&[][..], |stats| &stats.rows);
    let mut rows: Vec<_> = used.iter().map(|row| trunk_row(state, row)).collect();
    for trunk in &state.trunks {
        let name = trunk.name.as_str();
        if used.iter().all(|row| row.subject.name != name) {
            rows.push(TrunkRow { name, trunk: Some(trunk), active_calls: 0, stats: &unused });
        }
    }
    rows.sort_by_key(|row| row.trunk.is_none_or(|trunk| trunk.state == TrunkState::Up));
    let title = format!("Trunks ({}): calls admitted in the last 5 minutes", rows.len());
    *scroll = (*scroll).min(rows.len().saturating_sub(area.height.saturating_sub(3).into()));
    rows.splice(..*scroll, state.stats.iter().map(|stats| trunk_row(state, &stats.total)));
    let mut columns = vec!["Trunk", "State", "Active", "Attempts", "ASR", "NER", "ACD", "PDD"];
    columns.extend((area.width >= 100).then_some("PDD p95"));
    columns.push("All failures");
    table(&Grid::wide(&rows).only(&columns)).block(titled(&title))
}

fn trunk_row<'a>(state: &'a MonitorState, row: &'a StatsRowView) -> TrunkRow<'a> {
    let name = row.subject.name.as_str();
    let trunk = state.trunks.iter().find(|trunk| trunk.name.as_str() == name);
    TrunkRow { name, trunk, active_calls: row.active_calls, stats: &row.stats }
}

/// Builds a table whose rows have the color of their state.
fn table(grid: &Grid) -> Table<'static> {
    let is_numeric: Vec<_> = (0..grid.columns.len()).map(|index| grid.is_numeric(index)).collect();
    let aligned = |index: usize, text: &str| match is_numeric[index] {
        true => line(text).right_aligned(),
        false => line(text),
    };
    let widths = grid.columns.iter().enumerate().map(|(index, name)| {
        let cells = grid.rows.iter().map(|row| line(&row[index].to_string()).width());
        match index + 1 == grid.columns.len() && !is_numeric[index] {
            true => Fill(1),
            false => Length(cells.fold(name.len(), usize::max).min(MAX_COLUMN_WIDTH) as u16),
        }
    });
    let body = grid.rows.iter().map(|cells| {
        let texts = cells.iter().enumerate().map(|(index, cell)| aligned(index, &cell.to_string()));
        let row = Row::new(texts);
        match cells.iter().find(|cell| matches!(cell, Cell::State(..))) {
            Some(Cell::State(Tone::Bad, _)) => row.red(),
            Some(Cell::State(Tone::Warn, _)) => row.yellow(),
            _ => row,
        }
    });
    let names = grid.columns.iter().enumerate();
    let head = Row::new(names.map(|(index, name)| aligned(index, &name.to_uppercase()))).bold();
    Table::new(body, widths).header(head).column_spacing(2)
}

fn titled(title: &str) -> Block<'static> {
    Block::new().borders(Borders::TOP).title(format!("{title} "))
}

/// Escapes control characters, so that text from a node cannot inject terminal escape sequences.
fn line(text: &str) -> Line<'static> {
    Line::from(escape(text).into_owned())
}

const fn colour(status: HealthStatus) -> Color {
    match status {
        HealthStatus::Green => Color::Green,
        HealthStatus::Yellow => Color::Yellow,
        HealthStatus::Red => Color::Red,
    }
}
