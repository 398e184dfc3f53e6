//! The lines of the plans that restore or discard the objects that a node holds back.

use mews_admin_api::{
    api::{HeldObject, LocalListHeldObjectsResponse as HeldPage},
    call::Call,
};
use mews_base::id::NodeId;
use mews_cluster::{problem::format_id, task::Cx};

use super::objects::{DISCARDED, Listing, NodeRequest, RESTORED};
use crate::error::AdminError;

pub(super) async fn fetch_page(cx: &Cx, node: NodeId) -> Result<HeldPage, AdminError> {
    NodeRequest::new(node, Call::ListHeldObjects, ()).send(cx).await
}

/// The lines of the plan, and its result.
pub(super) fn describe_restoration(node: NodeId, page: &HeldPage) -> (Vec<String>, &'static str) {
    let command = format_command(node);
    let rest = format!("There are more; {command} lists them all.");
    let restored = list_with_unnamed(page, |it| it.obstacle.is_none());
    let blocked = list_objects(page, |it| it.obstacle.is_some());
    let mut lines = Vec::new();
    if !restored.names.is_empty() || restored.has_more {
        lines.extend(restored.describe(RESTORED.to_owned(), &rest));
    }
    if !blocked.names.is_empty() {
        let heading = format!(
            "These objects stay held, because the other nodes have replaced or deleted them, their \
             bucket or their data. {command} shows how to bring them back:"
        );
        lines.extend(blocked.describe(heading, &rest));
    }
    lines.extend(describe_present(page));
    let returns_objects = page.next.is_some() || page.objects.len() > blocked.names.len();
    if returns_objects {
        (lines, "The objects are being restored.")
    } else {
        (lines, "The other held data is being handed over.")
    }
}

/// The lines of the plan, and the identity of the data that it gives up.
pub(super) fn describe_discard(node: NodeId, page: &HeldPage) -> (Vec<String>, Vec<String>) {
    let command = format_command(node);
    let all = list_with_unnamed(page, |_| true);
    let mut lines = Vec::new();
    if !all.names.is_empty() || all.has_more {
        let rest = format!("There are more; {command} lists them all.");
        lines.extend(all.describe(DISCARDED.to_owned(), &rest));
    }
    // Advise an export also if there are more pages. The references of one large object can fill
    // the first page, which then lists no object.
    if page.next.is_some() || page.objects.iter().any(|it| it.export_bucket.is_some()) {
        lines.push(format!("To keep them, export them first; {command} shows how."));
    }
    lines.extend(describe_present(page));
    (lines, all.identify())
}

fn format_command(node: NodeId) -> String {
    format!("`mews node held --node {}`", format_id(node))
}

fn list_objects(page: &HeldPage, is_listed: fn(&HeldObject) -> bool) -> Listing {
    let objects = page.objects.iter().filter(|it| is_listed(it));
    let names = objects.map(|it| format!("{}/{}", it.bucket, it.key)).collect();
    Listing { names, has_more: page.next.is_some(), count: page.rows }
}

fn list_with_unnamed(page: &HeldPage, is_listed: fn(&HeldObject) -> bool) -> Listing {
    let mut listing = list_objects(page, is_listed);
    if page.rows > page.objects.len() as u64 + page.present {
        listing.names.push("(and data whose objects only other nodes can name)".to_owned());
    }
    listing
}

fn describe_present(page: &HeldPage) -> Option<String> {
    let line = "Held objects that the store already has with the same contents are not listed.";
    (page.present > 0).then(|| line.to_owned())
}

#[cfg(test)]
mod tests {
    use mews_admin_api::api::HeldObstacle;

    use super::*;

    const NODE: NodeId = NodeId([1; 32]);

    fn build_page(obstacles: &[Option<HeldObstacle>], present: u64) -> HeldPage {
        let build_object = |(obstacle, number): (&Option<HeldObstacle>, u8)| HeldObject {
            bucket: "b".to_owned(),
            key: format!("k{number}"),
            version_id: None,
            upload_id: None,
            obstacle: obstacle.clone(),
            export_bucket: Some("b-held".to_owned()),
        };
        let objects = Vec::from_iter(obstacles.iter().zip(1..).map(build_object));
        HeldPage { rows: objects.len() as u64 + present, objects, present, next: None }
    }

    #[test]
    fn restoration_promises_only_the_objects_that_return() {
        let (lines, result) =
            describe_restoration(NODE, &build_page(&[Some(HeldObstacle::Replaced), None], 0));
        assert_eq!([&lines[0], &lines[1], &lines[3]], [RESTORED, "  b/k2", "  b/k1"]);
        assert!(lines[2].starts_with("These objects stay held"), "{lines:?}");
        assert_eq!(result, "The objects are being restored.");

        let (lines, result) =
            describe_restoration(NODE, &build_page(&[Some(HeldObstacle::Deleted)], 0));
        assert!(lines[0].starts_with("These objects stay held"), "{lines:?}");
        assert_eq!(result, "The other held data is being handed over.");
    }

    #[test]
    fn discard_advises_the_export_unless_the_store_has_the_objects() {
        let (lines, _) = describe_discard(NODE, &build_page(&[Some(HeldObstacle::Deleted)], 0));
        assert!(lines[2].starts_with("To keep them, export them first"), "{lines:?}");
        let (lines, _) = describe_discard(NODE, &build_page(&[], 2));
        assert_eq!(lines, Vec::from_iter(describe_present(&build_page(&[], 2))));
    }

    #[test]
    fn discard_advises_the_export_if_only_later_pages_can_have_objects() {
        let page = HeldPage { rows: 300, next: Some("more".to_owned()), ..build_page(&[], 0) };
        let (lines, _) = describe_discard(NODE, &page);
        assert!(lines.iter().any(|line| line.starts_with("To keep them, export")), "{lines:?}");
    }
}
