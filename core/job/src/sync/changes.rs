//! Explains the difference at a position by the recent changes of both nodes, without hashing its
//! other rows.

use mews_base::id::NodeId;
use mews_store::digest::{Changes, CompareQuery};

use super::{
    SyncError, SyncRun,
    compare::{PositionRange, unexpected_response},
    positions::FAST_RESPONSE,
};

/// Each attempt covers this many times the changes of the last one. So after a fast answer, the
/// next does not time out.
const GROWTH: usize = 4;

/// Changes of each node in the last attempt: an answer of 2 MiB with keys of 1 KiB.
const CHANGES_MAX: usize = 1024;

impl SyncRun<'_> {
    /// Fetches the rows that this node lacks at a position, if the fingerprints prove that only
    /// recently changed rows differ. Otherwise, returns false. `their_rows` and `our_rows` are the
    /// numbers of rows there.
    pub(super) async fn pull_changes(
        &mut self,
        peer: NodeId,
        (table, position, _): PositionRange,
        their_rows: u64,
        our_rows: u64,
    ) -> Result<bool, SyncError> {
        let me = self.cx.view().node;
        let missing = usize::try_from(their_rows.abs_diff(our_rows)).unwrap_or(usize::MAX);
        // More reads than the position has rows would save nothing.
        let most = usize::try_from(our_rows).unwrap_or(usize::MAX).min(CHANGES_MAX);
        if missing > most {
            return Ok(false);
        }
        let began = self.cx.now().mono;
        let ask = |keys, recent| CompareQuery::Changes { table, position, keys, recent };
        let mut recent = self.limits().page_rows.div_ceil(16);
        let mut tried = Vec::new();
        let is_explained = loop {
            let asked = self.cx.now().mono;
            let own = self.read_changes(me, ask(Vec::new(), recent)).await?;
            let theirs = self.read_changes(peer, ask(own.list_keys(), recent)).await?;
            let keys = theirs.list_keys();
            let ours = self.read_changes(me, ask(keys.clone(), 0)).await?;
            if ours.rest == theirs.rest {
                let rows = theirs.rows.into_iter().filter_map(|(key, hash)| Some((key, hash?)));
                self.pull_listed(peer, table, &rows.collect::<Vec<_>>()).await?;
                break true;
            }
            // The difference is older, or a write has arrived between the reads.
            let is_slow = self.cx.now().mono.since(asked) > FAST_RESPONSE;
            if recent >= most || keys == tried || is_slow {
                break false;
            }
            tried = keys;
            recent = (recent * GROWTH).min(most);
        };
        self.rest_after_page(peer, began).await;
        Ok(is_explained)
    }

    async fn read_changes(&self, at: NodeId, question: CompareQuery) -> Result<Changes, SyncError> {
        let changes = self.send_question(at, question).await?.into_changes();
        let fault = if at == self.cx.view().node { SyncError::Local } else { SyncError::Peer };
        changes.ok_or_else(|| fault(unexpected_response()))
    }
}
