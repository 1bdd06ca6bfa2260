//! `holdline monitor`: a live dashboard. One thread polls ([`feed`]) and another draws
//! ([`screen`]), so the keyboard stays responsive while a node hangs.

pub(crate) mod feed;
pub(crate) mod screen;

use std::io::{self, IsTerminal as _};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers};

use crate::error::CliError;
use crate::repeat::pause;
use crate::target::ClusterTarget;
use feed::{MonitorFeed, MonitorState};

pub(crate) fn run(target: &ClusterTarget) -> Result<(), CliError> {
    if !io::stdout().is_terminal() {
        return Err(CliError::NoTerminal);
    }
    let mut feed = MonitorFeed::connect(target)?;
    let first = feed.poll();
    let (send, states) = sync_channel(1);
    std::thread::spawn(move || {
        while send.send(feed.poll()).is_ok() {
            pause(POLL_EVERY);
        }
    });
    let shown = ratatui::try_init().and_then(|mut terminal| show(&mut terminal, first, &states));
    ratatui::restore();
    Ok(shown?)
}

fn show(
    terminal: &mut DefaultTerminal,
    mut state: MonitorState,
    states: &Receiver<MonitorState>,
) -> io::Result<()> {
    let mut scroll = 0_usize;
    loop {
        state = states.try_recv().unwrap_or(state);
        terminal.draw(|frame| screen::draw(frame, &state, &mut scroll))?;
        if !event::poll(DRAW_EVERY)? {
            continue;
        }
        let Event::Key(key) = event::read()? else { continue };
        match key.code {
            KeyCode::Char('q') | KeyCode::Esc => return Ok(()),
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return Ok(()),
            KeyCode::Down | KeyCode::Char('j') => scroll += 1,
            KeyCode::Up | KeyCode::Char('k') => scroll = scroll.saturating_sub(1),
            _ => {}
        }
    }
}

const POLL_EVERY: Duration = Duration::from_secs(1);
const DRAW_EVERY: Duration = Duration::from_millis(250);
