//! Draws the monitor: problems first, then nodes, CPS and trunks. Colour is never the only
//! indicator of a state.

use holdline_api::{CallStatsView, HealthStatus, StatsRowView};
use holdline_telemetry::escape;
use ratatui::Frame;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Color, Style, Stylize as _};
use ratatui::text::Line;
use ratatui::widgets::{Block, Borders, Paragraph, RenderDirection, Row, Sparkline, Table, Wrap};

use super::feed::MonitorState;
use crate::human;

/// Draws one frame. `scroll` is the number of trunk rows to skip, and is clamped to the rows
/// available.
pub(crate) fn draw(frame: &mut Frame<'_>, state: &MonitorState, scroll: &mut usize) {
    let (area, lines) = (frame.area(), headlines(state));
    let height =
        |lines: usize| Length(u16::try_from(lines).unwrap_or(u16::MAX).min(area.height / 3));
    let wrapped =
        lines.iter().map(|it| it.width().div_ceil(area.width.max(1).into())).sum::<usize>();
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
        let (cluster, age) = (&health.cluster, age.as_secs());
        let old = format!("cluster {cluster}: no response for {age} s. The data below is stale.");
        return vec![line(&old).fg(colour(health.status.max(HealthStatus::Yellow))).bold()];
    }
    let (word, leader) = (health.status.as_str(), human::dash(health.leader));
    let first = format!(
        "cluster {} is {word}: leader {leader}, {}, failure tolerance {}",
        health.cluster,
        human::active_calls(health.calls),
        health.failure_tolerance
    );
    let mut lines = vec![line(&first).fg(colour(health.status)).bold()];
    lines.extend(health.reasons.iter().map(|it| line(&it.detail).fg(colour(it.status))));
    lines.extend(
        state
            .stats
            .as_ref()
            .err()
            .map(|why| line(&format!("statistics unavailable: {why}")).yellow()),
    );
    let incomplete = state.stats.iter().flat_map(|it| &it.incomplete);
    lines.extend(incomplete.map(|why| line(&format!("incomplete: {why}")).yellow()));
    lines.extend(health.reasons.first().map(|it| line(&format!("action: {}", it.next_step))));
    lines
}

fn nodes(state: &MonitorState) -> Table<'static> {
    let mut members: Vec<_> = state.health.members.iter().collect();
    members.sort_by_key(|node| node.alive);
    let rows = members.into_iter().map(|node| {
        let mut cells =
            vec![node.id.to_string(), node.pop.clone(), human::node_state(node).to_owned()];
        cells.extend([node.slots_owned.to_string(), node.calls.to_string(), human::dash(node.lag)]);
        (cells, !node.alive)
    });
    table(&["NODE", "POP", "STATE", "SLOTS", "CALLS", "LAG"], 3..6, rows.collect())
        .block(titled("Nodes"))
}

fn rate(frame: &mut Frame<'_>, state: &MonitorState, area: Rect) {
    let total = state.stats.as_ref().ok().map(|it| &it.total);
    let now = human::dash(total.and_then(|it| it.current_cps));
    let peak = human::dash(total.and_then(|it| it.stats.cps_peak));
    let chart = Sparkline::default().data(state.rates.iter().copied().take(area.width.into()));
    let chart = chart.direction(RenderDirection::RightToLeft).cyan();
    frame.render_widget(chart.block(titled(&format!("CPS: {now}, peak {peak}"))), area);
}

/// Builds the trunk table: the total first, then trunks that are not up, then the busiest.
fn trunks(state: &MonitorState, area: Rect, scroll: &mut usize) -> Table<'static> {
    // A narrow screen omits the last statistic.
    let shown = human::STATS_COLUMNS.len() - usize::from(area.width < 100);
    let row = |name: &str, of: Option<&StatsRowView>| {
        let trunk_state =
            state.trunks.iter().find(|it| it.name == name).map_or("", |it| it.state.as_str());
        let call_stats = of.map_or_else(CallStatsView::default, |it| it.stats.clone());
        let mut cells = vec![
            name.to_owned(),
            trunk_state.to_owned(),
            of.map_or(0, |it| it.active_calls).to_string(),
        ];
        cells.extend(human::stats_cells(&call_stats).into_iter().take(shown));
        cells.push(human::failures(&call_stats, 6));
        (cells, !["", "up"].contains(&trunk_state))
    };
    let used = state.stats.as_ref().map_or(&[][..], |it| &it.rows);
    let idle =
        state.trunks.iter().filter(|trunk| used.iter().all(|it| it.subject.name != trunk.name));
    let mut rows: Vec<_> = used.iter().map(|it| row(&it.subject.name, Some(it))).collect();
    rows.extend(idle.map(|it| row(&it.name, None)));
    rows.sort_by_key(|(_, is_bad)| !is_bad);
    let title = format!("Trunks ({}): calls admitted in the last 5 minutes", rows.len());
    *scroll = (*scroll).min(rows.len().saturating_sub(area.height.saturating_sub(3).into()));
    rows.splice(
        ..*scroll,
        state.stats.iter().map(|it| row(&it.total.subject.name, Some(&it.total))),
    );
    let header =
        [&["TRUNK", "STATE", "ACTIVE"], &human::STATS_COLUMNS[..shown], &["FAILURES"]].concat();
    table(&header, 2..header.len() - 1, rows).block(titled(&title))
}

/// Builds a table whose last column takes the remaining width. Rows flagged `true` are drawn in
/// red.
fn table(
    header: &[&str],
    numbers: std::ops::Range<usize>,
    rows: Vec<(Vec<String>, bool)>,
) -> Table<'static> {
    let widths = header.iter().enumerate().map(|(column, title)| {
        let cells = rows.iter().filter_map(|(cells, _)| cells.get(column));
        let widest = cells.map(|it| escape(it).chars().count()).fold(title.len(), usize::max);
        if column < numbers.end { Length(widest.min(20) as u16) } else { Fill(1) }
    });
    let cell = |(column, text): (usize, &str)| {
        if numbers.contains(&column) { line(text).right_aligned() } else { line(text) }
    };
    let body = rows.iter().map(|(cells, is_bad)| {
        let row = Row::new(cells.iter().map(String::as_str).enumerate().map(cell));
        if *is_bad { row.red() } else { row }
    });
    let head = Row::new(header.iter().copied().enumerate().map(cell)).bold();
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
