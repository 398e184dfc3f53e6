//! CreateBucket.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CreateBucket.html>

use mews_base::id::BucketId;
use mews_cluster::{quorum, task::Cx};
use mews_domain as domain;
use mews_domain::bucket::find::RowSource;
use mews_domain::{
    bucket::{
        create::{CreateOutcome, NewBucket, NewOwner, NewSettings},
        name,
    },
    key,
    limits::BUCKETS_PER_KEY_MAX,
};
use mews_store::table::{
    self,
    access::{AccessKeyRow, BucketRow, Permissions, SettingRow},
    public::Acl,
};
use serde::Deserialize;

use super::tagging;
use crate::{
    bucket::{ownership, setting::Setting, tagging::BucketTagging},
    call::{Response, S3Call},
    error::{Code, S3Error},
    request::{
        acl::{parse_acl_header, parse_ownership},
        tagging::TagSet,
    },
    xml,
};

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CreateBucketXml {
    location_constraint: Option<String>,
    location: Option<serde::de::IgnoredAny>,
    bucket: Option<serde::de::IgnoredAny>,
    tags: Option<TagSet>,
}

/// The request's key becomes the owner. If the bucket exists, nothing changes.
pub async fn create_bucket(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let bucket_name = call.request.bucket.as_deref().unwrap_or_default();
    name::check(bucket_name)?;
    let document = call.read_optional_document(cx).await?;
    let configuration = parse_configuration(&document)?;
    let location = parse_location(cx, call, configuration.location_constraint)?;
    let tags = configuration.tags.map(tagging::of_new_bucket).transpose()?.flatten();
    let lock = call.request.header("x-amz-bucket-object-lock-enabled");
    let lock = lock.is_some_and(|value| value.eq_ignore_ascii_case(b"true"));
    let ownership = call.request.header_text("x-amz-object-ownership")?;
    let acl = parse_acl_header(&call.request)?.unwrap_or_default();
    let ownership = ownership.and_then(parse_ownership);
    ownership::check_acl(ownership, acl)?;
    let settings = NewSettings {
        lock,
        acl,
        ownership,
        location: location.as_deref(),
        public: false,
        document: tags.as_deref().map(|tags| (BucketTagging::NAME, tags)),
    };
    let signer = call.signer();
    if let Some(bucket) = &call.bucket {
        let is_local_alias = signer.key.resolve_local_alias(bucket_name) == Some(bucket.id);
        // A key that may not create buckets must not become an owner if the bucket has just been
        // deleted. Without a majority, no bucket can be created, but clients go on to upload.
        if is_local_alias || !signer.key.create_bucket.value || !cx.view().can_write_full_copy() {
            return handle_name_taken(cx, call, Some(bucket.id), settings).await;
        }
    } else {
        key::check_bucket_limit(cx, &signer.key, None).await.map_err(bucket_limit_error)?;
        crate::quota::admit_bucket(cx, call).await?;
    }
    let owner =
        NewOwner { id: &signer.id, key: &signer.key, permissions: Permissions::ALL, alias: None };
    let wanted = NewBucket { name: Some(bucket_name), owner: Some(owner), settings };
    match domain::bucket::create::create_bucket(cx, wanted).await? {
        CreateOutcome::New(_) => Ok(created_response(bucket_name)),
        CreateOutcome::NameTaken(bucket) => handle_name_taken(cx, call, bucket, settings).await,
    }
}

fn bucket_limit_error(error: domain::Error) -> S3Error {
    if let domain::Error::Peer(error) = error {
        return error.into();
    }
    let message = format!(
        "An access key can have at most {BUCKETS_PER_KEY_MAX} buckets. Delete some, or use another \
         key."
    );
    S3Error::new(Code::TooManyBuckets, message)
}

fn created_response(name: &str) -> Response {
    Response::empty(200)
        .header("location", format!("/{name}"))
        .header(super::ARN_HEADER, super::format_arn(name))
}

fn parse_configuration(document: &[u8]) -> Result<CreateBucketXml, S3Error> {
    if document.is_empty() {
        return Ok(CreateBucketXml::default());
    }
    let parsed: CreateBucketXml = xml::parse(document, "CreateBucketConfiguration")?;
    if parsed.location.is_some() || parsed.bucket.is_some() {
        return Err(S3Error::not_implemented(
            "A directory bucket (the elements Location and Bucket)",
        ));
    }
    Ok(parsed)
}

/// The `LocationConstraint` of the request, which GetBucketLocation returns. Clients sign for this
/// region afterwards.
fn parse_location(
    cx: &Cx,
    call: &S3Call,
    constraint: Option<String>,
) -> Result<Option<String>, S3Error> {
    let config = &cx.view().config;
    let Some(region) = constraint.filter(|region| !region.is_empty()) else {
        return Ok(None);
    };
    // Clients are configured for all kinds of regions, and then also sign for them.
    let is_signed = call.signer().verified.region() == Some(&region);
    if region == config.region || (!config.region_strict && (is_signed || is_aws_region(&region))) {
        return Ok(Some(region));
    }
    let message = format!(
        "The specified location-constraint is not valid; this store is in {}.",
        config.region
    );
    let error = S3Error::new(Code::InvalidLocationConstraint, message);
    Err(error.detail("LocationConstraint", region))
}

/// Whether AWS has such a region, or might: `eu-west-1`, `us-gov-east-1`.
fn is_aws_region(region: &str) -> bool {
    const DIRECTIONS: [&str; 5] = ["north", "south", "east", "west", "central"];
    let Some((area, rest)) = region.split_once('-') else { return region == "EU" };
    let Some((place, number)) = rest.rsplit_once('-') else { return false };
    area.len() == 2
        && area.bytes().all(|byte| byte.is_ascii_lowercase())
        && DIRECTIONS.iter().any(|direction| place.ends_with(direction))
        && number.len() == 1
        && number.bytes().all(|byte| byte.is_ascii_digit())
}

/// Succeeds for an owner, who may be retrying, and for a writer: many applications create their
/// bucket at each start.
async fn handle_name_taken(
    cx: &Cx,
    call: &S3Call,
    bucket: Option<BucketId>,
    wanted: NewSettings<'_>,
) -> Result<Response, S3Error> {
    let name = call.request.bucket.as_deref().unwrap_or_default();
    let (code, message) = match bucket {
        Some(id) if is_signed_by_writer(cx, call, id).await? => {
            match describe_missing_setting(cx, id, wanted).await? {
                Some(message) => (Code::BucketAlreadyOwnedByYou, message),
                None => return Ok(created_response(name)),
            }
        }
        Some(_) | None => (
            Code::BucketAlreadyExists,
            "The requested bucket name is not available. Please select a different name and try \
             again.",
        ),
    };
    let error = S3Error::new(code, message).detail("BucketName", name);
    let is_reader = call.bucket.as_ref().is_some_and(|bucket| bucket.permissions.read);
    if code == Code::BucketAlreadyExists && is_reader {
        return Err(error.because(call.access(cx).find_missing_grant(&call.signer().id)));
    }
    Err(error)
}

/// Whether the request's key owns the bucket, or may write to any part of the bucket.
async fn is_signed_by_writer(cx: &Cx, call: &S3Call, id: BucketId) -> Result<bool, S3Error> {
    let may_write = |key: &AccessKeyRow| {
        let prefixes = key.prefix_permissions(id).into_values();
        let granted = prefixes.fold(key.permissions(id), Permissions::union);
        granted.write || granted.owner
    };
    let signer = call.signer();
    if may_write(&signer.key) {
        return Ok(true);
    }
    // This node's copy of the key may still lack the permission for the bucket.
    let key: Option<AccessKeyRow> = quorum::get_confirmed_row(cx, signer.id.as_bytes()).await?;
    Ok(key.as_ref().is_some_and(may_write))
}

/// The message for a requested setting that the bucket lacks. After a success, the client would
/// rely on that setting.
async fn describe_missing_setting(
    cx: &Cx,
    id: BucketId,
    wanted: NewSettings<'_>,
) -> Result<Option<&'static str>, S3Error> {
    let source = RowSource::for_reader(cx.view());
    // Clients send `private` by default, also for a bucket that its owner has made public.
    let wants_acl = wanted.acl != Acl::Private;
    if wanted.lock || wants_acl {
        let row: BucketRow = source.get_row(cx, &id.0).await?.unwrap_or_default();
        if wanted.lock && row.lock.value.is_none() {
            return Ok(Some(
                "Your bucket already exists, but without object lock. Its owner can enable that \
                 with PutObjectLockConfiguration.",
            ));
        }
        if wants_acl && row.acl.value != wanted.acl {
            return Ok(Some(
                "Your bucket already exists, but with another ACL. Its owner can change that with \
                 PutBucketAcl.",
            ));
        }
    }
    if let Some((setting, tags)) = wanted.document {
        let row_key = table::key::setting(id, setting);
        let row: Option<SettingRow> = source.get_row(cx, &row_key).await?;
        let stored = row.and_then(|row| row.document.value);
        if !tagging::contains_all(stored.as_deref(), tags)? {
            return Ok(Some(
                "Your bucket already exists, but without these tags. Its owner can set them with \
                 PutBucketTagging.",
            ));
        }
    }
    Ok(None)
}
