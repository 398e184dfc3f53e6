//! The operator's order to free *unclaimed* data: data that no row names.
//!
//! **Invariant:** unclaimed data is freed only with a `Consent`, which only the operator's launch
//! of a repair gives. A missing row proves nothing, because a disk in a drawer may have the row.
//! Without a consent, the repair only counts.

use std::collections::BTreeSet;

use mews_base::{
    id::{ClusterId, NodeId},
    time::Timestamp,
};
use mews_cluster::{effect::PeerError, node::control, task::Cx};
use mews_domain::meta::{self, MetaRow, MetaRows};
use mews_store::table::names::MetaPrefix;
use serde::{Deserialize, Serialize};

use super::{Repair, RepairRow, RepairRun, is_running};
use crate::{
    facts::references::{REQUESTED_PASS, handled_loss_row, request_restoration_op},
    gc::veto::{self, CleanupError, Deletion, Doubt, Permit, Scope},
    outcome::NO_AGREED_TIME,
    report::note,
    rows::{commit_local, is_database_failure},
};

pub(crate) const ABSENT_NODES: &str = "it frees unclaimed data only while all storage nodes answer";

/// Whether a repair may free the unclaimed data that it finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freeing {
    Never,
    /// Only in a cluster in which no node was ever declared lost, and in which no node reports a
    /// loss.
    UnlessNodesWereLost,
    /// The operator expects none of the lost nodes back.
    Confirmed,
}

/// The state of the cluster for which the operator has allowed freeing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Consent {
    #[serde(rename = "c")]
    cluster: Option<ClusterId>,
    /// The last layout version that has gone on without lost or forgotten nodes; 0 if none has.
    #[serde(rename = "v")]
    loss_version: u64,
    /// Forgetting a further node must end the consent too. `loss_version` alone would miss that if
    /// another node had left with the same layout version.
    #[serde(rename = "f", default, skip_serializing_if = "BTreeSet::is_empty")]
    forgotten_holders: BTreeSet<NodeId>,
}

impl Consent {
    async fn read_present(cx: &Cx) -> Self {
        let status = cx.ask(control::ReadStatus).await;
        Self {
            cluster: cx.view().cluster,
            loss_version: status.find_last_loss_version(),
            forgotten_holders: status.list_forgotten_holders(),
        }
    }
}

/// The order and the findings of the last search of one repair.
///
/// It is no part of the [`RepairRow`], because it outlasts the repair.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchRow {
    /// That of its [`RepairRow`].
    #[serde(rename = "s")]
    started: Timestamp,
    #[serde(rename = "c")]
    pub(super) consent: Option<Consent>,
    /// See [`Freeing::Confirmed`].
    #[serde(rename = "y")]
    is_confirmed: bool,
    /// The last step had to wait. The next run looks for the obstacle first, which is cheaper than
    /// the search.
    #[serde(rename = "w")]
    is_waiting: bool,
    /// A count has ended early, because a node did not answer or a row was unreadable.
    #[serde(rename = "p")]
    pub is_partial: bool,
    /// The unclaimed versions, uploads or references that stay.
    #[serde(rename = "k")]
    pub kept: u64,
    #[serde(rename = "f")]
    pub freed: u64,
    #[serde(rename = "q")]
    pub files: FileCounts,
    /// The oldest layout version in force when the nodes were asked to restore their references.
    #[serde(rename = "l")]
    pub(super) restored_under: Option<u64>,
}

mews_store::impl_decode!(SearchRow);

/// The block files that the repair `block-refs` has met.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileCounts {
    #[serde(rename = "a")]
    pub all: u64,
    #[serde(rename = "o")]
    pub orphans: u64,
    /// The orphans that have been in quarantine for long enough.
    #[serde(rename = "e")]
    pub expired: u64,
    #[serde(rename = "d")]
    pub deleted: u64,
}

impl SearchRow {
    pub fn may_free(&self) -> bool {
        self.consent.is_some()
    }

    /// Whether more has changed than the number of files seen.
    pub(super) fn has_news(&self, earlier: &Self) -> bool {
        let files = FileCounts { all: earlier.files.all, ..self.files };
        Self { files, ..self.clone() } != *earlier
    }
}

pub(super) fn search_row(repair: Repair) -> MetaRow<SearchRow> {
    MetaRows::new(MetaPrefix::Unclaimed).named(repair.name())
}

/// Launches a repair that [searches unclaimed data](Repair::searches_unclaimed_data). An explicit
/// decision replaces that of a running repair, which begins again. Otherwise, returns false if the
/// repair is running.
pub async fn launch_search(cx: &Cx, repair: Repair, freeing: Freeing) -> Result<bool, PeerError> {
    let present = Consent::read_present(cx).await;
    let consent = match freeing {
        Freeing::Never => None,
        Freeing::UnlessNodesWereLost if present.loss_version > 0 => None,
        Freeing::UnlessNodesWereLost | Freeing::Confirmed => Some(present),
    };
    if freeing == Freeing::UnlessNodesWereLost && is_running(cx, repair).await? {
        return Ok(false);
    }
    let mut row = RepairRow::new(cx.own_time().date());
    if repair == Repair::BlockRefs {
        row.pass = REQUESTED_PASS;
    }
    let is_confirmed = freeing == Freeing::Confirmed;
    let search = SearchRow { started: row.started, consent, is_confirmed, ..SearchRow::default() };
    commit_local(cx, vec![repair.progress_row().set_op(&row), search_row(repair).set_op(&search)])
        .await?;
    Ok(true)
}

/// The last search of each repair on this node, running or ended.
pub async fn list_searches(cx: &Cx) -> Result<Vec<(Repair, SearchRow)>, PeerError> {
    let mut searches = Vec::new();
    for repair in Repair::ALL.into_iter().filter(|repair| repair.searches_unclaimed_data()) {
        searches.extend(search_row(repair).read_sound(cx).await?.map(|search| (repair, search)));
    }
    Ok(searches)
}

/// Why a step of a repair has not ended.
#[derive(Debug)]
pub(super) enum StepError {
    /// With the reason, for the status.
    Wait(&'static str),
    Failed(PeerError),
}

impl From<PeerError> for StepError {
    fn from(error: PeerError) -> Self {
        Self::Failed(error)
    }
}

impl From<CleanupError> for StepError {
    fn from(error: CleanupError) -> Self {
        match error {
            CleanupError::Vetoed(doubt) => Self::Wait(doubt.describe_wait()),
            CleanupError::Failed(error) => Self::Failed(error),
        }
    }
}

impl RepairRun<'_> {
    /// Loads the state of a running search, with the operator's consent to free data. A stored
    /// repair may have no such state. It then begins again, and only counts.
    pub(super) async fn load_search(&mut self, repair: Repair) -> Result<(), PeerError> {
        let Self { cx, .. } = *self;
        let started = self.row.started;
        match search_row(repair).read_sound(cx).await? {
            Some(search) if search.started == started => self.search = search,
            Some(_) | None => {
                self.row = RepairRow::new(started);
                self.search = SearchRow { started, ..SearchRow::default() };
            }
        }
        Ok(())
    }

    /// Takes the next step of a search. Returns false after the last one.
    pub(super) async fn take_search_step(&mut self, repair: Repair) -> Result<bool, StepError> {
        self.end_consent_after_loss(repair).await?;
        let row = self.row.clone();
        let search = self.search.clone();
        let reason = match self.search_next(repair).await {
            Ok(has_more) => return Ok(has_more),
            Err(StepError::Failed(error)) if is_database_failure(&error) => {
                return Err(error.into());
            }
            Err(error) if !self.search.may_free() => {
                note!("repair {}: cannot count all unclaimed data: {error:?}", repair.name());
                self.search.is_partial = true;
                if repair == Repair::BlockRefs {
                    // The restoring may be incomplete, too.
                    commit_local(self.cx, vec![request_restoration_op()]).await?;
                }
                return Ok(false);
            }
            Err(StepError::Wait(reason)) => reason,
            Err(StepError::Failed(PeerError::Unreachable | PeerError::Syncing)) => ABSENT_NODES,
            Err(failed @ StepError::Failed(_)) => return Err(failed),
        };
        let is_restoring = repair == Repair::BlockRefs && row.pass == REQUESTED_PASS;
        self.row = row;
        self.search = SearchRow { is_waiting: !is_restoring, ..search };
        Err(StepError::Wait(reason))
    }

    async fn search_next(&mut self, repair: Repair) -> Result<bool, StepError> {
        if std::mem::take(&mut self.search.is_waiting) {
            self.permit_freeing(Deletion::OrphanedData).await?;
        }
        if repair == Repair::Versions {
            self.drop_orphaned_data().await
        } else if repair == Repair::Uploads {
            self.drop_orphaned_uploads().await
        } else {
            self.repair_references().await
        }
    }

    /// A consent covers no later loss. For example, the operator declares the node lost that the
    /// repair has been waiting for, or restores a snapshot from the middle of a repair.
    async fn end_consent_after_loss(&mut self, repair: Repair) -> Result<(), PeerError> {
        let Some(consent) = &self.search.consent else { return Ok(()) };
        let own_loss = meta::LOSS.read_sound(self.cx).await?.and_then(|loss| loss.at);
        let any_loss = handled_loss_row().read_sound(self.cx).await?;
        let has_lost_rows = own_loss.max(any_loss) > Some(self.search.started);
        if has_lost_rows || *consent != Consent::read_present(self.cx).await {
            note!("repair {}: only counting from now on, because of a new loss", repair.name());
            self.search.consent = None;
        }
        Ok(())
    }

    /// Without an agreed time, no data would count as old, and the search would end without
    /// checking any.
    pub(super) fn require_agreed_time(&self) -> Result<(), StepError> {
        match self.cx.view().agreed_time(self.cx.now()) {
            Some(_) => Ok(()),
            None => Err(StepError::Wait(NO_AGREED_TIME)),
        }
    }

    /// The only source of permits for the searches. `None` if this one only counts.
    pub(super) async fn permit_freeing(
        &mut self,
        deletion: Deletion,
    ) -> Result<Option<Permit>, StepError> {
        if !self.search.may_free() {
            return Ok(None);
        }
        match veto::request_permit(self.cx, deletion, Scope::Cluster).await {
            // If the repair waited, the mere acceptance of the loss would free the data.
            Err(CleanupError::Vetoed(Doubt::Loss)) if !self.search.is_confirmed => {
                self.search.consent = None;
                Ok(None)
            }
            Err(error) => Err(error.into()),
            Ok(permit) => {
                // Check the consent again, because an absent node may have been forgotten since the
                // beginning of this step, and its objects may need the data.
                let present = Consent::read_present(self.cx).await;
                self.search.consent.take_if(|consent| *consent != present);
                Ok(self.search.may_free().then_some(permit))
            }
        }
    }
}
