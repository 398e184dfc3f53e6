//! The Admin API: `/v2/<Call>` with the names, methods and JSON fields of Garage's API, so that its
//! tools work here. A few calls are additions. [`mews_admin_api::call::Call`] lists all.
//!
//! The node that receives a call about the cluster answers from its own knowledge. A call about
//! nodes goes to those that its parameter `node` selects: `self`, `*`, or the prefix of an id; see
//! `each`.

#![forbid(unsafe_code)]
// Tests that match one variant mean all others, including future ones.
#![cfg_attr(test, allow(clippy::wildcard_enum_match_arm))]

mod absence;
mod accepted;
mod alert;
mod alias;
pub mod auth;
mod authorize;
mod backup;
mod backup_deletion;
mod backup_folder;
mod block;
mod browser;
mod bucket;
mod bucket_metrics;
mod certificate;
mod check_domain;
mod cluster;
mod console;
mod disk;
mod dispatch;
mod encryption;
mod error;
mod fork;
mod health;
mod history;
mod import_origin;
mod inspect;
mod invitation;
mod join;
mod json_body;
pub mod kept;
mod key;
mod key_session;
mod keyring;
mod layout;
mod lifecycle;
mod lost;
mod metric_labels;
mod metrics;
mod metrics_series;
mod objects;
mod per_node;
mod permission;
mod query;
mod quota;
mod quota_metrics;
pub mod record;
mod record_pages;
mod recovery;
mod remedy;
mod replaced;
mod row;
mod serve;
mod share;
mod space;
#[cfg(test)]
mod tests;
mod ticket;
mod token;
mod trace;
mod typed_call;
mod unclaimed;
mod undo;
mod unfinished_restore;
mod upload;
mod usage;
mod warning;
mod ways;
mod website;
mod worker;
mod zones;

pub use alert::create_alert_task;
pub use health::is_healthy;
pub use per_node::handle_peer_call;
pub use serve::{SPECIAL_PATHS, create_task, is_object_request, serve};
