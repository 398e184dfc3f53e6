//! Black-box tests that both Mews daemons must pass. They start the programs and know nothing of
//! their internals.
//!
//! All of them are in one test program, so that the waiting times of some overlap with the work of
//! others.

#![cfg(any(test, doc))]

/// Makes two tests of each function `fn(binary: &Path)`: `tokio::NAME` with `mewsd`, and
/// `smol::NAME` with `mewsd-smol`.
macro_rules! test_both_daemons {
    ($($(#[cfg($condition:meta)])? $(#[ignore = $reason:tt])? $case:ident,)+) => {
        mod tokio {
            $(
                $(#[cfg($condition)])?
                #[test]
                $(#[ignore = $reason])?
                fn $case() { super::$case(&crate::programs::mewsd()) }
            )+
        }
        mod smol {
            $($(#[cfg($condition)])? test_smol_daemon!($case $(, $reason)?);)+
        }
    };
}

/// The daemons share nearly all code, so the test of the second daemon is always ignored: by
/// default, for `.ci/run`.
macro_rules! test_smol_daemon {
    ($case:ident) => {
        test_smol_daemon!($case, "left to .ci/run");
    };
    ($case:ident, $reason:tt) => {
        #[test]
        #[ignore = $reason]
        fn $case() {
            super::$case(&crate::programs::mewsd_smol())
        }
    };
}

mod admin;
mod backup;
mod busy_board;
mod clients;
mod cluster;
mod commands;
mod configured;
mod crowds;
mod daemon;
mod events;
mod export;
mod folders;
mod hidden_quota;
mod http_cases;
mod imports;
mod kill9;
mod lifecycle;
mod metrics;
mod programs;
mod seeds;
mod shared;
mod signed;
mod slow_clients;
mod stalled_disks;
mod stalled_visitors;
mod tls;
mod tools;
mod transfers;
mod upgrade;
mod websites;
mod wire;
