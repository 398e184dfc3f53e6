//! The warning about a bucket that a restore has not finished, and the answer that keeps the
//! bucket as it is.
//!
//! The only record of such a restore is its [marks](mark). No node can tell whether the restore
//! is still running, and the bucket is incomplete either way, so all texts hold for both cases.

use std::collections::BTreeSet;

use mews_base::{
    id::BucketId,
    time::{Stamp, Timestamp},
};
use mews_cluster::{
    effect::PeerError,
    flow::{Either, either},
    node::status::Status,
    problem::{Problem, REPORTED_MAX, Subject, code},
    task::{Cx, Reason},
};
use mews_domain::{
    Error,
    bucket::{alias, find::RowSource, mark},
    key,
    pager::{Pager, ScanSource},
};
use mews_store::{
    Table,
    table::{
        self,
        access::{AliasRow, BucketRow, RESTORE_MARK_PREFIX},
        key::prefix_range,
    },
};

use crate::{
    backup::LOCAL_READ_TIMEOUT,
    error::AdminError,
    remedy::{Operation, Plan},
};

pub(crate) struct UnfinishedBucket {
    id: BucketId,
    /// The first global alias that is no mark.
    alias: Option<String>,
    marks: Vec<String>,
    /// The stamps of the marks, which differ for each restore.
    stamps: BTreeSet<Stamp>,
}

impl UnfinishedBucket {
    fn from_row(id: BucketId, row: &BucketRow) -> Option<Self> {
        let marks = mark::list_row_marks(id, row);
        if row.deleted || marks.is_empty() {
            return None;
        }
        Some(Self {
            id,
            alias: row.global_aliases().find(|name| !marks.contains(name)).map(str::to_owned),
            stamps: marks.iter().map(|name| row.aliases[*name].at).collect(),
            marks: marks.into_iter().map(str::to_owned).collect(),
        })
    }

    fn name(&self) -> String {
        self.alias.clone().unwrap_or_else(|| self.id.to_string())
    }

    fn find_start(&self) -> Option<Timestamp> {
        self.stamps.first().map(|stamp| stamp.wall())
    }
}

/// Needs no quorum, except on a node without a role, which has no copy of the buckets. A row that
/// cannot be decoded is skipped, because damage is a problem of its own.
async fn list_unfinished(cx: &Cx) -> Result<Vec<UnfinishedBucket>, PeerError> {
    let (scan, source) = if !cx.view().has_role() && cx.view().ring.version() > 0 {
        (ScanSource::Majority, RowSource::Quorum)
    } else {
        (ScanSource::Node(cx.view().node), RowSource::Local)
    };
    let mut aliases = Pager::new(cx, scan, Table::Alias, prefix_range(RESTORE_MARK_PREFIX));
    let mut ids = BTreeSet::new();
    while let Some((_, value)) = aliases.next_row().await? {
        if let Ok(alias) = table::decode::<AliasRow>(Table::Alias, &value) {
            ids.extend(alias.bucket.value);
        }
    }
    let mut buckets = Vec::new();
    for id in ids {
        if let Some(value) = source.get(cx, Table::Bucket, id.0.to_vec()).await?
            && let Ok(row) = table::decode::<BucketRow>(Table::Bucket, &value)
        {
            buckets.extend(UnfinishedBucket::from_row(id, &row));
        }
    }
    Ok(buckets)
}

/// Adds a problem for each unfinished bucket. Every node finds them by itself.
pub(crate) async fn add_problems(cx: &Cx, status: &mut Status) {
    let timeout = cx.sleep(LOCAL_READ_TIMEOUT, Reason("the marks of restores are being read"));
    let found = match either(Box::pin(list_unfinished(cx)), timeout).await {
        Either::Left(found) => found.map_err(|error| error.to_string()),
        Either::Right(()) => Err("the database does not answer".to_owned()),
    };
    let buckets = found.unwrap_or_else(|error| {
        log::warn!("cannot look for unfinished restores: {error}");
        Vec::new()
    });
    let mut problems = Vec::from_iter(buckets.iter().take(REPORTED_MAX).map(report_bucket));
    if buckets.len() > REPORTED_MAX
        && let Some(last) = problems.last_mut()
    {
        let further = buckets.len() - REPORTED_MAX;
        last.seen += &format!(" Further buckets with an unfinished restore: {further}.");
    }
    let own = status.node;
    if let Some(node) = status.nodes.iter_mut().find(|node| node.id == own) {
        node.problems.extend(problems);
    }
}

fn report_bucket(bucket: &UnfinishedBucket) -> Problem {
    let name = bucket.name();
    let seen = format!(
        "The restore of the bucket {name} has not finished, so objects may be missing from it."
    );
    let problem = code::UNFINISHED_RESTORE.report(Subject::Bucket(name), seen);
    Problem { is_local: true, ..problem.since(bucket.find_start()) }
}

/// `name` is the subject of the problem.
pub(crate) async fn find_bucket(
    cx: &Cx,
    name: &str,
) -> Result<Option<UnfinishedBucket>, PeerError> {
    Ok(list_unfinished(cx).await?.into_iter().find(|bucket| bucket.name() == name))
}

pub(crate) async fn plan_keeping(cx: &Cx, bucket: UnfinishedBucket) -> Result<Plan, AdminError> {
    let name = bucket.name();
    let UnfinishedBucket { id, alias, mut marks, stamps } = bucket;
    if alias.is_none() && !has_local_alias(cx, id).await? {
        return Err(AdminError::invalid(format!(
            "the bucket {id} has no name yet. Repeat the restore, or remove the bucket with `mews \
             bucket delete {id}`"
        )));
    }
    let mut lines = vec![format!(
        "The bucket {name} stays as it is. From its next run on, a backup takes the objects that \
         the bucket lacks for deleted, and erases them after its --keep. If the restore is still \
         running, wait for it instead."
    )];
    if marks.iter().any(|alias| mark::is_creation_mark(alias)) {
        let line = "The restore has not applied its last settings. Check the bucket's quotas, \
                    versioning, public access block and event notifications.";
        lines.push(line.to_owned());
    }
    if marks.iter().any(|alias| mark::is_access_mark(alias)) {
        lines.push("The bucket may lack its permissions; see `mews bucket allow`.".to_owned());
    }
    // Remove the access mark first. If a failure left only that mark, a later restore would grant
    // access to the bucket.
    mews_base::sort::by_key(&mut marks, |alias| !mark::is_access_mark(alias));
    let given_up = vec![format!("{id} {marks:?} {stamps:?}")];
    let plan = Plan::new(lines, Operation::RemoveMarks(id, marks), "The bucket is kept as it is.");
    Ok(Plan { loses_data: true, given_up, ..plan })
}

async fn has_local_alias(cx: &Cx, id: BucketId) -> Result<bool, PeerError> {
    let mut is_found = false;
    key::visit_all(cx, RowSource::Quorum, &mut |_, key| {
        is_found |= key.local_aliases(id).next().is_some()
    })
    .await?;
    Ok(is_found)
}

/// If this fails halfway, the remaining marks raise the same question again.
pub(crate) async fn remove_marks(cx: &Cx, id: BucketId, marks: &[String]) -> Result<(), Error> {
    for name in marks {
        match alias::remove_global(cx, id, name).await {
            // The restore has just removed this mark itself.
            Ok(()) | Err(Error::NoSuchAlias(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
