//! `mews bucket`.

mod args;
pub mod cors;
mod deleted_site;
mod edit;
mod empty;
mod expire;
pub mod origin;
mod public;
mod requests;
mod show;
pub mod site;

use std::collections::BTreeMap;

pub use args::BucketArgs;
use args::{
    BucketAlias, BucketCleanup, BucketCommand, BucketCreate, BucketDelete, BucketInspect,
    BucketSetQuotas, BucketUnalias, BucketVersioning, BucketWebsite,
};
use deleted_site::DeletedSite;
use mews_admin_api::{
    api::{
        self, AliasRequest, GetBucketInfoKey, GetBucketInfoResponse, ListBucketsResponseItem,
        PermissionFlags, UpdateBucketRequest, WebsiteAccess,
    },
    call::{self, Call, NoBody, TypedCall},
};
use mews_base::shell;
use serde_json::{Map, Value, json};
pub use show::{format_grant, format_quotas};

use super::{
    Client, Failure, Json, LIST_PAGE_SIZE, Output, change::WebsiteDocuments,
    confirm::require_confirmation, endpoints, find, prefix::warn_of_odd_prefixes, undo,
};
use crate::{client::wall_clock, page::Page, terminal};

/// `mews bucket`.
pub fn run_bucket(client: &Client, args: BucketArgs) -> Result<Output, Failure> {
    match args.command {
        BucketCommand::List(_) => list_buckets(client),
        BucketCommand::Info(args) => {
            let id = find::bucket_id(client, &args.bucket)?;
            Output::parse(client.call(call::GetBucketInfo, &[("id", &id)])?, show::bucket_details)
        }
        BucketCommand::Create(args) => create_for_keys(client, &args),
        BucketCommand::Delete(args) => delete_bucket(client, &args),
        BucketCommand::Alias(args) => add_alias(client, &args),
        BucketCommand::Unalias(args) => remove_alias(client, &args),
        BucketCommand::Allow(it) => {
            let flags = PermissionFlags { read: it.read, write: it.write, owner: it.owner };
            change_permissions(client, call::AllowBucketKey, &it.bucket, &it.key, it.prefix, flags)
        }
        BucketCommand::Deny(it) => {
            let flags = PermissionFlags { read: it.read, write: it.write, owner: it.owner };
            change_permissions(client, call::DenyBucketKey, &it.bucket, &it.key, it.prefix, flags)
        }
        BucketCommand::Website(args) => set_website(client, &args),
        BucketCommand::Cors(args) => cors::run_cors(client, &args),
        BucketCommand::Expire(args) => expire::run_expire(client, &args),
        BucketCommand::SetQuotas(args) => set_quotas(client, &args),
        BucketCommand::Public(args) => public::change_public_access(client, &args),
        BucketCommand::Versioning(args) => set_versioning(client, &args),
        BucketCommand::CleanupIncompleteUploads(args) => abort_old_uploads(client, &args),
        BucketCommand::InspectObject(args) => inspect_object(client, &args),
    }
}

fn list_buckets(client: &Client) -> Result<Output, Failure> {
    let json = client.get_all(call::ListBuckets, LIST_PAGE_SIZE)?;
    let buckets = json.parse()?;
    let mut json = Value::from(json);
    // The sizes need another scope and more nodes than the names, so the buckets are listed even if
    // their sizes are unavailable.
    let infos = client.get_bucket_infos();
    let infos: Vec<GetBucketInfoResponse> = match infos {
        Ok(infos) => infos.parse()?,
        Err(reason) => {
            terminal::print_warning(&format!("cannot get the sizes: {reason}"));
            Vec::new()
        }
    };
    let usage: BTreeMap<_, _> =
        infos.into_iter().map(|it| (it.id, (it.objects, it.bytes))).collect();
    let items = json.as_array_mut().into_iter().flatten().zip(&buckets);
    for (fields, bucket) in items.filter_map(|(item, bucket)| Some((item.as_object_mut()?, bucket)))
    {
        let (objects, bytes) = usage.get(&bucket.id).copied().unzip();
        fields.extend([("objects".to_owned(), json!(objects)), ("bytes".to_owned(), json!(bytes))]);
    }
    Ok(Output::with_page(json, show::bucket_table(buckets, &usage)))
}

fn create_for_keys(
    client: &Client,
    BucketCreate { name, key }: &BucketCreate,
) -> Result<Output, Failure> {
    // A mistyped key must not leave a bucket behind.
    let keys = key.iter().map(|key| find::key_id(client, key));
    let keys: Vec<String> = keys.collect::<Result<_, _>>()?;
    let mut json = create_bucket(client, name.clone(), None)?;
    let hint = format!("Grant access to it: mews bucket allow {name} --key KEY --read --write");
    if keys.is_empty() {
        return Ok(Output::with_line(json, format!("Created bucket {name}. {hint}")));
    }
    let GetBucketInfoResponse { id, .. } = json.parse()?;
    for access_key_id in keys {
        let permissions = PermissionFlags { read: true, write: true, owner: false };
        let body = api::PermissionChange {
            bucket_id: id.clone(),
            access_key_id,
            permissions,
            prefix: None,
        };
        json = client.post(call::AllowBucketKey, &body).map_err(|failure| {
            failure.map_reason(|reason| format!("{reason}\nThe bucket {name} was created. {hint}"))
        })?;
    }
    Output::parse(json, |bucket: GetBucketInfoResponse| {
        let page = Page::new().line(format!("Created bucket {name}."));
        page.lines(bucket.keys.iter().map(|key| {
            format!("{} ({}) may read and write its objects.", key.access_key_id, key.name)
        }))
    })
}

/// With the ID of a key, the alias is local.
pub(super) fn create_bucket(
    client: &Client,
    alias: String,
    key_id: Option<String>,
) -> Result<Json<GetBucketInfoResponse>, Failure> {
    let global_alias = key_id.is_none().then(|| alias.clone());
    let local_alias =
        key_id.map(|access_key_id| api::LocalAliasRequest { access_key_id, alias, allow: None });
    client.post(call::CreateBucket, &api::CreateBucketRequest { global_alias, local_alias })
}

/// Names a global alias, or the local alias of a key.
pub fn build_alias_request(bucket_id: &str, alias: &str, key_id: Option<String>) -> AliasRequest {
    let alias = Some(alias.to_owned());
    let (global_alias, local_alias) = if key_id.is_some() { (None, alias) } else { (alias, None) };
    AliasRequest {
        bucket_id: bucket_id.to_owned(),
        global_alias,
        local_alias,
        access_key_id: key_id,
    }
}

fn delete_bucket(client: &Client, args: &BucketDelete) -> Result<Output, Failure> {
    let bucket = find::search_bucket_for_deletion(client, &args.bucket)?;
    let shown = match &bucket.names[..] {
        [] => bucket.id.clone(),
        names => names.join(", aliases: "),
    };
    let mut effect = format!("this permanently deletes the bucket {shown}");
    let mut has_object_lock = false;
    if args.force {
        let info = fetch_bucket(client, &bucket.id)?;
        let usage = show::format_usage(&info);
        effect = format!("this deletes the bucket {shown} with all its contents ({usage})");
        has_object_lock = info.object_lock;
    }
    require_confirmation(args.yes, &effect)?;
    let delete = || client.call(call::DeleteBucket, &[("id", &bucket.id)]);
    let since = undo::subtract_margin(wall_clock());
    let mut advice = Vec::new();
    // The first attempt shows every other reason for a refusal, before any object is deleted.
    let json = match delete() {
        Err(reason) if reason.is_refusal(api::Refusal::HasObjects) && args.force => {
            empty::delete_contents(client, &bucket.id, has_object_lock)?;
            let json = delete()?;
            let accident = undo::Accident {
                bucket_id: &bucket.id,
                bucket_name: bucket.names.first().map(String::as_str),
                since: &since,
                prefix: None,
            };
            advice = undo::advise_undo(client, accident);
            json
        }
        Err(reason) if reason.is_refusal(api::Refusal::HasObjects) => {
            return Err(Failure::Failed(format!(
                "{reason}. To delete them with the bucket, add --force"
            )));
        }
        other => other?,
    };
    Ok(Output::with_page(json, Page::new().line(format!("Deleted bucket {shown}.")).lines(advice)))
}

fn add_alias(client: &Client, args: &BucketAlias) -> Result<Output, Failure> {
    let id = find::bucket_id(client, &args.bucket)?;
    let key = args.local.as_ref().map(|key| find::key_id(client, key)).transpose()?;
    let whose = key.as_ref().map_or_default(|key| format!(" for the key {key}"));
    let json = client.post(call::AddBucketAlias, &build_alias_request(&id, &args.name, key))?;
    let message = format!("Added alias {1} to bucket {0}{whose}.", args.bucket, args.name);
    Ok(Output::with_line(json, message))
}

fn remove_alias(client: &Client, args: &BucketUnalias) -> Result<Output, Failure> {
    let buckets = find::fetch_buckets(client)?;
    let key = args.local.as_ref().map(|key| find::key_id(client, key)).transpose()?;
    let has_alias = |bucket: &&ListBucketsResponseItem| match &key {
        None => bucket.global_aliases.contains(&args.name),
        Some(key) => {
            bucket.local_aliases.iter().any(|it| it.access_key_id == *key && it.alias == args.name)
        }
    };
    let bucket = buckets.iter().find(has_alias).ok_or_else(|| {
        let who = key.as_ref().map_or_default(|key| format!(" for the key {key}"));
        let name = &args.name;
        Failure::Failed(format!("no bucket has the alias {name}{who}. See `mews bucket list`"))
    })?;
    let id = &bucket.id;
    let json = client.post(call::RemoveBucketAlias, &build_alias_request(id, &args.name, key))?;
    let message = format!("Removed alias {} from bucket {id}.", args.name);
    Ok(Output::with_line(json, message))
}

fn change_permissions<
    C: TypedCall<Body = api::PermissionChange, Answer = GetBucketInfoResponse>,
>(
    client: &Client,
    call: C,
    bucket: &str,
    key: &str,
    prefix: Option<String>,
    permissions: PermissionFlags,
) -> Result<Output, Failure> {
    if permissions == PermissionFlags::default() {
        return Err(Failure::usage("missing permission: --read, --write or --owner"));
    }
    warn_of_odd_prefixes(bucket, &prefix);
    let is_grant = C::CALL == Call::AllowBucketKey;
    let bucket = find::bucket_id(client, bucket)?;
    let key = find::key_id(client, key)?;
    let body = api::PermissionChange {
        bucket_id: bucket,
        access_key_id: key.clone(),
        permissions,
        prefix,
    };
    let json = client.post(call, &body)?;
    Output::parse(json, |bucket: GetBucketInfoResponse| {
        let grant = bucket.keys.iter().find(|it| it.access_key_id == key);
        let may =
            grant.map_or("nothing".to_owned(), |it| format_grant(it.permissions, &it.prefixes));
        let name = grant.map_or(key.clone(), |it| format!("{key} ({})", it.name));
        let message =
            format!("Permissions on bucket {} for {name}: {may}.", show::display_name(&bucket));
        let page = Page::new().line(message);
        if is_grant { page } else { page.append(warn_of_other_access(&bucket, grant)) }
    })
}

/// The ways in which a key can still use a bucket after a denial.
fn warn_of_other_access(bucket: &GetBucketInfoResponse, grant: Option<&GetBucketInfoKey>) -> Page {
    let mut page = public::warn_if_public(bucket);
    if bucket.policy.as_deref() == Some("private") {
        page = page.warning("The bucket has a policy, which may also give this key access.");
    }
    if grant.is_some_and(|grant| grant.permissions.owner) {
        page = page.warning("The key owns the bucket, so it can give itself access by a policy.");
    }
    page
}

fn set_website(client: &Client, args: &BucketWebsite) -> Result<Output, Failure> {
    let is_bare = args.index.is_none() && args.error.is_none();
    if args.allow == args.deny || args.deny && !is_bare {
        let reason = "use either --allow, with optional --index and --error, or --deny";
        return Err(Failure::Usage(reason.to_owned()));
    }
    let id = find::bucket_id(client, &args.bucket)?;
    let mut rules_before = 0;
    let mut deleted = None;
    args.error.as_deref().map(check_error_document).transpose().map_err(Failure::Usage)?;
    let json = edit::edit_bucket(client, &id, |before| {
        if let Some(host) = site::find_redirect_all(before).filter(|_| args.allow) {
            return Err(Failure::Failed(format!(
                "the website redirects all requests to {host}. Remove the redirect first: mews \
                 bucket website {} --deny",
                shell::quote(&args.bucket)
            )));
        }
        let error = args.error.clone().map(|key| (key != "none").then_some(key));
        let documents = args.allow.then(|| merge_documents(before, args.index.clone(), error));
        // An attempt can take effect and still be repeated. The repetition then finds no website,
        // and must not overwrite the settings that the earlier attempt has seen.
        if before.website_config.is_some() {
            rules_before = site::list_rules(before).len();
            deleted = DeletedSite::of(before).filter(|_| args.deny);
        }
        Ok(build_website_change(documents))
    })?;
    let bucket = json.parse()?;
    let mut json = Value::from(json);
    let mut page = Page::new().line(site::describe_change(&bucket, rules_before));
    if args.allow {
        let page = page.append(endpoints::show_website(client, &bucket));
        let page = page.append(public::warn_if_overridden(&bucket, "website"));
        return Ok(Output::with_page(json, page));
    }
    if let Some(deleted) = deleted {
        json["restoreCommand"] = json!(deleted.restore_command);
        page = page.append(deleted.show());
    }
    Ok(Output::with_page(json, page.append(public::warn_if_public(&bucket))))
}

/// People write the path of the page, but it is a key, and `/404.html` is another key than
/// `404.html`.
pub(super) fn check_error_document(key: &str) -> Result<(), String> {
    if !key.starts_with('/') {
        return Ok(());
    }
    let advised = shell::quote(key.trim_start_matches('/'));
    Err(format!("the error document is a key, so write it without the leading slash: {advised}"))
}

/// The call sets both documents, so an omitted one must be sent unchanged. The rules are kept
/// anyway.
pub(super) fn merge_documents(
    bucket: &GetBucketInfoResponse,
    index: Option<String>,
    error: Option<Option<String>>,
) -> WebsiteDocuments {
    let site = bucket.website_config.as_ref();
    let index = index.or_else(|| Some(site?.index_document.clone()));
    WebsiteDocuments { index, error: error.unwrap_or_else(|| site?.error_document.clone()) }
}

/// `None` disables the website.
pub(super) fn build_website_change(site: Option<WebsiteDocuments>) -> UpdateBucketRequest {
    let enabled = site.is_some();
    let (index_document, error_document) = site.map_or_default(|it| (it.index, it.error));
    let website_access =
        Some(WebsiteAccess { enabled, index_document, error_document, ..Default::default() });
    UpdateBucketRequest { website_access, ..Default::default() }
}

fn set_versioning(client: &Client, args: &BucketVersioning) -> Result<Output, Failure> {
    let status = match (args.enable, args.suspend) {
        (true, false) => "Enabled",
        (false, true) => "Suspended",
        (true, true) | (false, false) => {
            return Err(Failure::Usage("use either --enable or --suspend".to_owned()));
        }
    };
    let id = find::bucket_id(client, &args.bucket)?;
    let change = UpdateBucketRequest { versioning: Some(status.to_owned()), ..Default::default() };
    let json = update_bucket(client, &id, &change)?;
    Output::parse(json, |bucket| Page::new().line(show::describe_versioning(&bucket)))
}

fn set_quotas(client: &Client, args: &BucketSetQuotas) -> Result<Output, Failure> {
    let find_id = || find::bucket_id(client, &args.bucket);
    let calls = (call::GetBucketInfo, call::UpdateBucket);
    let json = update_quotas(
        client,
        calls,
        find_id,
        args.max_size.as_deref(),
        args.max_objects.as_deref(),
    )?;
    Output::parse(json, |bucket| Page::new().line(show::describe_quotas(&bucket)))
}

/// Changes the quotas of a bucket or a key, with the calls that get and update it.
pub(super) fn update_quotas<U: TypedCall>(
    client: &Client,
    calls: (impl TypedCall<Body = NoBody>, U),
    find_id: impl FnOnce() -> Result<String, Failure>,
    max_size: Option<&str>,
    max_objects: Option<&str>,
) -> Result<Json<U::Answer>, Failure> {
    let number = |text: &str| {
        text.parse().map_err(|_| format!("--max-objects {text}: must be a number or none"))
    };
    let max_size = parse_quota(max_size, mews_base::size::parse)?;
    let max_objects = parse_quota(max_objects, number)?;
    if max_size.is_none() && max_objects.is_none() {
        return Err(Failure::usage("nothing to change; add --max-size or --max-objects"));
    }
    let id = find_id()?;
    // The call sets all quotas, so the others must be sent unchanged, even those of a later
    // release, which no type has.
    edit::edit_json(client, calls, &id, |present| {
        let mut quotas = present.raw()["quotas"].clone();
        for (name, quota) in [("maxSize", max_size), ("maxObjects", max_objects)] {
            quotas[name] = json!(quota.unwrap_or(quotas[name].as_u64()));
        }
        Ok(json!({ "quotas": quotas }))
    })
}

/// Returns `None` to keep the quota, and `Some(None)` to remove it.
fn parse_quota(
    text: Option<&str>,
    parse: impl Fn(&str) -> Result<u64, String>,
) -> Result<Option<Option<u64>>, Failure> {
    let parse = |text: &str| (text != "none").then(|| parse(text)).transpose();
    text.map(parse).transpose().map_err(Failure::Usage)
}

fn fetch_bucket(client: &Client, id: &str) -> Result<GetBucketInfoResponse, Failure> {
    client.fetch(call::GetBucketInfo, &[("id", id)])
}

pub(super) fn update_bucket(
    client: &Client,
    id: &str,
    change: &UpdateBucketRequest,
) -> Result<Json<GetBucketInfoResponse>, Failure> {
    client.post_with_query(call::UpdateBucket, &[("id", id)], change)
}

fn abort_old_uploads(client: &Client, args: &BucketCleanup) -> Result<Output, Failure> {
    if args.bucket.is_empty() {
        return Err(Failure::Usage("missing bucket".to_owned()));
    }
    let named = |wanted: &String| find::search_bucket_for_deletion(client, wanted);
    let buckets = args.bucket.iter().map(named).collect::<Result<Vec<_>, _>>()?;
    let mut page = Page::new();
    let mut answers = Map::new();
    for bucket in buckets {
        let body = api::CleanupRequest {
            bucket_id: bucket.id.clone(),
            older_than_secs: args.older_than.as_secs(),
        };
        let answer = client.post(call::CleanupIncompleteUploads, &body)?;
        let name = bucket.names.first().unwrap_or(&bucket.id);
        let api::CleanupIncompleteUploadsResponse { uploads_deleted } = answer.parse()?;
        page = page.line(format!("{name}: {uploads_deleted} uploads aborted."));
        answers.insert(bucket.id.clone(), answer.into());
    }
    Ok(Output::with_page(Value::Object(answers), page))
}

fn inspect_object(client: &Client, args: &BucketInspect) -> Result<Output, Failure> {
    let id = find::bucket_id(client, &args.bucket)?;
    let json = client.call(call::InspectObject, &[("bucketId", &id), ("key", &args.object)])?;
    Output::parse(json, show::object_details)
}
