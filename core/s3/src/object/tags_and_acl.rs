//! Reads and updates an object's *attributes*: its tags and ACL, which change without a new
//! version.

use mews_base::time::Timestamp;
use mews_cluster::{quorum, task::Cx};
use mews_domain::object::row;
use mews_store::{
    Guard, ObjectReply, Table,
    table::{
        self,
        lock::Lock,
        object::{MutableAttrs, ObjectRow, Tags, VersionSlot},
    },
};

use super::get;
use crate::{
    call::{Response, S3Call},
    error::{Code, S3Error, no_such_bucket},
    object::version,
    quota::QuotaCheck,
    request::tagging::{OBJECT_TAGS_MAX, parse_tags, to_xml},
};

/// Rewrites the row of the object's current version with other attributes, and returns it. `tags`
/// are those of the request's document. If a newer version has replaced it since the read, that
/// version wins, as if the attributes had been set before.
///
/// The batch has a deadline, because a tombstone that replaced the version may be collected a day
/// later. The row would then restore the deleted object.
pub(crate) async fn update_attrs(
    cx: &Cx,
    call: &S3Call,
    tags: Option<&Tags>,
    change: impl FnOnce(&mut MutableAttrs, Timestamp),
) -> Result<ObjectRow, S3Error> {
    let view = cx.view();
    let target = call.target();
    let (read_at, mut stored) = match &call.object {
        Some(object) => (object.read_at, object.stored.clone()),
        None => {
            (cx.now().wall, get::read_authorized_with_tags(cx, call, &target, true, tags).await?)
        }
    };
    let deadline = read_at.after(view.config.tombstone_delay / 2);
    let mut row_key = target.row_key.clone();
    if let Some(version) = target.version {
        // The object row has the attributes of this version only while it is the current one.
        match row::read(cx, &target, true).await? {
            Some(current) if current.row.version == stored.row.version => stored = current,
            Some(_) | None => row_key = target.version_key(version),
        }
    }
    let mut attrs = stored.row.attrs.clone();
    change(&mut attrs, cx.now().wall);
    call.access(cx).check_may_share(&stored.row.attrs, &attrs)?;
    if tags.is_some_and(|tags| !tags.is_empty()) {
        QuotaCheck::load(cx, call).await?.check_metadata(cx).await?;
    }
    // The row that keeps the version may be locked. It only takes attributes from a row with a
    // lock.
    let is_locked =
        call.bucket().row.lock.value.is_some() && stored.row.slot == Some(VersionSlot::Id);
    let lock = stored.row.lock.or(is_locked.then(Lock::default));
    let row = ObjectRow { attrs, lock, ..stored.row };
    let found = ObjectReply { row: table::encode(&row), inline: stored.inline, blocks: Vec::new() };
    let ops = quorum::build_object_ops(cx, target.position, &row_key, &found).await?;
    let guards =
        vec![call.bucket().exists_guard(view, target.position), Guard::Before { deadline }];
    match row::write_lifting_seal(cx, &target, &row.content, guards, &ops).await? {
        Ok(()) => Ok(row),
        Err(guard) if guard.checks_row_in(Table::Bucket) => {
            Err(no_such_bucket(&call.bucket().name))
        }
        Err(_) => Err(S3Error::new(
            Code::ServiceUnavailable,
            "The clocks of the nodes differ by hours. Please synchronise them, and try again.",
        )),
    }
}

pub(crate) async fn get_object_tagging(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let target = call.target();
    let stored = get::read_authorized(cx, call, &target, false).await?;
    let response = Response::xml(200, to_xml(&stored.row.attrs.tags.value)?);
    Ok(version::add_read_id(response, &target, &stored.row))
}

pub(crate) async fn put_object_tagging(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let document = call.read_document(cx).await?;
    let row = set_object_tags(cx, call, parse_tags(&document, OBJECT_TAGS_MAX)?).await?;
    Ok(version::add_read_id(Response::empty(200), &call.target(), &row))
}

pub(crate) async fn delete_object_tagging(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let row = set_object_tags(cx, call, Tags::new()).await?;
    Ok(version::add_read_id(Response::empty(204), &call.target(), &row))
}

async fn set_object_tags(cx: &Cx, call: &S3Call, tags: Tags) -> Result<ObjectRow, S3Error> {
    let new = tags.clone();
    update_attrs(cx, call, Some(&tags), |attrs, now| attrs.tags.set(new, now)).await
}
