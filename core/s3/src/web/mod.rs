//! Serves buckets as websites: unsigned GET and HEAD requests of browsers.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/userguide/WebsiteHosting.html>

pub mod challenge;
pub mod page;
pub mod page_request;
pub mod rule;
pub mod serve;
#[cfg(test)]
mod tests;
