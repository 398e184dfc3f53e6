//! Operations on buckets.

pub mod cors;
pub mod create;
pub mod delete;
pub mod document;
pub mod encryption;
pub mod head;
pub mod lifecycle;
pub mod list;
pub mod location;
pub mod lock;
pub mod notification;
pub(crate) mod ownership;
pub mod policy;
pub(crate) mod public_access_block;
pub(crate) mod setting;
pub(crate) mod tagging;
pub mod versioning;
pub mod website;

/// The header with the [ARN](format_arn) of a bucket.
const ARN_HEADER: &str = "x-amz-bucket-arn";

/// The name of a bucket in policies.
fn format_arn(name: &str) -> String {
    format!("arn:aws:s3:::{name}")
}
