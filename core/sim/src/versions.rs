//! The versions of objects in a bucket with versioning. Each is kept until it is deleted by its id.

use std::collections::BTreeMap;

use crate::{client::ClientRequest, linearizability::Tick, rng::Rng};

/// The maximum number of versions that a run reads back at its end.
const FINAL_READS_MAX: usize = 30;

#[derive(Debug)]
struct VersionState {
    key: String,
    /// The request that uploaded its bytes.
    origin: u64,
    began: Tick,
    ended: Tick,
    existence: Existence,
    /// Whether a legal hold has begun, and nobody has tried to end it since.
    is_held: bool,
    /// When a client last tried to release the hold.
    last_release: Option<Tick>,
    /// The number of unacknowledged releases. Each may still take effect.
    pending_releases: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Existence {
    Kept,
    /// A client has tried to delete it.
    Unknown,
    /// Since this time at the latest.
    Deleted(Tick),
}

/// The acknowledged versions by id.
#[derive(Debug, Default)]
pub struct VersionModel(BTreeMap<String, VersionState>);

impl VersionModel {
    /// Records an acknowledged write.
    pub fn record_write(&mut self, id: String, key: &str, origin: u64, began: Tick, ended: Tick) {
        let existence = Existence::Kept;
        let key = key.to_owned();
        let is_held = false;
        let last_release = None;
        let pending_releases = 0;
        let version = VersionState {
            key,
            origin,
            began,
            ended,
            existence,
            is_held,
            last_release,
            pending_releases,
        };
        self.0.insert(id, version);
    }

    /// A request for a random version: mostly a read, sometimes the deletion of a version that is
    /// surely not the current one. The [stacks](crate::stacks) cover the deletion of current
    /// versions.
    pub fn choose_request(
        &mut self,
        rng: &mut Rng,
        holds: bool,
        now: Tick,
    ) -> Option<ClientRequest> {
        let at = rng.index(self.0.len().max(1));
        let (id, version) = self.0.iter().nth(at)?;
        let id = id.clone();
        let key = version.key.clone();
        let is_replaced = self.0.values().any(|later| {
            later.key == key && later.began > version.ended && later.existence == Existence::Kept
        });
        if holds && rng.one_in(3) {
            let begins = rng.one_in(2);
            if !begins {
                self.begin_hold_release(&id, now);
            }
            return Some(ClientRequest::SetLegalHold(key, id, begins));
        }
        if !is_replaced || !rng.one_in(3) {
            return Some(ClientRequest::GetVersion(key, id));
        }
        if let Some(version) = self.0.get_mut(&id)
            && version.existence == Existence::Kept
            && !version.is_held
        {
            version.existence = Existence::Unknown;
        }
        Some(ClientRequest::DeleteVersion(key, id))
    }

    /// Records an attempt to release a legal hold. After it, a deletion that seemed to have failed
    /// may succeed.
    pub fn begin_hold_release(&mut self, id: &str, now: Tick) {
        let Some(version) = self.0.get_mut(id) else { return };
        if version.is_held {
            version.existence = Existence::Unknown;
        }
        version.pending_releases += 1;
        version.is_held = false;
        version.last_release = Some(now);
    }

    /// Records an acknowledged deletion.
    pub fn record_deletion(&mut self, id: &str, ended: Tick) -> Result<(), String> {
        let Some(version) = self.0.get_mut(id) else { return Ok(()) };
        if version.is_held {
            return Err(format!("version {id} of {} was deleted despite its hold", version.key));
        }
        version.existence = Existence::Deleted(ended);
        Ok(())
    }

    /// Records an acknowledged beginning or end of a legal hold, requested at `began`.
    pub fn record_legal_hold(&mut self, id: &str, begins: bool, began: Tick) -> Result<(), String> {
        let Some(version) = self.0.get_mut(id) else { return Ok(()) };
        if let Existence::Deleted(ended) = version.existence
            && ended < began
        {
            return Err(format!("version {id} of {} was held after its deletion", version.key));
        }
        if !begins {
            version.pending_releases -= 1;
        } else if version.pending_releases == 0
            && version.last_release.is_none_or(|last| last < began)
        {
            // It exists, and no deletion can succeed from now on.
            version.is_held = true;
            version.existence = Existence::Kept;
        }
        Ok(())
    }

    /// Reads of a sample of the versions, and a listing of all.
    pub fn list_final_reads(&self) -> Vec<ClientRequest> {
        let step = self.0.len().div_ceil(FINAL_READS_MAX).max(1);
        let some = self.0.iter().step_by(step);
        let reads =
            some.map(|(id, version)| ClientRequest::GetVersion(version.key.clone(), id.clone()));
        reads.chain([ClientRequest::ListVersions]).collect()
    }

    /// Checks a read that started at `began`. The last argument is the request whose bytes it
    /// returned, if any.
    pub fn check_read(&self, id: &str, began: Tick, origin: Option<u64>) -> Result<(), String> {
        let Some(version) = self.0.get(id) else { return Ok(()) };
        let expected = match version.existence {
            Existence::Unknown => return Ok(()),
            Existence::Deleted(ended) if began <= ended => return Ok(()),
            Existence::Kept => Some(version.origin),
            Existence::Deleted(_) => None,
        };
        if origin == expected {
            return Ok(());
        }
        Err(format!("version {id} of {} is {origin:?} and not {expected:?}", version.key))
    }

    /// Checks a listing of all versions.
    pub fn check_listing(&self, ids: &[&str]) -> Result<(), String> {
        for (id, version) in &self.0 {
            let is_wrong = match version.existence {
                Existence::Unknown => false,
                Existence::Kept => !ids.contains(&&**id),
                Existence::Deleted(_) => ids.contains(&&**id),
            };
            if is_wrong {
                let VersionState { key, existence, .. } = version;
                return Err(format!(
                    "version {id} of {key} is {existence:?}, unlike in the listing"
                ));
            }
        }
        Ok(())
    }
}
