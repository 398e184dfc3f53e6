//! Values that were set for all nodes. Each is a setting of the cluster, so anti-entropy brings it to a node that was off.
//! A node adopts it unless its own value is newer.

use mews_base::time::{Stamp, Timestamp};
use mews_cluster::{effect::PeerError, task::Cx};
use mews_domain::{
    certificate::{name_from_key, row_key},
    pager::Pager,
};
use mews_store::{
    Batch, Op, Table,
    table::{self, access::SettingRow, key},
};

use super::{Variable, store_value};
use crate::{commit_local, get_value};

/// The prefix of the keys of these settings. The name of the variable follows.
const PREFIX: &str = "variable/";

/// When the variable was last set for all nodes, as far as this node knows.
pub(super) async fn read_stamp(cx: &Cx, variable: Variable) -> Result<Stamp, PeerError> {
    let value = get_value(cx, Table::Setting, &row_key(PREFIX, variable.name())).await?;
    let row: Option<SettingRow> = table::decode_optional(Table::Setting, value)?;
    Ok(row.unwrap_or_default().document.at)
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
    let ops = vec![Op::merge(row_key(PREFIX, variable.name()), &row)];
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
    let mut pager = Pager::local(cx, Table::Setting, key::prefix_range(row_key(PREFIX, "")));
    while let Some((key, row)) = pager.next_row().await? {
        let SettingRow { document } = table::decode(Table::Setting, &row)?;
        let mut tuning = cx.view().config.tuning;
        // A name or value of a later release waits for the upgrade of this node.
        if let Some((name, value)) = name_from_key(PREFIX, &key).zip(document.value)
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
