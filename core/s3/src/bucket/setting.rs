//! Bucket settings that clients read, replace and delete as one document.

use bytes::Bytes;
use mews_base::{id::Hash, time::Timestamp};
use mews_cluster::{quorum, task::Cx};
use mews_domain::bucket::find::RowSource;
use mews_domain::{
    bucket::{
        enforce_rules,
        find::ResolvedBucket,
        revision::{IF_REVISION_HEADER, REVISION_HEADER, compute_revision},
    },
    key::OPERATOR_ID,
};
use mews_store::table::{
    access::{BucketRow, Lww, SettingRow},
    key,
    merge::Row,
};
use serde::Serialize;

use crate::{
    call::{Response, S3Call},
    error::{Code, S3Error, no_such_bucket},
};

/// A bucket setting. [`get`], [`put`] and [`delete`] implement its three operations.
pub(crate) trait Setting {
    /// The stored value. The default means "not set".
    type Value: Clone + Default + PartialEq + Serialize;
    /// The row that contains the setting.
    type Row: SettingsRow;
    /// The name in the keys of [`SettingRow`].
    const NAME: &str = "";
    const PUT_STATUS: u16 = 200;
    /// A header field of the responses of GET and PUT.
    const RESPONSE_HEADER: Option<(&str, &str)> = None;
    /// Whether writes of objects depend on it ([`Guard::Rules`](mews_store::Guard::Rules)).
    const GUARDS_WRITES: bool = false;
    /// Whether a deletion gets a new stamp even if it finds no value. Otherwise, a failed PUT that
    /// only an absent node has could still publish or delete objects.
    const RENEWS_DELETION: bool = false;
    /// The error for a bucket without this setting. `None` prints the default value.
    const UNSET_ERROR: Option<(Code, &str)>;

    /// The register of the setting in its row.
    fn field_mut(row: &mut Self::Row) -> &mut Lww<Self::Value>;

    /// Parses and validates a document.
    fn parse(document: &[u8]) -> Result<Self::Value, S3Error>;

    /// Checks whether the row allows this value.
    fn check(_: &Self::Row, _: &Self::Value) -> Result<(), S3Error> {
        Ok(())
    }

    /// Checks whether the node's configuration allows this value.
    fn check_config(_: &Cx, _: &S3Call, _: &Self::Value) -> Result<(), S3Error> {
        Ok(())
    }

    /// Prints a value that is set as a document.
    fn to_xml(value: &Self::Value) -> Result<Bytes, S3Error>;
}

/// A row that contains bucket settings.
pub(crate) trait SettingsRow: Row {
    fn key(bucket: &ResolvedBucket, setting: &str) -> Vec<u8>;

    /// Returns the row to read or change, given the stored one.
    fn require_live(bucket: &ResolvedBucket, row: Option<Self>) -> Result<Self, S3Error>;

    /// The date for a change of a setting.
    fn change_time(&self, now: Timestamp) -> Timestamp {
        now
    }
}

impl SettingsRow for BucketRow {
    fn key(bucket: &ResolvedBucket, _: &str) -> Vec<u8> {
        bucket.id.0.to_vec()
    }

    fn require_live(bucket: &ResolvedBucket, row: Option<Self>) -> Result<Self, S3Error> {
        row.filter(|row| !row.deleted).ok_or_else(|| no_such_bucket(&bucket.name))
    }

    fn change_time(&self, now: Timestamp) -> Timestamp {
        self.next_rule_change_time(now)
    }
}

impl SettingsRow for SettingRow {
    fn key(bucket: &ResolvedBucket, setting: &str) -> Vec<u8> {
        key::setting(bucket.id, setting)
    }

    fn require_live(_: &ResolvedBucket, row: Option<Self>) -> Result<Self, S3Error> {
        Ok(row.unwrap_or_default())
    }
}

/// Reads a setting from a majority of the nodes. The client may want to change it, and this node's
/// copy may lag behind.
pub async fn get<S: Setting>(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let bucket = call.bucket();
    let row = RowSource::for_reader(cx.view()).get_row(cx, &S::Row::key(bucket, S::NAME)).await?;
    let mut row = S::Row::require_live(bucket, row)?;
    let value = &S::field_mut(&mut row).value;
    if let (Some((code, message)), true) = (S::UNSET_ERROR, *value == S::Value::default()) {
        let unset = S3Error::new(code, message).detail("BucketName", &bucket.name);
        return add_revision(call, value, Err(unset));
    }
    add_revision(call, value, Ok(add_setting_header::<S>(Response::xml(200, S::to_xml(value)?))))
}

/// Tells `mews` and the console the revision of the value that they read. S3 clients get the
/// headers of AWS.
pub(super) fn add_revision(
    call: &S3Call,
    value: &impl Serialize,
    answer: Result<Response, S3Error>,
) -> Result<Response, S3Error> {
    if call.signer.as_ref().is_none_or(|signer| signer.id != OPERATOR_ID) {
        return answer;
    }
    let revision = compute_revision(value);
    match answer {
        Ok(response) => Ok(response.header(REVISION_HEADER, revision)),
        Err(error) => Err(error.header(REVISION_HEADER, revision)),
    }
}

/// Refuses to replace a value that the sender has not read. An equal value passes, because it may
/// be the request's own write.
pub(super) fn check_revision<T: PartialEq + Serialize>(
    call: &S3Call,
    stored: &T,
    new: &T,
) -> Result<(), S3Error> {
    let Some(read) = call.request.header(IF_REVISION_HEADER) else { return Ok(()) };
    if stored == new || read == compute_revision(stored).as_bytes() {
        return Ok(());
    }
    let message = "The setting has changed since it was read. Read it again, and repeat the edit.";
    Err(S3Error::new(Code::PreconditionFailed, message).detail("Condition", IF_REVISION_HEADER))
}

pub async fn put<S: Setting>(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let document = call.read_document(cx).await?;
    store_setting::<S>(cx, call, S::parse(&document)?).await?;
    Ok(add_setting_header::<S>(Response::empty(S::PUT_STATUS)))
}

fn add_setting_header<S: Setting>(response: Response) -> Response {
    match S::RESPONSE_HEADER {
        Some((name, value)) => response.header(name, value),
        None => response,
    }
}

pub async fn delete<S: Setting>(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    store_setting::<S>(cx, call, S::Value::default()).await?;
    Ok(Response::empty(204))
}

/// The bucket's row, for a request that [only reads](RowSource::for_reader).
pub(crate) async fn read_bucket_row(cx: &Cx, call: &S3Call) -> Result<BucketRow, S3Error> {
    let bucket = call.bucket();
    BucketRow::require_live(
        bucket,
        RowSource::for_reader(cx.view()).get_row(cx, &bucket.id.0).await?,
    )
}

/// Changes the bucket's row. Once this returns, every reachable node has the change.
pub(crate) async fn edit_bucket(
    cx: &Cx,
    call: &S3Call,
    change: impl Fn(&mut BucketRow) -> Result<(), S3Error>,
) -> Result<(), S3Error> {
    let bucket = call.bucket();
    let live = |row| BucketRow::require_live(bucket, row);
    let edited = quorum::edit_access_row(cx, &bucket.id.0, live, change).await?;
    edited.map(drop).ok_or_else(S3Error::aborted)
}

/// Once this returns, every reachable node has the new value, or that of a concurrent request.
pub(super) async fn store_setting<S: Setting>(
    cx: &Cx,
    call: &S3Call,
    value: S::Value,
) -> Result<(), S3Error> {
    S::check_config(cx, call, &value)?;
    let bucket = call.bucket();
    let now = cx.now().wall;
    let live = |row| S::Row::require_live(bucket, row);
    let mut written_at = None;
    let change = |row: &mut S::Row| {
        S::check(row, &value)?;
        let date = if S::GUARDS_WRITES { row.change_time(now) } else { now };
        let field = S::field_mut(row);
        check_revision(call, &field.value, &value)?;
        // The edit may repeat this change. If a concurrent request has replaced the value by then,
        // that request counts as the later one. Setting the value again would end in a conflict.
        let is_replaced = written_at.is_some_and(|written_at| field.at > written_at);
        // A revision that still matches shows that the edit is missing, whatever came in between.
        if !is_replaced || call.request.header(IF_REVISION_HEADER).is_some() {
            field.set(value.clone(), date);
            if S::RENEWS_DELETION && value == S::Value::default() {
                field.renew(date);
            }
            written_at = Some(field.at);
        }
        Ok(())
    };
    let key = S::Row::key(bucket, S::NAME);
    let row =
        quorum::edit_access_row(cx, &key, live, change).await?.ok_or_else(S3Error::aborted)?;
    if S::GUARDS_WRITES {
        enforce_rules(cx, (bucket.id, &bucket.row), key, &row).await?;
    }
    Ok(())
}

/// The ID of the rule with this number in a document. A missing one is derived from both, so that
/// the same document always gets the same IDs.
pub(super) fn rule_id(sent: Option<&str>, document: &[u8], number: u64) -> String {
    let derive = || hex::encode(&Hash::of(&[&number.to_be_bytes(), document].concat()).0[..8]);
    sent.filter(|id| !id.is_empty()).map_or_else(derive, str::to_owned)
}
