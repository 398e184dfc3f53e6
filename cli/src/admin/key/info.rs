//! `mews key info`.

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{GetKeyInfoResponse, KeyInfoWay},
    call,
};
use mews_base::{plural::format_count, size::BinarySize};
use serde_json::json;

use super::{format_grant_hint, warn_of_uncovered_buckets};
use crate::{
    admin::{
        Client, Failure, Output,
        bucket::{format_grant, format_quotas},
        find, saved_key, trace,
        value::{
            format_expiry, format_time, join_or_dash, labelled_row, object_fields, or_dash,
            shorten_id,
        },
    },
    page::Page,
};

/// Show a key, its permissions and its other access.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "info")]
pub(super) struct KeyInfo {
    /// key ID or name
    #[argh(positional)]
    key: String,
    /// show the secret key
    #[argh(switch)]
    show_secret: bool,
}

pub(super) fn run_info(client: &Client, args: KeyInfo) -> Result<Output, Failure> {
    let id = find::key_id(client, &args.key)?;
    let secret = if args.show_secret { "true" } else { "false" };
    let query = [("id", &*id), ("showSecretKey", secret)];
    let json = client.call(call::GetKeyInfo, &query)?;
    let key = json.parse()?;
    // After a rotation with an unknown outcome, or at another node.
    saved_key::update_secret(client, &key);
    let (traffic, traffic_rows) = trace::fetch_key_traffic(client, &key);
    // This call reads all buckets. Its failure must not keep the secret from the operator.
    let ways = client.fetch(call::GetKeyInfo, &[("id", &*id), ("showWays", "true")]);
    let ways = ways.map(|answer| answer.ways.unwrap_or_default());
    let page = show_key(key, traffic_rows).append(show_ways(ways.as_deref()));
    let mut fields = object_fields(json.raw());
    fields.insert("traffic".to_owned(), traffic);
    fields.insert("ways".to_owned(), json!(ways.ok()));
    Ok(Output::with_page(fields, page))
}

fn show_key(key: GetKeyInfoResponse, traffic_rows: Vec<Vec<String>>) -> Page {
    let mut rows =
        vec![labelled_row("access key", &key.access_key_id), labelled_row("name", &key.name)];
    rows.extend(key.secret_access_key.as_ref().map(|secret| labelled_row("secret key", secret)));
    let overlap_end = key.previous_secret_expiration.as_deref().map(format_time);
    rows.extend(overlap_end.map(|end| labelled_row("old secret ends", end)));
    rows.push(labelled_row("created", format_time(&key.created)));
    rows.push(labelled_row("expires", format_expiry(&key.expiration, key.expired)));
    rows.push(labelled_row(
        "may create buckets",
        if key.permissions.create_bucket { "yes" } else { "no" },
    ));
    if key.quotas.max_size.or(key.quotas.max_objects).is_some() {
        let usage = key.usage.as_ref().map(|usage| {
            let bytes = BinarySize(usage.bytes);
            let metadata = BinarySize(usage.metadata_bytes);
            let objects = format_count(usage.objects, "object", "objects");
            format!("{objects}, {bytes}, and {metadata} of metadata")
        });
        rows.push(labelled_row("quotas", format_quotas(&key.quotas)));
        rows.push(labelled_row("usage", usage.as_deref().unwrap_or("unknown; see `mews status`")));
    }
    rows.extend(traffic_rows);
    let page = Page::new().pairs(rows).append(warn_of_uncovered_buckets(&key)).blank_line();
    if key.buckets.is_empty() {
        return page
            .line(format!("It has no permissions on buckets. {}", format_grant_hint(&key, false)));
    }
    let rows = key.buckets.into_iter().map(|bucket| {
        let name = or_dash(bucket.global_aliases.first());
        let grant = format_grant(bucket.permissions, &bucket.prefixes);
        [name, grant, join_or_dash(&bucket.local_aliases), shorten_id(&bucket.id)]
    });
    page.table(["bucket", "permissions", "local alias", "id"], rows)
}

fn show_ways(ways: Result<&[KeyInfoWay], &Failure>) -> Page {
    let ways = match ways {
        Ok([]) => return Page::new(),
        Ok(ways) => ways,
        Err(failure) => {
            let text = format!("Cannot tell whether a policy gives this key access: {failure}");
            return Page::new().blank_line().warning(text);
        }
    };
    let build_row = |it: &KeyInfoWay| {
        let name = it.global_aliases.first().cloned().unwrap_or_else(|| shorten_id(&it.bucket_id));
        [name, it.way.text.clone()]
    };
    let mut rows: Vec<_> = ways.iter().map(build_row).collect();
    rows.sort();
    Page::new().blank_line().table(["bucket", "access without a permission"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{admin::value::sample, page::Screen};

    #[test]
    fn key_info_shows_access_by_a_policy_or_says_that_it_is_unknown() {
        let way = json!({ "who": "key", "setting": "policy", "text": "the policy lets it read" });
        let ways: Vec<KeyInfoWay> = sample(&json!([{ "globalAliases": ["payroll"], "way": way }]));
        let render = |ways| show_ways(ways).render(Screen::default());
        assert!(render(Ok(&ways)).contains("payroll  the policy lets it read"));
        assert_eq!(render(Ok(&[])), "");
        assert!(render(Err(&Failure::failed("no quorum"))).contains("Cannot tell"));
    }

    #[test]
    fn key_info_shows_permissions() {
        let mut answer = json!({
            "accessKeyId": "GK1f", "name": "backup", "created": "2026-11-30T01:02:03Z",
            "expiration": "2027-11-30T01:02:03Z", "expired": false,
            "permissions": { "createBucket": true },
            "buckets": [{
                "id": "8e1a23f0c4d5b697aaaa", "globalAliases": ["photos"], "localAliases": ["mine"],
                "permissions": { "read": true, "write": true, "owner": false },
            }],
        });
        let expected = "\
access key          GK1f
name                backup
created             2026-11-30T01:02:03Z
expires             2027-11-30T01:02:03Z
may create buckets  yes

bucket  permissions  local alias  id
photos  read, write  mine         8e1a23f0c4d5b697
";
        assert_eq!(show_key(sample(&answer), Vec::new()).render(Screen::default()), expected);
        answer["secretAccessKey"] = json!("5ec2e7");
        answer["buckets"] = json!([]);
        let text = show_key(sample(&answer), Vec::new()).render(Screen::default());
        assert!(text.contains("secret key          5ec2e7\n"), "{text}");
        assert!(text.contains("mews bucket allow BUCKET --key backup --read"), "{text}");
    }
}
