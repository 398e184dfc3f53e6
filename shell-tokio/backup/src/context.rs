//! What all buckets and threads of one run of a backup share.

use std::{
    cell::OnceCell,
    collections::BTreeSet,
    sync::{
        Mutex, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use mews_admin_api::api::ObjectRecord;

use crate::{
    error::BackupError,
    folder::Folder,
    report::RunProgress,
    source::{Coverage, Source},
};

/// After an idle time, the transfer may exceed its rate limit in order to catch up. At most this
/// much idle time is made up for. Without such a bound, a long listing would be followed by a long
/// burst.
const IDLE_CREDIT: Duration = Duration::from_millis(100);

/// The person or program that has started a run.
pub trait Operator {
    /// Called about four times a second.
    fn show_progress(&self, progress: &RunProgress);

    /// Asks whether objects with SSE-S3 may be stored decrypted. A run asks at most once, when it
    /// meets the first such object.
    fn confirm_decryption(&self) -> bool;
}

pub struct RunContext<'a> {
    pub folder: &'a Folder,
    pub source: &'a dyn Source,
    pub operator: &'a dyn Operator,
    pub transfer: Transfer,
    /// The number of keys that are copied at the same time.
    pub threads: usize,
    /// Whether to read all files of the backup, and copy damaged ones again (`--repair`).
    pub repairs: bool,
    /// Whether an object that the source does not list counts as deleted.
    pub coverage: Coverage,
    /// The folders of the buckets in which an object stays in the backup although the store no
    /// longer lists it. The store may have lost that object, or a restore has yet to copy it.
    pub keeping_vanished_keys: BTreeSet<String>,
    /// Whether objects with SSE-S3 may be stored decrypted. Empty until the operator has answered.
    pub decrypts: OnceCell<bool>,
}

impl RunContext<'_> {
    /// Whether the run may store decrypted objects. Asks the operator if one of the `versions` has
    /// SSE-S3, and the question was not asked before.
    pub fn allows_decryption(&self, versions: &[ObjectRecord]) -> bool {
        let has_sse_s3 =
            |version: &ObjectRecord| version.encryption.as_deref() == Some(ObjectRecord::SSE_S3);
        if versions.iter().any(has_sse_s3) {
            self.decrypts.get_or_init(|| self.operator.confirm_decryption());
        }
        self.decrypts.get() == Some(&true)
    }
}

/// The part of the context that the copying threads change.
#[derive(Default)]
pub struct Transfer {
    pub copied_bytes: AtomicU64,
    /// The first error that ends the work on the present bucket. Once it is set, all threads stop.
    pub abort: OnceLock<BackupError>,
    /// The limit for all threads together, in bytes per second.
    pub rate: Option<u64>,
    /// The time at which the rate limit allows the next byte.
    pub next_slot: Mutex<Option<Instant>>,
}

impl Transfer {
    pub fn is_aborted(&self) -> bool {
        self.abort.get().is_some()
    }

    /// Counts copied bytes, and sleeps as long as the rate limit demands for them.
    pub fn admit_bytes(&self, len: u64) {
        self.copied_bytes.fetch_add(len, Ordering::Relaxed);
        let Some(rate) = self.rate else { return };
        let now = Instant::now();
        let mut next_slot = self.next_slot.lock().unwrap_or_else(PoisonError::into_inner);
        let earliest = now.checked_sub(IDLE_CREDIT).unwrap_or(now);
        let begin = next_slot.unwrap_or(now).max(earliest);
        let end = begin + Duration::from_secs_f64(len as f64 / rate as f64);
        *next_slot = Some(end);
        drop(next_slot);
        std::thread::sleep(end.saturating_duration_since(now));
    }
}
