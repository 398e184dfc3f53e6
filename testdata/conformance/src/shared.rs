//! Fixtures that concurrent tests share.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError, Weak},
};

/// One fixture for each daemon's binary. It ends with the last test that uses it: a static is never
/// dropped, so a strong reference would leave a process behind.
pub struct SharedFixture<T>(Mutex<BTreeMap<PathBuf, Weak<T>>>);

impl<T> SharedFixture<T> {
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// The fixture that running tests use, or else a new one.
    pub fn get_or_start(&self, binary: &Path, start: impl FnOnce() -> T) -> Arc<T> {
        let mut running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        running.get(binary).and_then(Weak::upgrade).unwrap_or_else(|| {
            let fixture = Arc::new(start());
            running.insert(binary.to_owned(), Arc::downgrade(&fixture));
            fixture
        })
    }
}
