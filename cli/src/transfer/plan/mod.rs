//! Decides what a transfer changes in the cluster. These modules only compare; they send no
//! request.
//!
//! | module | decides about |
//! |---|---|
//! | `changes`, `keys` | buckets, names, quotas, permissions and access keys |
//! | `settings`, `policy` | the settings of a bucket |
//! | `versions`, `attributes` | the versions of one key, with their tags, locks and ACLs |
//! | `deletion` | the buckets and versions in which `mews import --delete` may delete |
//! | `access` | the access that a transfer gives only with consent |
//! | `risks` | which of two states of a bucket gives more access, or deletes more |
//! | `marks` | the aliases that mark the buckets of an unfinished restore |

pub mod access;
pub mod attributes;
pub mod changes;
pub mod deletion;
mod keys;
mod list;
pub mod marks;
pub mod policy;
pub mod review;
pub mod risks;
pub mod settings;
pub mod versions;

pub use list::{Destination, TransferPlan};
