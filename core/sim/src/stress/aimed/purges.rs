//! An operator who purges blocks that are not lost, also while their holders are down or cut off.

use mews_core::{
    admin_api::{
        api::{LocalPurgeBlocksResponse, PerNode},
        call::Call,
    },
    id::Hash,
};
use serde_json::json;

use crate::{
    host::{HttpResponse, SentRequest},
    stress::Stress,
};

impl Stress {
    /// Purges a block of which a random host has a file.
    pub(super) fn send_purge(&mut self) {
        let owner = self.aimed.rng.index(self.cluster.hosts.len());
        let files = self.cluster.hosts[owner].list_block_files(None);
        if files.is_empty() {
            return;
        }
        let (block, _) = files[self.aimed.rng.index(files.len())];
        let host = self.choose_aimed_host();
        if self.aimed.rng.one_in(2) {
            self.copy_block_file(block, owner, host);
        }
        let body = json!([block.to_string()]);
        let sent = SentRequest::for_admin(Call::PurgeBlocks, "node=self", &body);
        let request = self.send_as_is(host, sent);
        self.aimed.purges.insert(request, block);
    }

    /// Gives a host a file where no layout may expect one, as a data disk from another machine
    /// does.
    fn copy_block_file(&mut self, block: Hash, from: usize, to: usize) {
        let [source, target] = [from, to].map(|host| self.cluster.hosts[host].stores());
        let (Some((_, source)), Some((_, target))) = (source, target) else { return };
        let stored = source.load(block).map(|payload| target.store(&[payload]));
        self.add_trace_line(&format!("block {block} is copied to host {to}: {stored:?}"));
    }
}

/// These runs lose no block. A purge may succeed only because its block has become garbage, and
/// then deletes nothing.
pub(super) fn check_purge(block: Hash, response: Option<&HttpResponse>) -> Result<(), String> {
    let Some(response) = response.filter(|response| response.head.status == 200) else {
        return Ok(());
    };
    let answer: PerNode<LocalPurgeBlocksResponse> =
        serde_json::from_slice(&response.body).map_err(|error| error.to_string())?;
    match answer.success.values().find(|purge| purge.objects_deleted + purge.uploads_deleted > 0) {
        Some(purge) => Err(format!("block {block} is not lost, and its purge deletes: {purge:?}")),
        None => Ok(()),
    }
}
