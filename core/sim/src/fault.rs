//! Faults to plant, as a test of the checkers. Each breaks a guarantee that the rest of the store relies on. They are
//! in the host, which performs the effects, or in its disks; the core itself is never changed.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// Syncs of the database do nothing.
    DatabaseSync,
    /// Commits are acknowledged before the sync of the journal.
    JournalSync,
    /// Block files are not synced.
    FileSync,
    /// The directories of block files are not synced.
    DirectorySync,
    /// Commits are acknowledged before they are done.
    EarlyAnswer,
    /// Blocks are acknowledged before their rows are committed.
    EarlyBlockAnswer,
    /// The rows of a block are committed before its file is written.
    RowsBeforeFile,
    /// Blocks are not pinned between the write of their file and of their rows, and the reaper does not check the count
    /// again.
    Pin,
    /// Unreferenced blocks are reaped at once.
    BlockDelay,
    /// The guards of batches are not checked.
    Guards,
    /// References to blocks are not written.
    References,
    /// Deletions are acknowledged, but not executed.
    Tombstones,
    /// Intents are not written.
    Intents,
    /// Payloads of small objects are truncated.
    Payloads,
    /// Reads are answered from an old snapshot.
    StaleReads,
    /// A bucket's counters become wrong.
    Counters,
    /// Queued work is lost.
    Queue,
    /// Writes to other nodes are acknowledged when they are sent, so a single node is a quorum.
    QuorumOfOne,
    /// Replicas consider each other equal, and do not synchronise.
    Sync,
    /// Tombstones are collected at once, even if other holders lack them.
    EarlyForget,
    /// Missing blocks are not fetched.
    Fetch,
    /// Batches that refer to dropped data are not refused.
    Fencing,
    /// Batches that create an object in a sealed bucket are not refused.
    Seal,
    /// Acceptors obey every proposer, regardless of their promises.
    Promises,
    /// Replicas forget what they have promised and accepted for conditional writes.
    Claims,
    /// Reads do not repair stale replicas.
    ReadRepair,
    /// All requests claim to use the newest layout.
    Outdated,
    /// The other holders of a block are assumed to have it.
    Offload,
    /// A node that has lost its rows answers as if it had them all.
    Recovering,
    /// The restore of an older database goes unnoticed.
    Starts,
    /// A copy of an object onto itself replaces any write made since its source was read.
    CopyPlace,
    /// A copy of an object onto itself replaces tags set since its source was read.
    Marks,
    /// Versions are lost when another one replaces them, as in a bucket without versioning.
    Versions,
    /// The deletion of a version is not written.
    DeletedVersions,
    /// Locks of versions are not written.
    Locks,
    /// A superseded write is repeated, although a reader may have seen it.
    Superseded,
    /// A read returns a row that was replaced during its repair.
    Replaced,
    /// A read writes old rows back although their tombstones have been collected meanwhile.
    Collected,
    /// At the start, files of blocks that the database does not count are unlinked, even if the database is the wrong
    /// one.
    Orphans,
    /// Data with an old intent is dropped without a check of the rows that may refer to it.
    OldIntents,
    /// Jobs that delete ask only their own node.
    Proofs,
    /// A node without a role assumes that the present holders have all of its rows.
    HandOver,
    /// A copy assumes that all replicas have the files of its blocks.
    CopiedBlocks,
    /// Values are returned without a check of their checksums.
    Checksums,
    /// Events that a webhook did not accept count as delivered.
    Deliveries,
    /// Keys are not frozen while they are copied to their new shards.
    Freeze,
    /// Nodes of the previous release claim the current level.
    Levels,
    /// The status always says that the cluster is healthy.
    Health,
}

impl Fault {
    /// Faults that show on a single node.
    pub const ALONE: [Self; 18] = [
        Self::DatabaseSync,
        Self::JournalSync,
        Self::FileSync,
        Self::DirectorySync,
        Self::EarlyAnswer,
        Self::EarlyBlockAnswer,
        Self::RowsBeforeFile,
        Self::Pin,
        Self::BlockDelay,
        Self::Guards,
        Self::References,
        Self::Tombstones,
        Self::Intents,
        Self::Payloads,
        Self::StaleReads,
        Self::Counters,
        Self::Queue,
        Self::CopyPlace,
    ];

    /// Faults that show in a cluster.
    pub const CLUSTER: [Self; 32] = [
        Self::QuorumOfOne,
        Self::EarlyAnswer,
        Self::Sync,
        Self::EarlyForget,
        Self::Fetch,
        Self::Fencing,
        Self::Seal,
        Self::Promises,
        Self::Claims,
        Self::ReadRepair,
        Self::Outdated,
        Self::Offload,
        Self::Recovering,
        Self::Starts,
        Self::CopyPlace,
        Self::Marks,
        Self::Versions,
        Self::DeletedVersions,
        Self::Locks,
        Self::Superseded,
        Self::Replaced,
        Self::Collected,
        Self::Orphans,
        Self::OldIntents,
        Self::Proofs,
        Self::HandOver,
        Self::CopiedBlocks,
        Self::Checksums,
        Self::Deliveries,
        Self::Freeze,
        Self::Levels,
        Self::Health,
    ];

    /// The name on the command line and in scenarios.
    pub fn name(self) -> &'static str {
        match self {
            Self::DatabaseSync => "database-sync",
            Self::JournalSync => "journal-sync",
            Self::FileSync => "file-sync",
            Self::DirectorySync => "directory-sync",
            Self::EarlyAnswer => "early-answer",
            Self::EarlyBlockAnswer => "early-block-answer",
            Self::RowsBeforeFile => "rows-before-file",
            Self::Pin => "pin",
            Self::BlockDelay => "block-delay",
            Self::Guards => "guards",
            Self::References => "references",
            Self::Tombstones => "tombstones",
            Self::Intents => "intents",
            Self::Payloads => "payloads",
            Self::StaleReads => "stale-reads",
            Self::Counters => "counters",
            Self::Queue => "queue",
            Self::QuorumOfOne => "quorum-of-one",
            Self::Sync => "sync",
            Self::EarlyForget => "early-forget",
            Self::Fetch => "fetch",
            Self::Fencing => "fencing",
            Self::Seal => "seal",
            Self::Promises => "promises",
            Self::Claims => "claims",
            Self::ReadRepair => "read-repair",
            Self::Outdated => "outdated",
            Self::Offload => "offload",
            Self::Recovering => "recovering",
            Self::Starts => "starts",
            Self::CopyPlace => "copy-place",
            Self::Marks => "marks",
            Self::Versions => "versions",
            Self::DeletedVersions => "deleted-versions",
            Self::Locks => "locks",
            Self::Superseded => "superseded",
            Self::Replaced => "replaced",
            Self::Collected => "collected",
            Self::Orphans => "orphans",
            Self::OldIntents => "old-intents",
            Self::Proofs => "proofs",
            Self::HandOver => "hand-over",
            Self::CopiedBlocks => "copied-blocks",
            Self::Checksums => "checksums",
            Self::Deliveries => "deliveries",
            Self::Freeze => "freeze",
            Self::Levels => "levels",
            Self::Health => "health",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALONE.into_iter().chain(Self::CLUSTER).find(|fault| fault.name() == name)
    }
}
