//! The problems, and the differences between the options of nodes, that the operator has accepted.

use std::{collections::BTreeMap, time::Duration};

use mews_base::id::NodeId;
use mews_cluster::{
    flow::{Either, either},
    node::status::Status,
    options::Differences,
    task::{Cx, Reason},
};
use mews_domain::{self as domain, bucket::find::RowSource, setting::ClusterSetting};
use mews_store::table::{access::SettingRow, names::SettingPrefix};
use serde::{Serialize, de::DeserializeOwned};

use crate::{cluster, error::AdminError};

/// [`Differences`], with the IDs of nodes as text.
type Document = BTreeMap<String, BTreeMap<String, Option<String>>>;

const DIFFERENCES: ClusterSetting<Document> =
    ClusterSetting::new(SettingPrefix::AcceptedDifferences, "accepted differences");

/// The accepted problems, oldest first: the name of each, and its extent.
pub(super) const PROBLEMS: ClusterSetting<Vec<(String, String)>> =
    ClusterSetting::new(SettingPrefix::AcceptedProblems, "accepted problems");

/// Bounds that row. The oldest acceptance is forgotten first, and its problem is then reported
/// again.
const PROBLEMS_MAX: usize = 200;

/// A problem that the operator accepts; see
/// [`Problem::acceptable`](mews_cluster::problem::Problem::acceptable).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Acceptance {
    pub problem: String,
    pub extent: String,
}

/// The health must not wait for a disk that hangs.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Adds the acceptances to a status that has something to accept.
pub(super) async fn add_accepted(cx: &Cx, status: &mut Status) {
    if !status.find_differences().is_empty() {
        for (name, values) in read_for_status(cx, &DIFFERENCES).await {
            let values = values.into_iter();
            let values = values.filter_map(|(node, value)| Some((NodeId::from_hex(&node)?, value)));
            status.accepted_differences.insert(name, values.collect());
        }
    }
    if status.list_all_problems().iter().any(|problem| problem.extent.is_some()) {
        status.accepted_problems.extend(read_for_status(cx, &PROBLEMS).await);
    }
}

/// Reads this node's copy, so it needs no quorum. If that fails, the setting counts as empty.
///
/// No write reaches a node without a role, so such a node first asks the others.
pub(super) async fn read_for_status<T>(cx: &Cx, setting: &ClusterSetting<T>) -> T
where
    T: Serialize + DeserializeOwned + Default,
{
    if !cx.view().has_role() && cx.view().ring.version() > 0 {
        match read_in_time(cx, setting, RowSource::Quorum).await {
            Ok(document) => return document,
            Err(error) => log::debug!("cannot ask the other nodes for a setting: {error}"),
        }
    }
    read_in_time(cx, setting, RowSource::Local).await.unwrap_or_else(|error| {
        log::warn!("cannot read a setting for the status: {error}");
        T::default()
    })
}

async fn read_in_time<T>(
    cx: &Cx,
    setting: &ClusterSetting<T>,
    source: RowSource,
) -> Result<T, String>
where
    T: Serialize + DeserializeOwned + Default,
{
    let read = Box::pin(setting.get(cx, source, ""));
    let timeout = cx.sleep(READ_TIMEOUT, Reason("a setting for the status is being read"));
    match either(read, timeout).await {
        Either::Left(Ok(document)) => Ok(document.unwrap_or_default()),
        Either::Left(Err(error)) => Err(error.to_string()),
        Either::Right(()) => Err("the database does not answer".to_owned()),
    }
}

pub(super) async fn accept_problem(cx: &Cx, acceptance: &Acceptance) -> Result<(), AdminError> {
    let entry = (acceptance.problem.clone(), acceptance.extent.clone());
    let now = cx.now().wall;
    let change = |row: &mut SettingRow| -> Result<(), AdminError> {
        let mut accepted = PROBLEMS.parse(row)?.unwrap_or_default();
        if !accepted.contains(&entry) {
            accepted.retain(|(problem, _)| *problem != acceptance.problem);
            accepted.push(entry.clone());
            accepted.drain(..accepted.len().saturating_sub(PROBLEMS_MAX));
            PROBLEMS.set(row, Some(&accepted), now);
        }
        Ok(())
    };
    let edited = PROBLEMS.edit(cx, "", change).await?;
    let contended = || domain::Error::Contended("accepted problems".to_owned()).into();
    edited.map(drop).ok_or_else(contended)
}

pub(super) async fn accept_differences(
    cx: &Cx,
    differences: &Differences,
) -> Result<(), AdminError> {
    let status = cluster::read_status(cx).await;
    let is_known = |id: &str| NodeId::from_hex(id).is_some_and(|id| status.find_node(id).is_some());
    let now = cx.now().wall;
    let change = |row: &mut SettingRow| -> Result<(), AdminError> {
        let before = DIFFERENCES.parse(row)?;
        let mut document = before.clone().unwrap_or_default();
        for (name, values) in differences {
            let accepted = document.entry(name.clone()).or_default();
            // A node that is off keeps its accepted value.
            accepted.retain(|node, _| is_known(node));
            accepted.extend(values.iter().map(|(node, value)| (node.to_string(), value.clone())));
        }
        if before.as_ref() != Some(&document) {
            DIFFERENCES.set(row, Some(&document), now);
        }
        Ok(())
    };
    let edited = DIFFERENCES.edit(cx, "", change).await?;
    let contended = || domain::Error::Contended("accepted differences".to_owned()).into();
    edited.map(drop).ok_or_else(contended)
}
