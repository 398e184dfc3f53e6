//! Values that were set for all nodes. Each is a setting of the cluster, so anti-entropy brings it
//! to a node that was off. A node adopts it unless its own value is newer.

use mews_base::time::{Stamp, Timestamp};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::{bucket::find::RowSource, setting::ClusterSetting};
use mews_store::{
    Batch, Op,
    table::{access::SettingRow, names::SettingPrefix},
};

use super::{Variable, store_value};
use crate::rows::commit_local;

const SHARED_VALUES: ClusterSetting<str> =
    ClusterSetting::new(SettingPrefix::Variable, "variables");

/// When the variable was last set for all nodes, as far as this node knows.
pub(super) async fn read_stamp(cx: &Cx, variable: Variable) -> Result<Stamp, PeerError> {
    Ok(SHARED_VALUES.read_row(cx, RowSource::Local, variable.name()).await?.document.at)
}

/// Stores a valid value for all nodes. It needs no quorum: one of two nodes may be off.
pub async fn share_value(
    cx: &Cx,
    variable: Variable,
    value: String,
    set_at: Timestamp,
) -> Result<(), PeerError> {
    let view = cx.view();
    let mut row = SettingRow::default();
    row.document.at = Stamp::later_than(set_at, read_stamp(cx, variable).await?);
    row.document.value = Some(value);
    let ops = vec![Op::merge(SHARED_VALUES.key(variable.name()), &row)];
    // This node may be off by the time the missing one returns.
    let others =
        view.ring.members().iter().filter(|node| **node != view.node && view.is_up(**node));
    let commits: Vec<_> =
        others.map(|node| (node, cx.commit(*node, Batch::new(set_at, ops.clone())))).collect();
    commit_local(cx, ops).await?;
    for (node, commit) in commits {
        if let Err(error) = commit.await {
            log::debug!("node {node} gets {} with its next sync: {error}", variable.name());
        }
    }
    Ok(())
}

/// Applies the values that this node has missed.
pub async fn adopt_shared_values(cx: &Cx) -> Result<(), PeerError> {
    let mut rows = SHARED_VALUES.list(cx, RowSource::Local);
    while let Some((name, SettingRow { document })) = rows.next_row().await? {
        let mut tuning = cx.view().config.tuning;
        // A name or value of a later release waits for the upgrade of this node.
        if let Some(value) = document.value
            && let Ok(variable) = Variable::from_name(&name)
            && variable.set_in(&mut tuning, &value).is_ok()
        {
            let stamp = |own| (document.at > own).then_some(document.at);
            if store_value(cx, variable, &value, stamp).await?.is_some() {
                log::info!("{name} is now {value}, as set for all nodes");
            }
        }
    }
    Ok(())
}
