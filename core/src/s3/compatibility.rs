//! The page `core/docs/compatibility.md`, from the table of operations.

use super::request::{Operation, operations};

const PAGE_INTRO: &str = "# S3 compatibility

What Mews does with each operation of S3. A test creates this page from the program's own table of operations.

| client | tested with each change |
|---|---|
| aws-cli, boto3, AWS SDK for JavaScript, minio-py, rclone, restic, s3cmd, s5cmd | yes, against both daemons |

Anything that is not supported is refused with `501 NotImplemented` and its name. This is also true for single headers and parameters.

";

const DIFFERENCES_SECTION: &str = "## Differences from AWS

| subject | Mews |
|---|---|
| accounts | There is one. Access keys are its users: `arn:aws:iam:::user/KEY` in policies |
| new buckets | ACLs count and public access is not blocked, so that uploads with `public-read` just work. Both can be changed as on AWS |
| ACLs | Canned ACLs, and documents that mean the same. Not: grants to single users, which a bucket policy can do |
| policies | All elements. Not: the condition keys `s3:object-lock-*`, tags as variables, principals of other services. `aws:SourceIp` and `aws:SecureTransport` need the option `trusted_proxies` |
| encryption | SSE-C and SSE-S3. Not: KMS |
| storage classes | Names of classes with immediate access are kept, and all objects are stored alike. Others are refused |
| objects of 5 MiB to 5 GiB with `Transfer-Encoding: chunked` | accepted without a declared length |
| `If-None-Match` of a DELETE | refused |
| copies of multipart objects | keep the entity tag, because their data is not read again |
| a completed upload that is completed again | The answer is repeated, because the first one may have been lost |
| event notifications | To webhooks of the configuration, for created, deleted and expired objects. Not: other events, EventBridge |
| lifecycle rules | Not: transitions to other storage classes |
| requester pays, MFA delete, replication, inventory, access points | refused |
";

fn format_list(names: &[&str]) -> String {
    let names: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
    format!("{}.\n\n", names.join(", "))
}

#[test]
fn compatibility_page_matches_operation_table() {
    let names = |wanted: fn(&Operation) -> bool| {
        let mut names: Vec<_> = operations().filter(wanted).map(Operation::name).collect();
        names.sort_unstable();
        names.dedup();
        names
    };
    let is_unset = |op: &Operation| matches!(op, Operation::ReadUnset { .. });
    let is_missing = |op: &Operation| matches!(op, Operation::Unsupported { .. });
    let is_supported =
        |op: &Operation| !matches!(op, Operation::ReadUnset { .. } | Operation::Unsupported { .. });
    let page = format!(
        "{PAGE_INTRO}## Supported\n\n{}## Answered as if never set\n\nThese settings do not exist. A read gets the answer of AWS for a \
         bucket without them, because clients read them first.\n\n{}## Not supported\n\n{}{DIFFERENCES_SECTION}",
        format_list(&names(is_supported)),
        format_list(&names(is_unset)),
        format_list(&names(is_missing)),
    );
    mews_golden::check("core/docs/compatibility.md", &page);
}
