//! Blocking work on the tokio runtime.

// A unit test would compile the whole daemon a second time.
#[path = "../src/runtime.rs"]
mod runtime;

use std::{
    assert_matches,
    pin::pin,
    task::{Context, Waker},
};

use mews_core::effect::PeerError;
use mews_host::runtime::Runtime;
use runtime::Tokio;
use tokio::runtime::Builder;

#[test]
fn work_that_a_shutdown_cancels_is_no_disk_error() {
    let executor = Builder::new_current_thread().build().unwrap();
    let runtime = Tokio(executor.handle().clone());
    executor.shutdown_background();

    let work = pin!(runtime.run_blocking(|| ()));
    let outcome = work.poll(&mut Context::from_waker(Waker::noop()));
    assert!(outcome.is_pending(), "{outcome:?}");
}

#[test]
fn work_that_panics_is_a_disk_error() {
    let executor = Builder::new_current_thread().build().unwrap();
    let runtime = Tokio(executor.handle().clone());

    let outcome: Result<(), _> =
        executor.block_on(runtime.run_blocking(|| panic!("a planted bug")));
    assert_matches!(outcome, Err(PeerError::Disk(_)));
}
