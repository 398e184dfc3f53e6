//! The facts that a node records about itself: lost and damaged rows, and the progress of its work.
//!
//! One job writes each fact, but other jobs and the rules for deleting depend on it. This layer
//! therefore imports neither. The last known time is a layer further down, in
//! [`mews_domain::clock`], because object locks need it too.

pub(crate) mod catch_up;
pub mod damage;
pub mod loss;
pub mod offload_progress;
pub(crate) mod received;
pub(crate) mod recheck;
pub(crate) mod references;
pub(crate) mod released;
pub(crate) mod repairs;
