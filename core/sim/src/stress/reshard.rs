//! Buckets that move to more shards during a run.

use std::time::Duration;

use mews_core::{
    store::Table,
    table::{
        access::BucketRow,
        decode,
        reshard::{KeyBound, Reshard},
    },
};

use super::{CONVERGE_TIMEOUT, Stress};
use crate::client::BUCKET;

impl Stress {
    /// The rows of the buckets on these hosts.
    pub(super) fn read_bucket_rows(&self, hosts: &[usize]) -> Vec<BucketRow> {
        let stores = hosts.iter().filter_map(|host| self.cluster.hosts[*host].stores());
        let rows = stores.filter_map(|(db, _)| {
            let rows = db.read(|snapshot| {
                let mut rows = Vec::new();
                let mut cursor = snapshot.cursor(Table::Bucket, &[], None)?;
                while cursor.advance()? {
                    rows.extend(decode::<BucketRow>(Table::Bucket, cursor.value()).ok());
                }
                Ok(rows)
            });
            rows.ok()
        });
        rows.flatten().collect()
    }

    /// Whether a request may get 503 because of resharding. Buckets that clients create may reshard
    /// at any time.
    pub(super) fn may_meet_reshard(&self, is_bucket_client: bool) -> bool {
        let has_moved = |row: &BucketRow| row.reshard.is_some() && row.active_reshard().is_none();
        let is_behind =
            |row: BucketRow| row.global_aliases().any(|name| name == BUCKET) && !has_moved(&row);
        self.plan.options.config.resharding.is_some()
            && (is_bucket_client || self.read_bucket_rows(&self.members).into_iter().any(is_behind))
    }

    /// Sends the first requests without faults, and waits until resharding begins, so that it
    /// overlaps with the faults. Returns the number of remaining requests.
    pub(super) fn fill_until_reshard(&mut self) -> Result<u64, String> {
        if self.plan.options.config.resharding.is_none() {
            return Ok(0);
        }
        let rest = self.plan.ops - self.plan.ops / 8;
        self.plan.ops -= rest;
        self.allow_requests(0);
        self.serve_all()?;
        let is_frozen =
            |row: &BucketRow| row.reshard.as_ref().is_some_and(|it| it.frozen != KeyBound::Nothing);
        // Some clusters are too small for a move.
        let end = self.cluster.world.now.after(Duration::from_secs(30));
        while self.cluster.world.now < end && !self.read_bucket_rows(&[0]).iter().any(is_frozen) {
            self.run_until(self.cluster.world.now.after(Duration::from_millis(5)))?;
        }
        Ok(rest)
    }

    pub(super) fn count_reshards(&mut self) {
        let rows = self.read_bucket_rows(&self.members[..1]).into_iter();
        let moved = rows.filter(|row| row.reshard.is_some() && row.active_reshard().is_none());
        self.cluster.world.stats.reshards = moved.count() as u64;
    }

    /// Waits until every move that has begun is finished, and its old rows are deleted.
    pub(super) fn wait_for_reshards(&mut self) -> Result<(), String> {
        if self.plan.options.config.resharding.is_none() {
            return Ok(());
        }
        self.wait_until("a move did not end", CONVERGE_TIMEOUT, Duration::from_secs(10), |stress| {
            let mut moves =
                stress.read_bucket_rows(&stress.members).into_iter().filter_map(|row| row.reshard);
            let unfinished: Option<Box<Reshard>> = moves.find(|reshard| !reshard.is_finished());
            unfinished.map_or(Ok(()), |reshard| Err(format!("{reshard:?}")))
        })
    }
}
