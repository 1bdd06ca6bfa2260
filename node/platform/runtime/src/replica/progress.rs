//! How far the long request is that a node is working on.

use std::sync::{Arc, Mutex, PoisonError};

/// The current step of the one import or repricing that a node runs at a time. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Mutex<Option<ProgressStep>>>);

/// A step, and how much of it is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProgressStep {
    pub name: &'static str,
    pub done: u64,
    /// 0 if it is not known.
    pub total: u64,
}

impl Progress {
    /// Starts to follow a request.
    pub fn begin(&self) {
        self.with(|step| *step = Some(ProgressStep { name: "starting", done: 0, total: 0 }));
    }

    /// Has no effect unless a request is followed.
    pub fn set(&self, name: &'static str, done: usize, total: usize) {
        let next = ProgressStep { name, done: done as u64, total: total as u64 };
        self.with(|step| *step = step.and(Some(next)));
    }

    pub fn end(&self) {
        self.with(|step| *step = None);
    }

    #[must_use]
    pub fn current(&self) -> Option<ProgressStep> {
        self.with(|step| *step)
    }

    fn with<T>(&self, act: impl FnOnce(&mut Option<ProgressStep>) -> T) -> T {
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
