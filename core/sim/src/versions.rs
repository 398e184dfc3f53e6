//! The versions of objects in a bucket with versioning. Each is kept until it is deleted by its id.

use std::collections::BTreeMap;

use crate::{client::ClientRequest, linearizability::Tick, rng::Rng};

/// The maximum number of versions that a run reads back at its end.
const READ_MAX: usize = 30;

#[derive(Debug)]
struct Version {
    key: String,
    /// The request that uploaded its bytes.
    brought: u64,
    began: Tick,
    ended: Tick,
    fate: Fate,
    /// Whether a legal hold has begun, and nobody has tried to end it since.
    is_held: bool,
    /// When a client last tried to release the hold.
    loosened: Option<Tick>,
    /// The number of unacknowledged releases. Each may still take effect.
    open: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Kept,
    /// A client has tried to delete it.
    Unknown,
    /// Since this time at the latest.
    Deleted(Tick),
}

/// The acknowledged versions by id.
#[derive(Debug, Default)]
pub struct Versions(BTreeMap<String, Version>);

impl Versions {
    /// Records an acknowledged write.
    pub fn wrote(&mut self, id: String, key: &str, brought: u64, began: Tick, ended: Tick) {
        let fate = Fate::Kept;
        let key = key.to_owned();
        let (is_held, loosened, open) = (false, None, 0);
        let version = Version { key, brought, began, ended, fate, is_held, loosened, open };
        self.0.insert(id, version);
    }

    /// A request for a random version: mostly a read, sometimes the deletion of a version that is surely not the current
    /// one.
    pub fn choose(&mut self, rng: &mut Rng, holds: bool, now: Tick) -> Option<ClientRequest> {
        let at = rng.index(self.0.len().max(1));
        let (id, version) = self.0.iter().nth(at)?;
        let (id, key) = (id.clone(), version.key.clone());
        let is_replaced = self.0.values().any(|later| {
            later.key == key && later.began > version.ended && later.fate == Fate::Kept
        });
        if holds && rng.one_in(3) {
            let begins = rng.one_in(2);
            if !begins {
                self.loosen(&id, now);
            }
            return Some(ClientRequest::Hold(key, id, begins));
        }
        if !is_replaced || !rng.one_in(3) {
            return Some(ClientRequest::Version(key, id));
        }
        if let Some(version) = self.0.get_mut(&id)
            && version.fate == Fate::Kept
            && !version.is_held
        {
            version.fate = Fate::Unknown;
        }
        Some(ClientRequest::DeleteVersion(key, id))
    }

    /// Records an attempt to release a legal hold. After it, a deletion that seemed to have failed may succeed.
    pub fn loosen(&mut self, id: &str, now: Tick) {
        let Some(version) = self.0.get_mut(id) else { return };
        if version.is_held {
            version.fate = Fate::Unknown;
        }
        version.open += 1;
        (version.is_held, version.loosened) = (false, Some(now));
    }

    /// Records an acknowledged deletion.
    pub fn deleted(&mut self, id: &str, ended: Tick) -> Result<(), String> {
        let Some(version) = self.0.get_mut(id) else { return Ok(()) };
        if version.is_held {
            return Err(format!("version {id} of {} was deleted despite its hold", version.key));
        }
        version.fate = Fate::Deleted(ended);
        Ok(())
    }

    /// Records an acknowledged beginning or end of a legal hold, requested at `began`.
    pub fn held(&mut self, id: &str, begins: bool, began: Tick) -> Result<(), String> {
        let Some(version) = self.0.get_mut(id) else { return Ok(()) };
        if let Fate::Deleted(ended) = version.fate
            && ended < began
        {
            return Err(format!("version {id} of {} was held after its deletion", version.key));
        }
        if !begins {
            version.open -= 1;
        } else if version.open == 0 && version.loosened.is_none_or(|last| last < began) {
            // It exists, and no deletion can succeed from now on.
            version.is_held = true;
            version.fate = Fate::Kept;
        }
        Ok(())
    }

    /// Reads of a sample of the versions, and a listing of all.
    pub fn looks(&self) -> Vec<ClientRequest> {
        let step = self.0.len().div_ceil(READ_MAX).max(1);
        let some = self.0.iter().step_by(step);
        let reads =
            some.map(|(id, version)| ClientRequest::Version(version.key.clone(), id.clone()));
        reads.chain([ClientRequest::Versions]).collect()
    }

    /// Checks a read that started at `began`. The last argument is the request whose bytes it returned, if any.
    pub fn read(&self, id: &str, began: Tick, brought: Option<u64>) -> Result<(), String> {
        let Some(version) = self.0.get(id) else { return Ok(()) };
        let expected = match version.fate {
            Fate::Unknown => return Ok(()),
            Fate::Deleted(ended) if began <= ended => return Ok(()),
            Fate::Kept => Some(version.brought),
            Fate::Deleted(_) => None,
        };
        if brought == expected {
            return Ok(());
        }
        Err(format!("version {id} of {} is {brought:?} and not {expected:?}", version.key))
    }

    /// Checks a listing of all versions.
    pub fn listed(&self, ids: &[&str]) -> Result<(), String> {
        for (id, version) in &self.0 {
            let is_wrong = match version.fate {
                Fate::Unknown => false,
                Fate::Kept => !ids.contains(&&**id),
                Fate::Deleted(_) => ids.contains(&&**id),
            };
            if is_wrong {
                let Version { key, fate, .. } = version;
                return Err(format!("version {id} of {key} is {fate:?}, unlike in the listing"));
            }
        }
        Ok(())
    }
}
