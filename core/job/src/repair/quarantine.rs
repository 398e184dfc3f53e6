//! The last passes of the repair `block-refs`, which delete the files that the [daily
//! search](crate::orphans) has quarantined.
//!
//! A file looks orphaned if its reference is lost, although a list on any node may name it. So all
//! storage nodes restore their references first. Then the holders of each block say whether they
//! need the file.

use mews_base::id::Hash;
use mews_store::Batch;

use super::{Repair, RepairRun, unclaimed::StepError};
use crate::{
    facts::references::request_restoration_op,
    gc::{
        blocks::quarantine::{delete_unneeded, exceeds_limit, scan_page},
        veto::Deletion,
    },
    pass::FilePass,
};

const PASS: FilePass = FilePass::Repair(Repair::BlockRefs.name());

const RESTORING: &str =
    "it deletes quarantined files only after all nodes have restored their references";

impl RepairRun<'_> {
    /// Counts the orphans on the next page of files.
    pub(super) async fn count_orphans(&mut self) -> Result<bool, StepError> {
        let page = scan_page(self.cx, PASS, Hash::from_slice(&self.row.after)).await?;
        self.row.checked += page.blocks;
        let files = &mut self.search.files;
        files.all += page.blocks;
        files.orphans += page.count_orphans();
        files.expired += page.expired.len() as u64;
        Ok(self.row.advance_to(page.last.map(|last| last.0.to_vec())))
    }

    /// Deletes the expired orphans on the next page of files.
    pub(super) async fn delete_orphans(&mut self) -> Result<bool, StepError> {
        let Self { cx, .. } = *self;
        let files = self.search.files;
        if files.expired == 0 || !self.search.may_free() {
            return Ok(false);
        }
        if exceeds_limit(cx.view(), files.orphans, files.all) {
            self.row.failed = files.expired;
            return Ok(false);
        }
        // The end of a layout lets nodes erase lists that their passes have not reached.
        if self.search.restored_under != Some(cx.view().ring.oldest()) {
            self.request_restorations().await?;
            return Ok(true);
        }
        let page = scan_page(cx, PASS, Hash::from_slice(&self.row.after)).await?;
        if !page.expired.is_empty() {
            self.delete_unneeded(page.expired).await?;
        }
        Ok(self.row.advance_to(page.last.map(|last| last.0.to_vec())))
    }

    async fn request_restorations(&mut self) -> Result<(), StepError> {
        let Self { cx, .. } = *self;
        // A pass during a doubt could miss a list.
        self.permit_freeing(Deletion::OrphanedFile).await?;
        for node in cx.view().ring.list_storage_nodes() {
            let request = vec![request_restoration_op()];
            cx.commit(node, Batch::new(cx.now().wall, request)).await?;
        }
        self.search.restored_under = Some(cx.view().ring.oldest());
        Ok(())
    }

    async fn delete_unneeded(&mut self, expired: Vec<Hash>) -> Result<(), StepError> {
        let Self { cx, .. } = *self;
        self.require_agreed_time()?;
        let Some(permit) = self.permit_freeing(Deletion::OrphanedFile).await? else {
            return Ok(());
        };
        let deleted = delete_unneeded(cx, permit, expired).await?;
        self.search.files.deleted += deleted.ok_or(StepError::Wait(RESTORING))?;
        Ok(())
    }
}
