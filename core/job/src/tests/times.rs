//! The types of time for tests of pure functions, from a single node whose clock is right.

use mews_base::{
    id::NodeId,
    time::{Now, Timestamp},
};
use mews_cluster::view::{Config, CorrectedTime, View};
use mews_domain::clock::TrustedTime;

fn build_view() -> View {
    View::single(NodeId::default(), 1, Config::default())
}

pub(crate) fn trusted(wall: Timestamp) -> TrustedTime {
    TrustedTime::assume(wall, build_view().agreed_time(Now { wall, ..Now::default() }))
}

pub(crate) fn corrected(wall: Timestamp) -> CorrectedTime {
    build_view().corrected_time(Now { wall, ..Now::default() })
}
