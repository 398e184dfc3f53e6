//! The client side of HTTP, TLS and S3, below all commands.
//!
//! An [`HttpClient`] sends requests to an [`Endpoint`]. An [`S3Bucket`] signs those of S3.
//! The Admin API calls below `/v2/` use [`send_admin_call`] instead, except for the pages of
//! records that a transfer reads on an [`S3Connection`].

mod admin_call;
mod endpoint;
mod http;
mod options;
mod response;
mod retry;
mod s3;
#[cfg(test)]
pub mod tests;
mod tls;

pub use admin_call::send_admin_call;
pub use endpoint::{CONNECT_TIMEOUT, Endpoint, ServerUrl, complete_address, with_timeout};
pub use http::HttpClient;
pub use options::{
    BucketOptions, DEFAULT_REGION, key_from_args, key_from_env, parse_credentials, read_env,
    read_text,
};
pub use response::HttpResponse;
pub use retry::{ATTEMPTS_MAX, S3Connection, back_off, retry_while_busy};
pub use s3::{S3Bucket, S3Request, S3Store, md5_base64, uri_encode, wall_clock};
