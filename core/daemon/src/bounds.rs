//! Resource limits of a daemon, derived from the machine.

use mews_cluster::node::REQUESTS_MAX;
use mews_store::block::hash_cache::HASH_CACHE_BYTES_MIN;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResourceLimits {
    /// Client connections of the S3 API and of websites. Further ones are refused with 503.
    pub connections: usize,
    /// The connections to the S3 API that the memory allows, with and without TLS together.
    pub s3_connections: usize,
    /// The part of all connections that websites may use, with and without TLS together.
    pub visitors: usize,
    /// Downloads in progress, on all ports together.
    pub downloads: usize,
    /// Bytes of all blocks of uploads, and again of all blocks of downloads.
    pub direction_bytes: usize,
    /// The [working memory](crate::buffers::Capacity::working) of uploads, documents and copies.
    pub upload_bytes: usize,
    /// The working memory of downloads, and of blocks that are read for their checksums.
    pub download_bytes: usize,
    /// Bytes of blocks read from disk for other nodes and background jobs. Separate, so that slow
    /// clients do not stall these.
    pub load_bytes: usize,
    /// The page cache of the database, in bytes.
    pub cache_bytes: usize,
    /// Bytes for the hashes that allow partial reads of blocks.
    pub hash_cache_bytes: usize,
    /// Threads that read block files. Half as many hash and compress.
    pub blocking_threads: usize,
    /// Concurrent scans and listings. As many objects may be read from a database that is not in
    /// memory.
    pub scans: usize,
    /// Threads of the runtime.
    pub worker_threads: usize,
    /// Whether a few MiB matter more than speed: below 1.5 GiB.
    pub is_memory_scarce: bool,
}

impl ResourceLimits {
    /// The size of the runtime's pool, whose threads start on demand. Each kind of work has its own
    /// limit within it, and a data directory that hangs keeps up to two sets of threads.
    pub fn count_pool_threads(&self, data_dirs: usize) -> usize {
        self.blocking_threads * (3 + 2 * data_dirs)
    }

    /// The arenas of glibc's allocator. Each keeps freed blocks of its own, and by default the
    /// pool's threads fill eight for each core. Only about one thread for each core allocates at a
    /// time.
    pub fn count_malloc_arenas(&self) -> usize {
        self.worker_threads
    }
}

/// Open files besides connections: the database, the lock, listeners, standard streams, those of
/// the runtime, and the block files and directories of blocking threads (two each).
const RESERVED_FILES: u64 = 128;

/// The minimum number of connections to the S3 API. A machine without the resources for these is
/// starved, and serves as long as it can.
pub const CONNECTIONS_MIN: usize = 16;

const MIB: u64 = 1 << 20;

/// Limits for a process that may open `open_files` files, on a machine with `memory` bytes and
/// `cores` cores.
pub fn compute_limits(open_files: u64, memory: u64, cores: usize) -> ResourceLimits {
    // One file descriptor each. An idle connection takes 13 KiB, or 30 KiB with TLS.
    let connections = open_files.saturating_sub(RESERVED_FILES).clamp(CONNECTIONS_MIN as u64, 8192);
    // A stalled response that fits into the buffers of TLS and the socket is no longer a download,
    // but keeps about 130 KiB. From 256 MiB on, such responses take at most half of the memory.
    let s3_connections = (memory / MIB * 4).max(1024);
    // The working memory is a 64th per direction, and at least 16 blocks of 1 MiB: these keep the
    // disk of a small board busy.
    let buffers = (memory / 64).clamp(16 * MIB, 256 * MIB);
    // Between the usual sizes, because the kernel reports less than a machine has.
    let is_memory_scarce = memory < 1536 * MIB;
    // For the upper levels of the database's trees. Written leaves fill whatever is left, so it is
    // small: the kernel's page cache has them too, and gives its memory back.
    let cache = if is_memory_scarce { 4 * MIB } else { (memory / 1024).clamp(8 * MIB, 64 * MIB) };
    // Anybody can visit websites. So most connections, and half of the requests in flight, remain
    // for clients with keys.
    let visitors = (memory / MIB * 768 / 1024).clamp(512, REQUESTS_MAX as u64 / 2);
    // Beside its blocks, a download takes up to 200 KiB for its task, TLS and the socket. That is
    // 60 % of the memory at most.
    let downloads = (memory / MIB * 3).clamp(512, 2048);
    let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
    // Most threads wait for a disk, some compute.
    let blocking_threads = (cores * 4).clamp(8, 64);
    ResourceLimits {
        connections: size(connections),
        s3_connections: size(s3_connections),
        visitors: size(visitors.min(connections / 4)),
        downloads: size(downloads),
        direction_bytes: size((memory / 8).clamp(16 * MIB, 256 * MIB)),
        upload_bytes: size(buffers),
        download_bytes: size(buffers - buffers / 4),
        load_bytes: size(buffers / 4),
        cache_bytes: size(cache),
        hash_cache_bytes: size(memory / 128).clamp(HASH_CACHE_BYTES_MIN, 32 << 20),
        blocking_threads,
        scans: blocking_threads / 2,
        worker_threads: cores.clamp(1, 32),
        is_memory_scarce,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_limits_scale_with_the_machine() {
        let board = compute_limits(1024, 1 << 30, 4);
        assert_eq!(board.connections, 1024 - 128);
        assert_eq!(board.upload_bytes, 16 << 20);
        assert_eq!((board.cache_bytes, board.is_memory_scarce), (4 << 20, true));
        let larger = compute_limits(1024, 1800 << 20, 4);
        assert_eq!((larger.cache_bytes, larger.is_memory_scarce), (8 << 20, false));
        let server = compute_limits(1 << 20, 64 << 30, 16);
        assert_eq!(server.connections, 8192);
        assert_eq!((board.direction_bytes, board.visitors), (128 << 20, 224));
        assert_eq!((server.direction_bytes, server.visitors), (256 << 20, 1024));
        let tiny = compute_limits(1 << 20, 64 << 20, 1);
        assert_eq!((tiny.direction_bytes, tiny.visitors), (16 << 20, 512));
        let small = compute_limits(1 << 20, 256 << 20, 1);
        assert_eq!([tiny, small, board].map(|limits| limits.downloads), [512, 768, 2048]);
        assert_eq!((server.download_bytes, server.load_bytes), (192 << 20, 64 << 20));
        assert_eq!(compute_limits(10, 0, 0).connections, 16, "a starved machine still serves");
        assert_eq!(compute_limits(10, 0, 0).worker_threads, 1);
    }
}
