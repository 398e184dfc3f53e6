//! `ListLostObjects`: the objects that no reachable node can serve, and the reasons why the list
//! may be incomplete.

use mews_admin_api::{
    api::{self, LostListRequest},
    node_names::NodeNames,
};
use mews_cluster::{
    node::status::Status,
    problem::{code, format_id},
    task::Cx,
};
use mews_job::block::lost::{self, Loss, LostPage, SearchArea};
use mews_store::table::key;

use crate::{cluster, error::AdminError, record_pages::check_key_length, row, undo};

pub(super) async fn list_objects(
    cx: &Cx,
    request: Option<LostListRequest>,
) -> Result<api::ListLostObjectsResponse, AdminError> {
    let LostListRequest { bucket_id, prefix, after } = request.unwrap_or_default();
    let from = row::parse_after(after)?;
    if !cx.view().has_role() || cx.view().recovering {
        return Err(AdminError::invalid(
            "this node has no role or is catching up, so it may not know all buckets; retry later, \
             or use --admin with another node",
        ));
    }
    let area = select_area(cx, bucket_id.as_deref(), prefix.as_deref()).await?;
    let is_first = from.is_empty();
    let began = cx.now().mono;
    let page = lost::list_lost(cx, area, from).await?;
    // Millions of objects may be lost, and the offers should at most double the time of their
    // listing.
    let undo_time = if is_first || page.next.is_none() {
        undo::RESCUE_TIME
    } else {
        cx.now().mono.since(began).min(undo::RESCUE_TIME)
    };
    // No undo reaches into a bucket without a row.
    let reachable = page.objects.iter().filter(|(_, loss)| *loss != Loss::Bucket);
    let names: Vec<_> = reachable.map(|(name, _)| name.clone()).collect();
    let undo = undo::find_offers(cx, &names, undo_time).await;
    let status = cluster::read_status(cx).await;
    let holders = status.list_storage_nodes().into_iter().chain(status.former_holders());
    let mut unasked = page.failed_nodes.clone();
    unasked.extend(holders.filter(|node| !status.is_up(*node)));
    let doubts = list_doubts(&status, &page);
    let objects = page.objects.into_iter().map(|(name, loss)| api::LostObject {
        bucket: name.bucket,
        key: name.key,
        version_id: name.version.map(|version| version.to_string()),
        missing: match loss {
            Loss::Blocks => "blocks".to_owned(),
            Loss::List => "list".to_owned(),
            Loss::Bucket => api::LostObject::MISSING_BUCKET.to_owned(),
        },
    });
    Ok(api::ListLostObjectsResponse {
        objects: objects.collect(),
        checked: page.checked,
        unreachable_nodes: unasked.iter().map(ToString::to_string).collect(),
        doubts,
        undo,
        thousandths: page.next.as_deref().map_or(1000, key::thousandths_before),
        next: page.next.map(hex::encode),
    })
}

async fn select_area(
    cx: &Cx,
    bucket_id: Option<&str>,
    prefix: Option<&str>,
) -> Result<SearchArea, AdminError> {
    let Some(bucket_id) = bucket_id else {
        return match prefix {
            None => Ok(SearchArea::of_cluster(cx)),
            Some(_) => Err(AdminError::invalid("`prefix` needs `bucketId`")),
        };
    };
    let id = row::parse_bucket_id(bucket_id)?;
    let prefix = check_key_length("prefix", prefix.unwrap_or_default())?;
    // A quorum confirms the row, because this node alone may not know of the bucket's new shards.
    let bucket = mews_domain::bucket::get(cx, id).await?;
    Ok(SearchArea::of_bucket(id, &bucket, prefix))
}

/// An object is found by its row, so one whose row is lost or out of reach has no name any more.
fn list_doubts(status: &Status, page: &LostPage) -> Vec<String> {
    let mut doubts = Vec::new();
    if page.lacks_quorum {
        doubts.push(
            "Some data has no quorum, so recent objects may be unknown to the reachable nodes."
                .to_owned(),
        );
    }
    if let Some(error) = &page.error {
        doubts.push(format!("Some objects could not be checked: {error}."));
    }
    let me = status.nodes.iter().find(|node| node.id == status.node);
    if page.has_unnamed && me.is_some_and(|me| me.is_catching_up()) {
        doubts.push("This node is catching up, and may not know all buckets.".to_owned());
    }
    let hiding = [code::DATA_LOSS, code::RECENT_WRITES_LOST, code::DAMAGED_ROWS, code::HELD_ROWS];
    let names = NodeNames::from_status(status);
    for problem in status.list_problems() {
        if let Some(node) = problem.node.filter(|_| hiding.iter().any(|code| problem.is(*code))) {
            doubts.push(names.replace_ids(&format!(
                "{} has the problem {}, which may hide objects; see `mews status`.",
                format_id(node),
                problem.code
            )));
        }
    }
    doubts
}
