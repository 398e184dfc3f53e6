//! The calls that list the [records](crate::record) of buckets and objects for backups.

use std::collections::{BTreeMap, BTreeSet};

use mews_admin_api::api::{self, ErrorCode};
use mews_base::{
    date,
    id::{BucketId, VersionId},
};
use mews_cluster::{
    node::status::Status,
    problem::{Code, DataState, code},
    task::Cx,
};
use mews_domain::bucket::find::RowSource;
use mews_domain::{
    self as domain,
    bucket::setting::BucketSetting,
    data::{Target, Version},
    limits::KEY_MAX,
    object::manifest::Manifest,
    pager::Pager,
};
use mews_s3::{
    list::versions::{VersionCursor, read_version_page},
    object::version,
};
use mews_store::{
    Stored, Table,
    table::{
        self,
        access::{BucketRow, SettingRow},
        key,
        object::Content,
    },
};
use serde::Serialize;

use crate::{
    bucket::group_by_bucket,
    cluster,
    error::AdminError,
    history::change::set_target,
    import_origin::read_origins,
    json_body::encode_answer,
    query::AdminQuery,
    record::{describe_bucket, describe_object},
    row,
};

/// The most buckets or versions in a page.
pub(super) const PAGE_RECORDS_MAX: usize = 1000;

/// A page ends with the record that reaches this size. The largest record of an object has some 100
/// KiB.
const PAGE_BYTES_MAX: usize = 3 << 20;

/// The records of a page.
struct RecordPage<T> {
    records: Vec<T>,
    bytes: usize,
}

impl<T: Serialize> RecordPage<T> {
    fn new() -> Self {
        Self { records: Vec::new(), bytes: 0 }
    }

    fn push(&mut self, record: T) -> Result<(), AdminError> {
        self.bytes += encode_answer(&record)?.len();
        self.records.push(record);
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.records.len() >= PAGE_RECORDS_MAX || self.bytes >= PAGE_BYTES_MAX
    }
}

pub(super) async fn list_buckets(
    cx: &Cx,
    query: &AdminQuery,
) -> Result<api::ListBucketRecordsResponse, AdminError> {
    let after = query.get("after").map(|id| BucketId::from_hex(id).ok_or_else(row::invalid_after));
    let from = after.transpose()?.map_or_else(Vec::new, |id| key::successor(&id.0));
    let status = cluster::read_status(cx).await;
    let cluster_id = status.lineage.cluster();
    let cluster_id =
        cluster_id.ok_or_else(|| AdminError::unavailable("this node belongs to no cluster"))?;
    let (buckets, mut has_more) = read_bucket_rows(cx, from).await?;
    let settings = read_setting_rows(cx, &buckets).await?;
    let keys = domain::key::list_all(cx, RowSource::for_reader(cx.view())).await?;
    let mut keys = group_by_bucket(&keys);
    let mut page = RecordPage::new();
    for ((id, row), settings) in buckets.iter().zip(&settings) {
        if page.is_full() {
            has_more = true;
            break;
        }
        page.push(describe_bucket(*id, row, settings, keys.remove(id).unwrap_or_default())?)?;
    }
    let mut import_origins = BTreeMap::new();
    if query.is_set("showOrigins")? {
        let ids: Vec<_> = buckets.iter().take(page.records.len()).map(|(id, _)| *id).collect();
        import_origins = read_origins(cx, &ids).await?;
    }
    Ok(api::ListBucketRecordsResponse {
        import_origins,
        cluster_id: cluster_id.to_string(),
        time: date::to_iso8601(cx.now().wall),
        doubts: Some(list_doubts(cx, &status)),
        next: page.records.last().filter(|_| has_more).map(|last| last.id.clone()),
        buckets: page.records,
    })
}

/// A token for backups may not read the status, so it gets only these codes.
fn list_doubts(cx: &Cx, status: &Status) -> Vec<String> {
    // A skew of seconds is harmless.
    let lacks_time = cx.view().agreed_time(cx.now()).is_none();
    let mut problems = status.list_problems();
    let casts_doubt = |code: &Code| code.data != DataState::Sound;
    problems
        .retain(|it| it.kind().is_some_and(casts_doubt) || (lacks_time && it.is(code::CLOCK_SKEW)));
    let codes: BTreeSet<String> = problems.into_iter().map(|problem| problem.code).collect();
    codes.into_iter().collect()
}

/// The buckets of a page that begins at this row, and whether more follow.
async fn read_bucket_rows(
    cx: &Cx,
    from: Vec<u8>,
) -> Result<(Vec<(BucketId, BucketRow)>, bool), AdminError> {
    let source = RowSource::for_reader(cx.view()).to_scan(cx.view());
    let mut pager = Pager::new(cx, source, Table::Bucket, (from, None));
    let mut buckets = Vec::new();
    while let Some((id, value)) = pager.next_row().await? {
        let row: BucketRow = table::decode(Table::Bucket, &value)?;
        let Some(id) = BucketId::from_slice(&id).filter(|_| !row.deleted) else { continue };
        if buckets.len() == PAGE_RECORDS_MAX {
            return Ok((buckets, true));
        }
        buckets.push((id, row));
    }
    Ok((buckets, false))
}

/// For each bucket, its rows of [`Table::Setting`] by their names.
async fn read_setting_rows(
    cx: &Cx,
    buckets: &[(BucketId, BucketRow)],
) -> Result<Vec<BTreeMap<String, SettingRow>>, AdminError> {
    let mut settings = vec![BTreeMap::new(); buckets.len()];
    for setting in BucketSetting::ALL.into_iter().filter(|setting| setting.has_own_row()) {
        let name = setting.name();
        let keys = buckets.iter().map(|(id, _)| (Table::Setting, key::setting(*id, name)));
        let values = RowSource::for_reader(cx.view()).get_all(cx, keys.collect()).await?;
        for (rows, value) in settings.iter_mut().zip(values) {
            if let Some(value) = value {
                rows.insert(name.to_owned(), table::decode(Table::Setting, &value)?);
            }
        }
    }
    Ok(settings)
}

pub(super) async fn list_objects(
    cx: &Cx,
    query: &AdminQuery,
) -> Result<api::ListObjectRecordsResponse, AdminError> {
    let id = row::parse_bucket_id(query.require("bucketId")?)?;
    let prefix = check_key_length("prefix", query.get("prefix").unwrap_or_default())?;
    let after = query.get("after").map(|text| parse_cursor(text).ok_or_else(row::invalid_after));
    let after = after.transpose()?.unwrap_or_default();
    let limit = parse_limit(query)?;
    let skips_damaged = query.is_set("skipDamaged")?;
    let bucket = domain::bucket::get_for_reader(cx, id).await?;
    set_target(cx, id, &bucket, "");
    let (listed, mut has_more) =
        read_version_page(cx, (id, &bucket), prefix, &after, limit).await?;
    let mut page = RecordPage::new();
    let mut damaged = Vec::new();
    let mut last = None;
    for version in &listed {
        if page.is_full() {
            has_more = true;
            break;
        }
        let key = &version.cursor.key;
        match &version.row {
            Stored::Sound(row) => page.push(describe_object(key, row, &bucket))?,
            Stored::Damaged if skips_damaged => {
                damaged.push(String::from_utf8_lossy(key).into_owned())
            }
            // A caller that does not look for skipped keys would take the object for deleted.
            Stored::Damaged => return Err(damaged_record_error(key)),
        }
        last = Some(&version.cursor);
    }
    let next = last.filter(|_| has_more).map(format_cursor);
    Ok(api::ListObjectRecordsResponse { versions: page.records, damaged, next })
}

fn damaged_record_error(key: &[u8]) -> AdminError {
    AdminError::unavailable(format!(
        "the record of the object {:?} is damaged; see `mews status`, or upload or delete the \
         object",
        String::from_utf8_lossy(key)
    ))
}

fn parse_limit(query: &AdminQuery) -> Result<usize, AdminError> {
    let limit = query.get("limit").map_or(Some(PAGE_RECORDS_MAX), |text| text.parse().ok());
    limit.filter(|limit| (1..=PAGE_RECORDS_MAX).contains(limit)).ok_or_else(|| {
        AdminError::invalid(format!("`limit` must be a number from 1 to {PAGE_RECORDS_MAX}"))
    })
}

pub(super) fn check_key_length<'a>(parameter: &str, key: &'a str) -> Result<&'a [u8], AdminError> {
    if key.len() > KEY_MAX {
        return Err(AdminError::invalid(format!("`{parameter}` is longer than {KEY_MAX} bytes")));
    }
    Ok(key.as_bytes())
}

fn format_cursor(VersionCursor { key, rank }: &VersionCursor) -> String {
    let rank = rank.map(|rank| format!(".{rank}"));
    hex::encode(key) + &rank.unwrap_or_default()
}

fn parse_cursor(text: &str) -> Option<VersionCursor> {
    let (key, rank) = match text.split_once('.') {
        Some((key, rank)) => (key, Some(VersionId::from_hex(rank)?)),
        None => (text, None),
    };
    let key = hex::decode(key).ok().filter(|key| (1..=KEY_MAX).contains(&key.len()))?;
    Some(VersionCursor { key, rank })
}

pub(super) async fn list_parts(
    cx: &Cx,
    query: &AdminQuery,
) -> Result<api::ListObjectPartsResponse, AdminError> {
    let id = row::parse_bucket_id(query.require("bucketId")?)?;
    let key = query.require("key")?;
    let version = Version::parse(query.require("versionId")?)
        .ok_or_else(|| AdminError::invalid("versionId: expected a version ID, or `null`"))?;
    // A key in transit keeps its rows in the old shard for an hour, and the parts of a version
    // never change.
    let bucket = domain::bucket::get_for_reader(cx, id).await?;
    set_target(cx, id, &bucket, key);
    let target = Target::of(id, &bucket, check_key_length("key", key)?);
    let stored = version::read(cx, &target, version, false).await?;
    let (meta, parts) = match stored.map(|stored| stored.row.content) {
        Some(Content::Inline(meta) | Content::Blocks(meta, _)) => (meta, Vec::new()),
        Some(Content::Parts(meta, parts)) => {
            let parts = Manifest::new(&meta, &parts).read_all(cx, target.position).await?;
            (meta, parts)
        }
        Some(Content::Deleted | Content::Marker) | None => {
            let message = format!("the object `{key}` has no version {version}");
            return Err(AdminError::not_found(ErrorCode::NoSuchVersion, message));
        }
    };
    let sizes = parts.iter().map(|each| each.part.size).collect();
    Ok(api::ListObjectPartsResponse { etag: meta.etag, sizes })
}
