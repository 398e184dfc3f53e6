//! The disks of nodes, in the Admin API and in metrics.

use mews_admin_api::api;
use mews_base::{
    date,
    metrics::{family, page::MetricsPage},
};
use mews_cluster::task::Cx;
use mews_job::watch;
use mews_store::block::status::{DiskErrors, DiskState, DiskStatus};

use crate::{cluster, error::AdminError};

/// A faulty disk must not look full.
fn has_space_figures(disk: &DiskStatus) -> bool {
    disk.total > 0 && !disk.state.is_faulty()
}

pub(super) fn describe_disk(disk: &DiskStatus, is_node_up: bool) -> api::DiskResp {
    let space = api::FreeSpaceResp { available: disk.available, total: disk.total };
    api::DiskResp {
        path: disk.path.clone(),
        kind: disk.kind().to_owned(),
        read_only: disk.is_read_only,
        state: if is_node_up { disk.state.name().into() } else { api::DiskStateResp::Unknown },
        seen: disk.seen.clone(),
        read_errors: disk.errors.read,
        write_errors: disk.errors.write,
        checksum_errors: disk.errors.checksum,
        verified_at: disk.verified_at.map(date::to_iso8601),
        space: has_space_figures(disk).then_some(space),
    }
}

pub(super) async fn clear_errors(
    cx: &Cx,
    request: Option<api::DiskClearRequest>,
) -> Result<api::LocalClearDiskErrorsResponse, AdminError> {
    let me = cluster::read_status(cx).await.nodes.into_iter().filter(|it| it.id == cx.view().node);
    let mut paths: Vec<String> = me.flat_map(|node| node.disks).map(|disk| disk.path).collect();
    if let Some(wanted) = request.and_then(|request| request.path) {
        paths.retain(|path| path.trim_end_matches('/') == wanted.trim_end_matches('/'));
        if paths.is_empty() {
            let message = format!("this node has no directory `{wanted}`; see `mews disk list`");
            return Err(AdminError::invalid(message));
        }
    }
    watch::clear_disk_errors(cx, paths.clone()).await?;
    Ok(api::LocalClearDiskErrorsResponse { paths })
}

/// The path comes from this node's own report, so no caller can have another directory written.
pub(super) async fn initialize(
    cx: &Cx,
    request: api::InitializeDiskRequest,
) -> Result<api::Nothing, AdminError> {
    let me = cluster::read_status(cx).await.nodes.into_iter().filter(|it| it.id == cx.view().node);
    let path = find_missing(me.flat_map(|node| node.disks), &request.path).ok_or_else(|| {
        let path = &request.path;
        AdminError::invalid(format!("this node misses no data directory `{path}`"))
    })?;
    cx.initialize_disk(path.clone()).await.map_err(AdminError::invalid)?;
    // They are those of the old disk.
    watch::clear_disk_errors(cx, vec![path]).await?;
    Ok(api::Nothing)
}

fn find_missing(disks: impl Iterator<Item = DiskStatus>, wanted: &str) -> Option<String> {
    let missing = disks.filter(|disk| !disk.is_metadata && disk.state == DiskState::Missing);
    let mut paths = missing.map(|disk| disk.path);
    paths.find(|path| path.trim_end_matches('/') == wanted.trim_end_matches('/'))
}

pub(super) fn write_metrics(page: &mut MetricsPage, disks: &[DiskStatus]) {
    for disk in disks {
        for state in DiskState::ALL {
            page.flag(
                &family::DISK_STATE,
                &[disk.kind(), &disk.path, state.name()],
                disk.state == state,
            );
        }
    }
    for disk in disks {
        let DiskErrors { read, write, checksum } = disk.errors;
        for (kind, count) in [("read", read), ("write", write), ("checksum", checksum)] {
            page.sample(&family::DISK_ERRORS, &[disk.kind(), &disk.path, kind], count);
        }
    }
    let measured = || disks.iter().filter(|disk| has_space_figures(disk));
    for disk in measured() {
        page.sample(&family::DISK_AVAILABLE, &[disk.kind(), &disk.path], disk.available);
    }
    for disk in measured() {
        page.sample(&family::DISK_SIZE, &[disk.kind(), &disk.path], disk.total);
    }
    for disk in disks {
        if let Some(at) = disk.verified_at {
            page.sample(&family::DISK_VERIFIED, &[disk.kind(), &disk.path], at.seconds());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_data_directory_may_be_initialized() {
        let disk = |path: &str, is_metadata, state| DiskStatus {
            path: path.to_owned(),
            is_metadata,
            is_read_only: false,
            state,
            seen: None,
            errors: DiskErrors::default(),
            verified_at: None,
            total: 0,
            available: 0,
            returns: 0,
            confirmed_refusals: None,
            compaction: None,
        };
        let disks = [
            disk("/gone", false, DiskState::Missing),
            disk("/failing", false, DiskState::Failing),
            disk("/meta", true, DiskState::Missing),
        ];
        let find = |path| find_missing(disks.iter().cloned(), path);
        assert_eq!(find("/gone/").as_deref(), Some("/gone"));
        for path in ["/failing", "/meta", "/gone/below", "/other", ""] {
            assert_eq!(find(path), None, "{path}");
        }
    }
}
