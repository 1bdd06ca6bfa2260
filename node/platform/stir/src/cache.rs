//! A bounded cache of downloads, in which concurrent requests for a key share one download.

use std::collections::HashMap;
use std::sync::Arc;

use holdline_model::Millis;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

/// Values by URL. When it is full, the value that expires first is evicted. Failures are kept only
/// briefly, so a flood of bad URLs does not displace the certificates of real signers.
#[derive(Debug)]
pub(crate) struct Cache<T> {
    entries: Mutex<HashMap<String, Arc<Entry<T>>>>,
    max_len: usize,
}

#[derive(Debug)]
struct Entry<T> {
    /// The value and its expiry. Empty while the download runs.
    value: OnceCell<(T, Millis)>,
    /// The expired value that this one replaces.
    previous: Option<T>,
}

impl<T: Clone> Cache<T> {
    pub(crate) fn new(max_len: usize) -> Self {
        Self { entries: Mutex::default(), max_len }
    }

    /// Returns the value, unless it is missing or has expired.
    pub(crate) fn get(&self, now: Millis, url: &str) -> Option<T> {
        let entries = self.entries.lock();
        let (value, until) = entries.get(url)?.value.get()?;
        (now < *until).then(|| value.clone())
    }

    /// Returns the value and its expiry. If there is none, `fetch` produces it from the expired
    /// value. Returns `None` if the cache is full of running downloads.
    pub(crate) async fn get_or_fetch<F: Future<Output = (T, Millis)>>(
        &self,
        now: Millis,
        url: &str,
        fetch: impl FnOnce(Option<T>) -> F,
    ) -> Option<(T, Millis)> {
        let entry = self.entry(now, url)?;
        Some(entry.value.get_or_init(|| fetch(entry.previous.clone())).await.clone())
    }

    fn entry(&self, now: Millis, url: &str) -> Option<Arc<Entry<T>>> {
        let mut entries = self.entries.lock();
        let previous = match entries.get(url).map(|entry| (entry, entry.value.get())) {
            Some((_, Some((value, until)))) if *until <= now => Some(value.clone()),
            Some((entry, _)) => return Some(Arc::clone(entry)),
            None => None,
        };
        if previous.is_none() && entries.len() >= self.max_len {
            let idle = entries.iter().filter(|(_, entry)| Arc::strong_count(entry) == 1);
            let first = idle.min_by_key(|(_, entry)| entry.value.get().map(|(_, until)| *until));
            let first = first?.0.clone();
            entries.remove(&first);
        }
        let entry = Arc::new(Entry { value: OnceCell::new(), previous });
        entries.insert(url.to_owned(), Arc::clone(&entry));
        Some(entry)
    }
}
