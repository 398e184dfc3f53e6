//! Limits the visitors of websites, over all ports. At a limit, a newcomer replaces an anonymous download that is silent.

use std::{collections::BTreeMap, time::Duration};

/// A client at 128 kbit/s makes room in the kernel's buffer every few seconds.
pub(crate) const SILENCE_MIN: Duration = Duration::from_secs(10);

/// The places for visitors, and all anonymous downloads. `C` is the handle that closes a connection.
#[derive(Debug)]
pub struct Visitors<C> {
    places: usize,
    /// Exceeds `places` until replaced downloads have ended.
    taken: usize,
    last_id: u64,
    downloads: BTreeMap<u64, Download<C>>,
}

#[derive(Debug)]
struct Download<C> {
    connection: C,
    /// False for a download from the S3 API.
    has_place: bool,
}

/// The answer to a new visitor.
#[derive(Debug, PartialEq, Eq)]
pub enum VisitorAdmission<C> {
    Admitted,
    /// Admitted instead of this connection, which must be closed.
    Replacing(C),
    Refused,
}

impl<C> Visitors<C> {
    pub fn new(places: usize) -> Self {
        Self { places, taken: 0, last_id: 0, downloads: BTreeMap::new() }
    }

    /// `silence` is the time for which a connection has accepted no bytes.
    pub fn take_place(&mut self, silence: impl Fn(&C) -> Duration) -> VisitorAdmission<C> {
        let admission = if self.taken < self.places {
            VisitorAdmission::Admitted
        } else if let Some(silent) = self.remove_silent(|download| download.has_place, silence) {
            VisitorAdmission::Replacing(silent)
        } else {
            return VisitorAdmission::Refused;
        };
        self.taken += 1;
        admission
    }

    pub fn release_place(&mut self) {
        self.taken -= 1;
    }

    /// Returns the ID for [`Self::end_download`].
    pub fn begin_download(&mut self, connection: C, has_place: bool) -> u64 {
        self.last_id += 1;
        self.downloads.insert(self.last_id, Download { connection, has_place });
        self.last_id
    }

    pub fn end_download(&mut self, id: u64) {
        self.downloads.remove(&id);
    }

    /// The connection to close for a new request, while the node has too many in flight.
    pub fn evict_download(&mut self, silence: impl Fn(&C) -> Duration) -> Option<C> {
        self.remove_silent(|_| true, silence)
    }

    fn remove_silent(
        &mut self,
        is_candidate: impl Fn(&Download<C>) -> bool,
        silence: impl Fn(&C) -> Duration,
    ) -> Option<C> {
        let candidates = self.downloads.iter().filter(|(_, download)| is_candidate(download));
        let (longest, id) =
            candidates.map(|(id, download)| (silence(&download.connection), *id)).max()?;
        if longest < SILENCE_MIN {
            return None;
        }
        self.downloads.remove(&id).map(|download| download.connection)
    }
}

#[cfg(test)]
mod tests {
    use super::{VisitorAdmission::*, *};

    #[test]
    fn newcomer_replaces_the_download_that_has_been_silent_longest() {
        // A connection is the number of seconds for which it has been silent.
        let silence = |seconds: &u64| Duration::from_secs(*seconds);
        let mut visitors = Visitors::new(3);
        visitors.begin_download(500, false);
        let ended = visitors.begin_download(600, true);
        visitors.end_download(ended);
        for seconds in [10, 60, 9] {
            assert_eq!(visitors.take_place(silence), Admitted);
            visitors.begin_download(seconds, true);
        }
        for expected in [Replacing(60), Replacing(10), Refused] {
            assert_eq!(visitors.take_place(silence), expected);
        }
        for expected in [Refused, Refused, Admitted] {
            visitors.release_place();
            assert_eq!(visitors.take_place(silence), expected);
        }
        assert_eq!(visitors.evict_download(silence), Some(500));
        assert_eq!(visitors.evict_download(silence), None);
    }
}
