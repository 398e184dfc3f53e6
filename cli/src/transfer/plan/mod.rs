//! Decides what a transfer changes in the cluster. These modules only compare; they send no
//! request.
//!
//! | module | decides about |
//! |---|---|
//! | `pairing`, `cutover` | the bucket that receives each bucket of the source, and the stance there |
//! | `translation` | the keys, names and policies with which an import's source arrives |
//! | `decision` | the steps that the stance and the flags allow |
//! | `changes`, `keys` | buckets, names, quotas, permissions and access keys |
//! | `settings`, `policy` | the settings of a bucket |
//! | `access`, `review` | the access that a transfer gives only with consent |
//! | `origin` | the record by which the next import knows a bucket, and the access that it has given |
//! | `versions`, `attributes` | the versions of one key, with their tags, locks and ACLs |
//! | `deletion` | the versions of a key that `mews import --delete` may delete |
//! | `risks` | the settings that a thief may have changed |
//! | `marks` | the aliases that mark the buckets of an unfinished restore |

mod access;
pub mod attributes;
mod changes;
pub mod cutover;
pub mod decision;
pub mod deletion;
mod keys;
pub mod marks;
pub mod origin;
pub mod pairing;
pub mod policy;
pub mod review;
pub mod risks;
pub mod settings;
mod transfer_plan;
pub mod translation;
pub mod versions;

use cutover::Placements;
pub use transfer_plan::TransferPlan;

use super::model::{cluster::ClusterInventory, inventory::Inventory, options::Flags};

/// Plans the transfer of `source` into the `cluster`. An import's source must be
/// [translated](translation::translate_source) already.
pub fn plan_transfer(
    source: &Inventory,
    cluster: &ClusterInventory,
    placements: Placements,
    flags: Flags,
) -> TransferPlan {
    let plan = changes::plan_changes(source, cluster, placements, flags);
    access::review_plan(plan, source, cluster)
}
