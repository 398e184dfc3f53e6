//! Limits the downloads in progress, over all ports. Even a paused one keeps its buffers for TLS
//! and in the kernel.

use std::{collections::BTreeMap, time::Duration};

use mews_base::id::Tenant;

/// A download may be replaced once its client has accepted no bytes for this long. A client at 128
/// kbit/s makes room in the kernel's buffer every few seconds.
pub const SILENCE_MIN: Duration = Duration::from_secs(10);

/// One place in this many is reserved for tenants with few downloads.
const RESERVE_DIVISOR: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DownloadId {
    tenant: Tenant,
    number: u64,
}

/// The places for downloads. `C` is the handle that closes a connection.
#[derive(Debug)]
pub struct Downloads<C> {
    places: usize,
    taken: usize,
    last_number: u64,
    /// No share is empty.
    shares: BTreeMap<Tenant, BTreeMap<u64, C>>,
}

impl<C> Downloads<C> {
    pub fn new(places: usize) -> Self {
        Self { places, taken: 0, last_number: 0, shares: BTreeMap::new() }
    }

    pub fn count_taken_places(&self) -> usize {
        self.taken
    }

    /// Returns the ID of a new download and, at the limit, the connection to close for it. `None`
    /// refuses the download. `silence` is the time for which a connection has accepted no bytes.
    pub fn take_place(
        &mut self,
        tenant: Tenant,
        connection: C,
        silence: impl Fn(&C) -> Duration,
    ) -> Option<(DownloadId, Option<C>)> {
        let mut replaced = None;
        if !self.has_room_for(tenant) {
            replaced = self.release_place(self.choose_victim(tenant, silence)?);
        }
        self.taken += 1;
        self.last_number += 1;
        self.shares.entry(tenant).or_default().insert(self.last_number, connection);
        Some((DownloadId { tenant, number: self.last_number }, replaced))
    }

    /// `None` if the download was replaced before.
    pub fn release_place(&mut self, id: DownloadId) -> Option<C> {
        let share = self.shares.get_mut(&id.tenant)?;
        let connection = share.remove(&id.number)?;
        if share.is_empty() {
            self.shares.remove(&id.tenant);
        }
        self.taken -= 1;
        Some(connection)
    }

    /// A tenant gets a reserved place only while it has fewer places than are free.
    fn has_room_for(&self, tenant: Tenant) -> bool {
        let own = self.shares.get(&tenant).map_or(0, BTreeMap::len);
        self.places - self.taken > own.min(self.places / RESERVE_DIVISOR)
    }

    /// The download that has been silent longest, of the largest share that the newcomer may take
    /// from.
    fn choose_victim(
        &self,
        newcomer: Tenant,
        silence: impl Fn(&C) -> Duration,
    ) -> Option<DownloadId> {
        let is_signed = newcomer != Tenant::default();
        let shares = self.shares.iter().filter(|(tenant, _)| is_signed || **tenant == newcomer);
        let most = shares.clone().map(|(_, share)| share.len()).max()?;
        let (longest, tenant, number) = shares
            .filter(|(_, share)| share.len() == most)
            .flat_map(|(tenant, share)| share.iter().map(move |download| (tenant, download)))
            .map(|(tenant, (number, connection))| (silence(connection), *tenant, *number))
            .max()?;
        if longest < SILENCE_MIN { None } else { Some(DownloadId { tenant, number }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A connection is the number of seconds for which it has been silent.
    fn begin_download(
        downloads: &mut Downloads<u64>,
        tenant: Tenant,
        seconds: u64,
    ) -> Option<(DownloadId, Option<u64>)> {
        downloads.take_place(tenant, seconds, |seconds| Duration::from_secs(*seconds))
    }

    /// Begins active downloads until one is refused, and returns the replaced connections.
    fn list_replaced(downloads: &mut Downloads<u64>, tenant: Tenant) -> Vec<u64> {
        let admitted = std::iter::from_fn(|| begin_download(downloads, tenant, 0));
        admitted.filter_map(|(_, replaced)| replaced).collect()
    }

    fn pause_downloads(shares: &[(Tenant, &[u64])]) -> Downloads<u64> {
        let mut downloads = Downloads::new(shares.iter().map(|(_, share)| share.len()).sum());
        for (tenant, share) in shares {
            for seconds in *share {
                assert_eq!(begin_download(&mut downloads, *tenant, *seconds).unwrap().1, None);
            }
        }
        downloads
    }

    #[test]
    fn each_key_leaves_places_for_other_keys() {
        let mut downloads = Downloads::new(768);
        let admitted = ["a", "b", "a", "c"].map(|name| {
            std::iter::from_fn(|| begin_download(&mut downloads, Tenant::of(name), 0)).count()
        });
        assert_eq!(admitted, [672, 48, 0, 24]);
    }

    #[test]
    fn newcomer_replaces_the_longest_silence_of_the_key_with_the_most_downloads() {
        let [large, small, new] = ["large", "small", "new"].map(Tenant::of);
        for newcomer in [large, small, new] {
            let mut downloads = pause_downloads(&[(large, &[10, 60, 9, 0, 0, 0]), (small, &[500])]);
            assert_eq!(list_replaced(&mut downloads, newcomer), [60, 10]);
        }
    }

    #[test]
    fn anonymous_newcomer_replaces_no_signed_download() {
        let anonymous = Tenant::default();
        let key = Tenant::of("key");
        let mut downloads = pause_downloads(&[(key, &[500, 400]), (anonymous, &[20])]);
        assert_eq!(list_replaced(&mut downloads, anonymous), [20]);
        let mut downloads = pause_downloads(&[(anonymous, &[20, 30, 0])]);
        assert_eq!(list_replaced(&mut downloads, key), [30, 20]);
    }

    #[test]
    fn end_of_a_replaced_download_frees_no_second_place() {
        let mut downloads = Downloads::new(1);
        let (old, _) = begin_download(&mut downloads, Tenant::default(), 10).unwrap();
        let (new, _) = begin_download(&mut downloads, Tenant::default(), 0).unwrap();
        assert_eq!(downloads.release_place(old), None);
        assert_eq!(downloads.count_taken_places(), 1);
        assert_eq!(downloads.release_place(new), Some(0));
        assert!(downloads.count_taken_places() == 0 && downloads.shares.is_empty());
    }
}
