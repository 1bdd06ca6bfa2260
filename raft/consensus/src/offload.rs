//! Runs blocking work outside the async worker threads.

use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio::task::JoinError;
use tokio_util::task::TaskTracker;

use crate::clock;

/// How long an idle thread of a blocking pool lives.
///
/// tokio wakes idle threads in rotation, so periodic work keeps as many alive as it has tasks in
/// this time. With the default of 10 s, a node kept every thread of its largest burst, and each
/// thread's heap.
pub const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(100);

/// Runs `work` on a blocking thread and waits for it.
///
/// On a current-thread runtime, `work` runs inline instead. The simulation uses such a runtime, and
/// a second thread would make it nondeterministic.
///
/// Must be called within a tokio runtime. Dropping the future does not stop the work, which runs
/// in the caller's `tracing` span.
///
/// # Errors
/// The work panicked, or the runtime is shutting down.
pub async fn offload<T: Send + 'static>(
    tasks: &TaskTracker,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return Ok(work());
    }
    let span = tracing::Span::current();
    tasks.spawn_blocking(move || span.in_scope(work)).await
}

/// Runs `work` on this thread. If it `may_be_slow`, another thread takes over this worker's tasks
/// meanwhile, except on a current-thread runtime.
pub(crate) fn in_place<T>(may_be_slow: bool, work: impl FnOnce() -> T) -> T {
    if !may_be_slow || Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return work();
    }
    tokio::task::block_in_place(work)
}

/// Runs one short step of a backlog of database writes like [`offload`], then sleeps for twice as
/// long as the step took. It does not use [`low_priority`], because commits queue behind a write
/// and would then wait for a low-priority thread.
///
/// # Errors
/// As for [`offload`].
pub async fn throttled<T: Send + 'static>(
    tasks: &TaskTracker,
    step: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let timed = || {
        let began = clock::now();
        (step(), clock::now() - began)
    };
    let (done, took) = offload(tasks, timed).await?;
    tokio::time::sleep((took * 2).min(MAX_SLEEP)).await;
    Ok(done)
}

/// Runs long background work like [`offload`], but on a separate pool of up to eight threads with
/// niceness 10. Further work waits for a free thread.
///
/// Must be called within a tokio runtime. Dropping the future does not stop the work.
///
/// # Errors
/// The pool cannot be created, or the work panicked.
pub async fn low_priority<T: Send + 'static>(
    tasks: &TaskTracker,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return Ok(work());
    }
    let token = tasks.token();
    let working = nice_threads()?.spawn_blocking(move || {
        let done = work();
        drop(token);
        done
    });
    working.await.map_err(|_| io::Error::other("the background task panicked"))
}

/// Starts `work` on a new thread, and waits only until it drops its first argument. Its second
/// argument lowers the thread's priority, which cannot be undone. On a current-thread runtime, `work`
/// runs inline and to its end.
pub(crate) async fn hand_over(
    tasks: &TaskTracker,
    work: impl FnOnce(oneshot::Sender<()>, fn()) + Send + 'static,
) -> io::Result<()> {
    let (release, released) = oneshot::channel();
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        work(release, || {});
        return Ok(());
    }
    let token = tasks.token();
    std::thread::Builder::new().name("low-priority".to_owned()).spawn(move || {
        work(release, lower_priority);
        drop(token);
    })?;
    let _dropped = released.await;
    Ok(())
}

/// On Linux this affects only the calling thread. If it fails, the work runs at normal priority.
fn lower_priority() {
    let _ = rustix::process::setpriority_process(None, NICE);
}

/// Returns the process-wide low-priority pool.
fn nice_threads() -> io::Result<Handle> {
    let mut threads = NICE_THREADS.lock();
    if let Some(runtime) = &*threads {
        return Ok(runtime.handle().clone());
    }
    let runtime = Builder::new_current_thread()
        .thread_name("low-priority")
        .max_blocking_threads(MAX_THREADS)
        .thread_keep_alive(THREAD_KEEP_ALIVE)
        .on_thread_start(lower_priority)
        .build()?;
    let handle = runtime.handle().clone();
    *threads = Some(runtime);
    Ok(handle)
}

/// Never dropped. Its threads end with the process.
static NICE_THREADS: Mutex<Option<Runtime>> = Mutex::new(None);

const NICE: i32 = 10;

/// The longest sleep after a step. A slower step was mostly waiting rather than working.
const MAX_SLEEP: Duration = Duration::from_millis(100);

/// The maximum number of low-priority threads.
const MAX_THREADS: usize = 8;

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::{Arc, Barrier};

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn periodic_work_does_not_keep_the_threads_of_a_burst() {
        let tasks = TaskTracker::new();
        let all_running = Arc::new(Barrier::new(MAX_THREADS));
        let pool = nice_threads().unwrap();
        let mut threads = HashSet::new();
        let burst = [(); MAX_THREADS].map(|()| {
            let all_running = all_running.clone();
            pool.spawn_blocking(move || {
                all_running.wait();
                std::thread::current().id()
            })
        });
        for task in burst {
            threads.insert(task.await.unwrap());
        }
        let mut kept = HashSet::new();
        for _ in 0..2 * MAX_THREADS {
            tokio::time::sleep(Duration::from_millis(50)).await;
            kept.insert(low_priority(&tasks, || std::thread::current().id()).await.unwrap());
        }
        let kept = kept.intersection(&threads).count();
        assert!(kept <= MAX_THREADS / 2, "{kept} of {MAX_THREADS} threads are still in use");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn only_background_threads_have_a_lower_priority() {
        let tasks = TaskTracker::new();
        let nice = || rustix::process::getpriority_process(None).unwrap();
        let before = nice();
        assert_eq!(low_priority(&tasks, nice).await.unwrap(), NICE);
        assert_eq!((nice(), offload(&tasks, nice).await.unwrap()), (before, before));
        let broken: io::Result<()> = low_priority(&tasks, || panic!("deliberate panic")).await;
        assert_eq!(broken.unwrap_err().to_string(), "the background task panicked");
        tasks.close();
        tasks.wait().await;
    }
}
