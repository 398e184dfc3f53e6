//! The standard workloads for comparisons of Mews with other stores.

use crate::bench::{
    BenchArgs,
    workload::{Workload, WorkloadKind},
};

/// Kind, size and connections, in order of execution.
const WORKLOADS: [(WorkloadKind, u64, usize); 12] = [
    (WorkloadKind::Put, 1 << 10, 1),
    (WorkloadKind::Put, 1 << 10, 64),
    (WorkloadKind::Get, 1 << 10, 1),
    (WorkloadKind::Get, 1 << 10, 64),
    (WorkloadKind::Head, 1 << 10, 64),
    (WorkloadKind::Mixed, 1 << 10, 64),
    (WorkloadKind::Put, 64 << 10, 32),
    (WorkloadKind::Get, 64 << 10, 32),
    (WorkloadKind::List, 1 << 10, 1),
    (WorkloadKind::Put, 16 << 20, 4),
    (WorkloadKind::Get, 16 << 20, 4),
    (WorkloadKind::Delete, 1 << 10, 64),
];

/// Other parameters come from the arguments. `--objects` only applies to workloads with small
/// objects: the same number of 16 MiB objects would fill a disk.
pub fn list_workloads(args: &BenchArgs) -> Vec<Workload> {
    let by_size = BenchArgs { objects: None, ..args.clone() };
    let row = |(kind, size, connections)| {
        let is_small = matches!(kind, WorkloadKind::List | WorkloadKind::Delete);
        Workload::new(kind, size, connections, if is_small { args } else { &by_size })
    };
    WORKLOADS.into_iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use argh::FromArgs;

    use super::*;

    #[test]
    fn no_suite_workload_prepares_more_than_256_mib() {
        let args = BenchArgs::from_args(&["bench"], &["--suite", "--objects", "20000"]).unwrap();
        for row in list_workloads(&args) {
            let bytes = row.objects * row.size;
            assert!(bytes <= 256 << 20, "{}: {bytes} bytes beforehand", row.title());
        }
        let list =
            list_workloads(&args).into_iter().find(|row| row.kind == WorkloadKind::List).unwrap();
        assert_eq!(list.title(), "LIST 1000 of 20000");
    }
}
