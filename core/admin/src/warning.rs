//! Warnings that do not end by themselves: the objects that a node holds back, and the operator's
//! answers.

use mews_admin_api::api::{self, Confirmation, HeldListRequest, HeldObstacle, Warning};
use mews_cluster::task::Cx;
use mews_domain::clock;
use mews_job::{
    facts::offload_progress,
    returning::{held_rows, visibility::Obstacle},
    watch,
};

use crate::{error::AdminError, recovery, row, unclaimed::DISCARD_ADVICE};

pub(super) async fn confirm_warning(
    cx: &Cx,
    request: Confirmation,
) -> Result<api::LocalConfirmNodeWarningResponse, AdminError> {
    let message = match request.warning {
        Warning::Clock => {
            clock::confirm_clock(cx).await?;
            "The node trusts its clock.".to_owned()
        }
        Warning::Loss => {
            recovery::check_declarations_saved(cx).await?;
            match watch::confirm_loss(cx).await? {
                true => "The node no longer reports the loss.".to_owned(),
                false => "The node knows of no loss.".to_owned(),
            }
        }
        // The operator has not seen the rows that are yet to be held back.
        Warning::Deletion
            if cx.view().recovering || offload_progress::has_unjudged_rows(cx).await? =>
        {
            return Err(AdminError::invalid(
                "this node is still comparing its rows, and may hold back more; retry when all \
                 nodes are up and the number in `mews status` stays the same",
            ));
        }
        Warning::Deletion => format!(
            "Rows that were held back and are deleted now: {}. {DISCARD_ADVICE}",
            held_rows::discard_rows(cx).await?
        ),
    };
    // The next status must not show it any more.
    watch::run(cx).await?;
    Ok(api::LocalConfirmNodeWarningResponse { message })
}

pub(super) async fn list_held(
    cx: &Cx,
    request: Option<HeldListRequest>,
) -> Result<api::LocalListHeldObjectsResponse, AdminError> {
    let from = row::parse_after(request.unwrap_or_default().after)?;
    let page = held_rows::list_held(cx, &from).await?;
    Ok(api::LocalListHeldObjectsResponse {
        rows: held_rows::count_rows(cx).await?,
        objects: page.objects.into_iter().map(describe_held).collect(),
        present: page.present,
        next: page.next.map(hex::encode),
    })
}

fn describe_held(held: held_rows::HeldObject) -> api::HeldObject {
    let held_rows::HeldObject { name, export_name, obstacle } = held;
    api::HeldObject {
        bucket: name.bucket,
        key: name.key,
        version_id: name.version.map(|version| version.to_string()),
        upload_id: name.upload.map(|upload| upload.to_string()),
        obstacle: obstacle.map(|obstacle| match obstacle {
            Obstacle::Replaced => HeldObstacle::Replaced,
            Obstacle::Deleted => HeldObstacle::Deleted,
            Obstacle::BucketDeleted => HeldObstacle::BucketDeleted,
            Obstacle::BucketResharded => HeldObstacle::BucketResharded,
            Obstacle::DataDropped => HeldObstacle::DataDeleted,
        }),
        export_bucket: name.upload.is_none().then_some(export_name),
    }
}
