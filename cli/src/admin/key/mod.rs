//! `mews key`.

mod delete;
mod info;

use std::{
    io::{IsTerminal, stdout},
    time::Duration,
};

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{
        GetKeyInfoResponse, ImportKeyRequest, KeyFlags, ListKeysResponseItem, RotateKeyRequest,
        UpdateKeyRequest,
    },
    call,
};
use mews_base::shell;

use super::{
    Client, Failure, Json, LIST_PAGE_SIZE, Output,
    bucket::{format_quotas, update_quotas},
    endpoints, expire, find, saved_key,
    value::{format_expiry, format_time, labelled_row, or_dash, parse_duration, shorten_id},
};
use crate::{page::Page, terminal};

/// Manage S3 access keys.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "key",
    example = "  {command_name} create backup --expires-in 90d\n  {command_name} info backup \
               --show-secret"
)]
pub struct KeyArgs {
    #[argh(subcommand)]
    command: KeyCommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
enum KeyCommand {
    List(KeyList),
    Info(info::KeyInfo),
    Create(KeyCreate),
    Import(KeyImport),
    Rename(KeyRename),
    Set(KeySet),
    Rotate(KeyRotate),
    Delete(delete::KeyDelete),
    DeleteExpired(delete::KeyDeleteExpired),
    Allow(KeyAllow),
    Deny(KeyDeny),
    SetQuotas(KeySetQuotas),
}

/// List access keys.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "list")]
struct KeyList {}

/// Create a key and print its secret. In a terminal, also print the settings for applications.
/// Grant permissions with `mews bucket allow`.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "create",
    example = "  {command_name} backup --expires-in 90d\n  eval \"$({command_name} backup --env)\""
)]
struct KeyCreate {
    /// name of the key
    #[argh(positional)]
    name: String,
    /// lifetime: 12h, 30d, 1y (default: unlimited)
    #[argh(option, arg_name = "duration", from_str_fn(parse_duration))]
    expires_in: Option<Duration>,
    /// print shell exports (AWS_ACCESS_KEY_ID, ...)
    #[argh(switch)]
    env: bool,
}

/// Import an existing key, for example from another store.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "import",
    example = "  {command_name} AKIAIOSFODNN7EXAMPLE - --name backup < secret.txt"
)]
struct KeyImport {
    /// key ID
    #[argh(positional, arg_name = "id")]
    id: String,
    /// secret key, or - to read it from standard input and keep it out of the process list
    #[argh(positional)]
    secret: String,
    /// name of the key (default: its ID)
    #[argh(option)]
    name: Option<String>,
}

/// Rename a key.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "rename")]
struct KeyRename {
    /// key ID or name
    #[argh(positional)]
    key: String,
    /// new name
    #[argh(positional)]
    name: String,
}

/// Change when a key expires.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "set")]
struct KeySet {
    /// key ID or name
    #[argh(positional)]
    key: String,
    /// lifetime from now: 12h, 30d, 1y
    #[argh(option, arg_name = "duration", from_str_fn(parse_duration))]
    expires_in: Option<Duration>,
    /// remove the expiry
    #[argh(switch)]
    never_expires: bool,
}

/// Replace a key's secret and print the new one. The key keeps its ID and permissions.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "rotate",
    example = "  {command_name} backup --overlap 7d",
    note = "Console sessions and presigned URLs stop working when the secret that signed them \
            expires. If the secret was stolen, do not use --overlap."
)]
struct KeyRotate {
    /// key ID or name
    #[argh(positional)]
    key: String,
    /// how long the old secret remains valid: 12h, 30d (default: it expires immediately)
    #[argh(option, arg_name = "duration", from_str_fn(parse_duration))]
    overlap: Option<Duration>,
    /// print shell exports (AWS_ACCESS_KEY_ID, ...)
    #[argh(switch)]
    env: bool,
}

/// Grant a key permissions that are not tied to a bucket.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "allow")]
struct KeyAllow {
    /// key ID or name
    #[argh(positional)]
    key: String,
    /// permission to create buckets
    #[argh(switch)]
    create_bucket: bool,
}

/// Revoke permissions that are not tied to a bucket.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "deny")]
struct KeyDeny {
    /// key ID or name
    #[argh(positional)]
    key: String,
    /// permission to create buckets
    #[argh(switch)]
    create_bucket: bool,
}

/// Set quotas on the combined usage of all buckets that a key owns. Quotas you omit are left
/// unchanged.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "set-quotas", example = "  {command_name} family --max-size 200G")]
struct KeySetQuotas {
    /// key ID or name
    #[argh(positional)]
    key: String,
    /// maximum size: 500M, 10G, 1TiB, or none
    #[argh(option, arg_name = "size")]
    max_size: Option<String>,
    /// maximum number of objects, or none
    #[argh(option, arg_name = "number")]
    max_objects: Option<String>,
}

/// `mews key`.
pub fn run_key(client: &Client, args: KeyArgs) -> Result<Output, Failure> {
    match args.command {
        KeyCommand::List(_) => {
            Output::parse(client.get_all(call::ListKeys, LIST_PAGE_SIZE)?, show_keys)
        }
        KeyCommand::Info(args) => info::run_info(client, args),
        KeyCommand::Create(args) => {
            let expiration = expire::to_expiration(args.expires_in, false)?;
            let json = create_key(client, &args.name, expiration)?;
            let has_namesake = warn_of_namesake(client, &json.parse()?);
            if args.env {
                return Output::parse(json, show_shell_exports);
            }
            Output::parse(json, |key| {
                // Scripts read this output.
                let settings = if stdout().is_terminal() {
                    endpoints::show_client_settings(client, &key)
                } else {
                    Page::new()
                };
                show_created_key(key, has_namesake).append(settings)
            })
        }
        KeyCommand::Import(args) => run_import(client, args),
        KeyCommand::Rename(args) => {
            let id = find::key_id(client, &args.key)?;
            let change = UpdateKeyRequest { name: Some(args.name.clone()), ..Default::default() };
            let json = update_key(client, &id, &change)?;
            warn_of_namesake(client, &json.parse()?);
            Ok(Output::with_line(json, format!("Renamed {id} to {}.", args.name)))
        }
        KeyCommand::Set(args) => {
            let never_expires = args.never_expires;
            let expiration = expire::to_expiration(args.expires_in, never_expires)?;
            if expiration.is_none() && !never_expires {
                return Err(Failure::usage("missing --expires-in or --never-expires"));
            }
            let change = UpdateKeyRequest { expiration, never_expires, ..Default::default() };
            let id = find::key_id(client, &args.key)?;
            let json = update_key(client, &id, &change)?;
            Output::parse(json, |key: GetKeyInfoResponse| {
                let expiry = format_expiry(&key.expiration, key.expired);
                Page::new().line(format!("{} expires: {expiry}.", format_id_and_name(&key)))
            })
        }
        KeyCommand::Rotate(args) => {
            let id = &find::key_id(client, &args.key)?;
            let body =
                RotateKeyRequest { overlap_secs: args.overlap.unwrap_or_default().as_secs() };
            let json = client.post_with_query(call::RotateKey, &[("id", id)], &body)?;
            saved_key::update_secret(client, &json.parse()?);
            Output::parse(json, if args.env { show_shell_exports } else { show_rotated_key })
        }
        KeyCommand::Delete(args) => delete::run_delete(client, args),
        KeyCommand::DeleteExpired(args) => delete::run_delete_expired(client, args),
        KeyCommand::Allow(args) => set_create_bucket(client, &args.key, true, args.create_bucket),
        KeyCommand::Deny(args) => set_create_bucket(client, &args.key, false, args.create_bucket),
        KeyCommand::SetQuotas(KeySetQuotas { key, max_size, max_objects }) => {
            let find_id = || find::key_id(client, &key);
            let calls = (call::GetKeyInfo, call::UpdateKey);
            let json =
                update_quotas(client, calls, find_id, max_size.as_deref(), max_objects.as_deref())?;
            Output::parse(json, |key: GetKeyInfoResponse| {
                let name = format_id_and_name(&key);
                let quotas = format_quotas(&key.quotas);
                Page::new()
                    .line(format!("Quotas of the buckets that {name} owns: {quotas}."))
                    .append(warn_of_uncovered_buckets(&key))
            })
        }
    }
}

/// Names the buckets that the key can fill despite its quota.
fn warn_of_uncovered_buckets(key: &GetKeyInfoResponse) -> Page {
    if key.quotas.max_size.or(key.quotas.max_objects).is_none() {
        return Page::new();
    }
    let mut names = Vec::new();
    for bucket in key.buckets.iter().filter(|bucket| !bucket.permissions.owner) {
        if bucket.permissions.write || bucket.prefixes.iter().any(|prefix| prefix.write) {
            let alias = bucket.global_aliases.first().cloned();
            names.push(alias.unwrap_or_else(|| shorten_id(&bucket.id)));
        }
    }
    names.sort();
    let owns_any = key.buckets.iter().any(|bucket| bucket.permissions.owner);
    let example = match &names[..] {
        [] if owns_any => return Page::new(),
        [] => {
            return Page::new().warning("The key owns no bucket, so its quota limits nothing yet.");
        }
        [name] => name.as_str(),
        _ => "BUCKET",
    };
    let warning = format!(
        "The quota does not cover {}, which the key may write to but does not own.",
        names.join(", ")
    );
    let command = format!("mews bucket set-quotas {example} --max-size SIZE");
    Page::new().warning(warning).line(format!("To limit a bucket itself: {command}"))
}

/// The change that grants or revokes the permission to create buckets.
pub(super) fn build_create_bucket_change(is_allowed: bool) -> UpdateKeyRequest {
    let flags = Some(KeyFlags { create_bucket: true });
    let (allow, deny) = if is_allowed { (flags, None) } else { (None, flags) };
    UpdateKeyRequest { allow, deny, ..Default::default() }
}

pub(super) fn update_key(
    client: &Client,
    id: &str,
    change: &UpdateKeyRequest,
) -> Result<Json<GetKeyInfoResponse>, Failure> {
    client.post_with_query(call::UpdateKey, &[("id", id)], change)
}

/// A key's id and name.
fn format_id_and_name(key: &GetKeyInfoResponse) -> String {
    format!("{} ({})", key.access_key_id, key.name)
}

pub fn create_key(
    client: &Client,
    name: &str,
    expiry: Option<String>,
) -> Result<Json<GetKeyInfoResponse>, Failure> {
    let name = Some(name.to_owned());
    let body = UpdateKeyRequest { name, expiration: expiry, ..Default::default() };
    client.post(call::CreateKey, &body)
}

pub fn import_key(
    client: &Client,
    id: &str,
    name: &str,
    secret: String,
) -> Result<Json<GetKeyInfoResponse>, Failure> {
    let access_key_id = id.to_owned();
    let name = Some(name.to_owned());
    let body = ImportKeyRequest { access_key_id, secret_access_key: secret, name };
    client.post(call::ImportKey, &body)
}

fn run_import(client: &Client, args: KeyImport) -> Result<Output, Failure> {
    let mut secret = args.secret;
    if secret == "-" {
        secret = super::read_stdin()?.trim().to_owned();
    }
    let json = import_key(client, &args.id, args.name.as_ref().unwrap_or(&args.id), secret)?;
    Output::parse(json, |key: GetKeyInfoResponse| {
        let has_namesake = warn_of_namesake(client, &key);
        Page::new().line(format!(
            "Imported {}. {}",
            format_id_and_name(&key),
            format_grant_hint(&key, has_namesake)
        ))
    })
}

fn set_create_bucket(
    client: &Client,
    key: &str,
    is_allowed: bool,
    create_bucket: bool,
) -> Result<Output, Failure> {
    if !create_bucket {
        return Err(Failure::Usage(
            "missing permission: --create-bucket. For permissions on a bucket, see `mews bucket \
             allow`"
                .to_owned(),
        ));
    }
    let id = find::key_id(client, key)?;
    let json = update_key(client, &id, &build_create_bucket_change(is_allowed))?;
    Output::parse(json, |key: GetKeyInfoResponse| {
        let may = if key.permissions.create_bucket { "may" } else { "may not" };
        Page::new().line(format!("{} {may} create buckets.", format_id_and_name(&key)))
    })
}

/// Returns whether another key has the same name.
fn warn_of_namesake(client: &Client, key: &GetKeyInfoResponse) -> bool {
    // The token may lack this call, and the change has succeeded anyway.
    let Ok(all) = find::list_keys(client) else { return false };
    let id = &key.access_key_id;
    let Some(other) = all.iter().find(|it| it.id != *id && it.names.contains(&key.name)) else {
        return false;
    };
    terminal::print_warning(&terminal::escape(&format!(
        "the key {} already has the name {}, so commands now need an ID for both keys. To rename \
         this one: mews key rename {} NAME",
        other.id,
        key.name,
        shell::quote(id)
    )));
    true
}

fn format_grant_hint(key: &GetKeyInfoResponse, has_namesake: bool) -> String {
    let can_be_typed =
        !has_namesake && !key.name.is_empty() && !key.name.contains(terminal::is_control);
    let word = shell::quote(if can_be_typed { &key.name } else { &key.access_key_id });
    format!("Grant access to a bucket: mews bucket allow BUCKET --key {word} --read")
}

fn show_created_key(key: GetKeyInfoResponse, has_namesake: bool) -> Page {
    show_credentials(&key).line(format_grant_hint(&key, has_namesake))
}

fn show_rotated_key(key: GetKeyInfoResponse) -> Page {
    let end = match &key.previous_secret_expiration {
        Some(at) => format!("end at {}", format_time(at)),
        None => "have ended".to_owned(),
    };
    show_credentials(&key)
        .line(format!("The old secret, its sessions and its links {end}. Update the clients."))
}

fn show_credentials(key: &GetKeyInfoResponse) -> Page {
    let rows = vec![
        labelled_row("access key", &key.access_key_id),
        labelled_row("secret key", or_dash(key.secret_access_key.as_ref())),
        labelled_row("name", &key.name),
        labelled_row("expires", format_expiry(&key.expiration, key.expired)),
    ];
    Page::new().pairs(rows).blank_line()
}

fn show_shell_exports(key: GetKeyInfoResponse) -> Page {
    let secret = or_dash(key.secret_access_key);
    Page::new()
        .line(format!("export AWS_ACCESS_KEY_ID={}", shell::quote(&key.access_key_id)))
        .line(format!("export AWS_SECRET_ACCESS_KEY={}", shell::quote(&secret)))
}

fn show_keys(keys: Vec<ListKeysResponseItem>) -> Page {
    if keys.is_empty() {
        return Page::new().line("No access keys. Create one: mews key create NAME");
    }
    let rows = keys.into_iter().map(|key| {
        let expiry = format_expiry(&key.expiration, key.expired);
        [key.id, key.name, format_time(&key.created), expiry]
    });
    Page::new().table(["access key", "name", "created", "expires"], rows)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{admin::value::sample, page::Screen};

    fn render_plain(page: Page) -> String {
        page.render(Screen::default())
    }

    #[test]
    fn keys_are_listed_with_their_expiry() {
        let answer = json!([
            { "id": "GK1f", "name": "backup", "created": "2026-11-30T01:02:03.456Z", "expiration": null, "expired": false },
            { "id": "GK2e", "name": "old", "created": null, "expiration": "2026-01-01T00:00:00Z", "expired": true },
        ]);
        let expected = "\
access key  name    created               expires
GK1f        backup  2026-11-30T01:02:03Z  never
GK2e        old     -                     expired
";
        assert_eq!(render_plain(show_keys(sample(&answer))), expected);
        assert!(render_plain(show_keys(sample(&json!([])))).contains("mews key create"));
    }

    #[test]
    fn new_key_is_shown_with_its_secret_or_as_shell_exports() {
        let key = json!({
            "accessKeyId": "GK1f", "secretAccessKey": "5e/c+2", "name": "it's", "expiration": null,
        });
        let expected = "\
access key  GK1f
secret key  5e/c+2
name        it's
expires     never

Grant access to a bucket: mews bucket allow BUCKET --key 'it'\\''s' --read
";
        assert_eq!(render_plain(show_created_key(sample(&key), false)), expected);
        let expected = "export AWS_ACCESS_KEY_ID=GK1f\nexport AWS_SECRET_ACCESS_KEY=5e/c+2\n";
        assert_eq!(render_plain(show_shell_exports(sample(&key))), expected);
    }
}
