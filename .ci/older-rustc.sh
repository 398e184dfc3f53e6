#!/usr/bin/env bash
# Lets Rust 1.96 type-check the workspace, by enabling the features that became stable afterwards.
# .ci/release sets this script as RUSTC_WORKSPACE_WRAPPER where rustup lacks a target.
#
# RUSTFLAGS would also reach the dependencies, and a `no_std` crate refuses the features of `std`.
# With --target, it would also miss the workspace's build scripts.
# The script needs bash, because dash drops variables with a hyphen, such as CARGO_BIN_EXE_mews-sim.
features=bool_to_result,drop_guard,fs_set_times,never_type,result_option_map_or_default
features=$features,str_from_utf16_endian,strip_circumfix,trim_prefix_suffix

RUSTC_BOOTSTRAP=1 exec "$@" "-Zcrate-attr=feature($features)" --allow unused_features
