//! Progress on standard error. It is drawn only on a terminal, and only for work that takes over a second.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use holdline_api as api;
use holdline_api::{Client, ClientError, ProgressView, Request, Response};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

const QUIET_FOR: Duration = Duration::from_secs(1);
const POLL_EVERY: Duration = Duration::from_millis(250);

/// Shows a step of some work, and is erased when it is dropped.
#[derive(Debug)]
pub(crate) struct Progress {
    bar: ProgressBar,
    is_drawn: bool,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self { bar: ProgressBar::hidden(), is_drawn: false }
    }

    /// Shows a bar, or without a `total` only the text. The total may be an estimate.
    pub(crate) fn show(&mut self, text: impl FnOnce() -> String, done: u64, total: Option<u64>) {
        if self.bar.elapsed() < QUIET_FOR {
            return;
        }
        // Each of the following calls may draw a frame.
        self.bar.set_message(text());
        if !self.is_drawn || self.bar.length().is_some() != total.is_some() {
            let template = if total.is_some() {
                "[{bar:25}] {percent:>2} %, {msg}"
            } else {
                "{spinner} {msg}, {elapsed}"
            };
            let style = ProgressStyle::with_template(template)
                .unwrap_or_else(|_| ProgressStyle::default_bar());
            self.bar.set_style(style.progress_chars("#.").tick_chars("|/-\\ "));
        }
        total.map_or_else(
            || self.bar.unset_length(),
            |total| self.bar.set_length(total.max(done + done / 99 + 1)),
        );
        self.bar.set_position(done);
        if !std::mem::replace(&mut self.is_drawn, true) {
            self.bar.set_draw_target(ProgressDrawTarget::stderr());
        }
    }

    pub(crate) fn show_bytes(&mut self, bytes: u64, total: Option<u64>) {
        self.show(|| format!("{} MiB", bytes >> 20), bytes, total.filter(|total| *total > 0));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// Sends a request, and shows how far the node is with it.
pub(crate) fn send<T>(client: &Client, request: Request<T>) -> Result<Response<T>, ClientError> {
    if ProgressDrawTarget::stderr().is_hidden() {
        return client.send(request);
    }
    let (running, ended) = mpsc::sync_channel::<!>(0);
    let asking = client.clone().with_timeout(QUIET_FOR);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let mut progress = Progress::new();
            let mut pause = QUIET_FOR;
            // A tenant's token may not ask, and each refusal would be logged.
            let mut may_ask = true;
            while let Err(RecvTimeoutError::Timeout) = ended.recv_timeout(pause) {
                let answer = may_ask.then(|| asking.fetch(api::get_progress()));
                may_ask &= !matches!(answer, Some(Err(ClientError::Rejected(_))));
                let ProgressView { step, done, total } =
                    answer.and_then(Result::ok).unwrap_or_default();
                progress.show(
                    || step.unwrap_or_else(|| "waiting for the cluster".to_owned()),
                    done,
                    total,
                );
                pause = POLL_EVERY;
            }
        });
        let response = client.send(request);
        drop(running);
        response
    })
}
