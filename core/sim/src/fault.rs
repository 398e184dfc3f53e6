//! Faults to plant, as a test of the checkers. Each breaks a guarantee that the rest of the store
//! relies on. They are in the host, which performs the effects, or in its disks; the core itself is
//! never changed.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PlantedFault {
    /// Syncs of the database do nothing.
    NoDatabaseSync,
    /// Commits are acknowledged before the sync of the journal.
    NoJournalSync,
    /// Block files are not synced.
    NoFileSync,
    /// The directories of block files are not synced.
    NoDirectorySync,
    /// A checkpoint does not sync the files of the blocks in the journal.
    NoCheckpointSync,
    /// A start does not write the blocks in the journal again.
    NoBlockReplay,
    /// Commits are acknowledged before they are done.
    EarlyCommitAck,
    /// Blocks are acknowledged before their rows are committed.
    EarlyBlockAck,
    /// The rows of a block are committed before its file is written.
    RowsBeforeFile,
    /// Blocks are not pinned between the write of their file and of their rows, and the reaper does
    /// not check the count again.
    NoBlockPin,
    /// Unreferenced blocks are reaped at once.
    NoBlockDelay,
    /// The guards of batches are not checked.
    NoGuards,
    /// References to blocks are not written.
    LostBlockRefs,
    /// Deletions are acknowledged, but not executed.
    LostTombstones,
    /// Intents are not written.
    LostIntents,
    /// Payloads of small objects are truncated.
    ShortPayloads,
    /// Reads are answered from an old snapshot.
    StaleReads,
    /// A bucket's counters become wrong.
    WrongCounters,
    /// Queued work is lost.
    LostQueueItems,
    /// Writes to other nodes are acknowledged when they are sent, so a single node is a quorum.
    QuorumOfOne,
    /// Replicas consider each other equal, and do not synchronise.
    NoAntiEntropy,
    /// Tombstones are collected at once, even if other holders lack them.
    EarlyTombstoneGc,
    /// Missing blocks are not fetched.
    NoBlockFetch,
    /// Batches that refer to dropped data are not refused.
    NoFencing,
    /// Batches that create an object in a sealed bucket are not refused.
    IgnoredSeal,
    /// Acceptors obey every proposer, regardless of their promises.
    IgnoredPromises,
    /// Replicas forget what they have promised and accepted for conditional writes.
    LostClaims,
    /// The deletion of a current version promotes the next one without regard to the conditional
    /// writes that replicas have accepted.
    BlindPromotion,
    /// Requests take every node for connected, and so send writes that cannot succeed.
    HiddenIsolation,
    /// Reads do not repair stale replicas.
    NoReadRepair,
    /// All requests claim to use the newest layout.
    ForgedLayout,
    /// The other holders of a block are assumed to have it.
    BlindOffload,
    /// A node that has lost its rows answers as if it had them all.
    HiddenRecovery,
    /// The restore of an older database goes unnoticed.
    UnnoticedRestore,
    /// A copy of an object onto itself replaces any write made since its source was read.
    SelfCopyWins,
    /// A copy of an object onto itself replaces tags set since its source was read.
    SelfCopyTagsWin,
    /// Versions are lost when another one replaces them, as in a bucket without versioning.
    LostVersions,
    /// The deletion of a version is not written.
    LostVersionDeletes,
    /// Locks of versions are not written.
    LostLocks,
    /// A superseded write is repeated, although a reader may have seen it.
    RepeatedWrite,
    /// A read returns a row that was replaced during its repair.
    ReplacedRowRead,
    /// A read writes old rows back although their tombstones have been collected meanwhile.
    RevivedRows,
    /// At the start, files of blocks that the database does not count are unlinked, even if the
    /// database is the wrong one.
    BlindOrphanGc,
    /// The searches `versions`, `uploads`, `block-refs` and `orphans` call everything unclaimed.
    BlindSearches,
    /// Each pause of expiry ends as soon as it has begun.
    NoPause,
    /// A node with an old database does not forget its drops.
    KeptOldDrops,
    /// No node restores references after a loss.
    NoRestoration,
    /// Data with an old intent is dropped without a check of the rows that may refer to it. A
    /// second guard, the done intent, prevents the loss until it is collected. So this needs a
    /// restored database.
    BlindIntentDrop,
    /// Jobs that delete ask only their own node.
    LocalProofsOnly,
    /// A node without a role assumes that the present holders have all of its rows.
    NoHandOver,
    /// A site that lags gives up its old data at once.
    NoKeptData,
    /// The queue finds no hold, and deletes the blocks of snapshots that are still offered.
    EarlyRelease,
    /// The holds of daily snapshots neither end nor yield.
    EndlessHold,
    /// Nodes that have kept a quorum adopt a recovery that calls them lost.
    AdoptedRecovery,
    /// A restored database counts as one of this cluster, wherever it comes from.
    ForgedOrigin,
    /// A copy assumes that all replicas have the files of its blocks.
    BlindBlockCopy,
    /// Pieces from the own disk reach the client without verification.
    UnverifiedPieces,
    /// Values are returned without a check of their checksums.
    IgnoredChecksums,
    /// Events that a webhook did not accept count as delivered.
    LostEvents,
    /// Keys are not frozen while they are copied to their new shards.
    NoReshardFreeze,
    /// Nodes of the previous release claim the current level.
    ForgedLevel,
    /// A start ignores the marks of a ban on its disks.
    ForgottenBan,
    /// A start takes all members for off, and obeys the first that answers.
    NoHearing,
    /// A node without a majority serves by its own keys, whichever nodes it has compared them with.
    TrustedCutOffRows,
    /// The status always says that the cluster is healthy.
    AlwaysHealthy,
    /// The status counts the copies that the layout assigns, whether they exist or not.
    AssumedCopies,
    /// A salvage begins with no objects, and relies on the other nodes.
    EmptySalvage,
    /// A snapshot does not report the damaged rows that it copies.
    UnverifiedSnapshot,
    /// A node that announces a salvage waits for ever.
    EndlessWait,
    /// A copied data directory is assumed to have all its files.
    UncheckedCopy,
    /// The repair of tables removes a damaged row that no other replica has.
    RemovedRottenRow,
    /// The status knows nothing of the wanted copies.
    ForgottenCopies,
    /// A remedy reports success, and does nothing.
    IdleRemedy,
    /// The status of a healthy cluster names no node and no zone that it needs.
    AssumedSurvival,
    /// A node does not report that its disk is full.
    HiddenFullDisk,
    /// A change of the copies is applied although it stops requests.
    UncheckedChange,
    /// A drained node may be switched off although it is the only relay.
    ForgottenRelay,
    /// No problem and no plan tells of a loss.
    SilentLoss,
    /// Each read of a snapshot is answered from the host's oldest one.
    StaleSnapshot,
    /// An object that an undo brings back replaces the concurrent writes of clients.
    LateUndo,
    /// A snapshot shows the present settings of a bucket, so an undo takes new readers for former
    /// ones.
    ForgedAudience,
    /// The trash answers with the first version of each key, which may have arrived last.
    StaleTrash,
    /// The trash claims to be complete after it has lost rows.
    SilentGap,
    /// The trash always reports a gap, which would excuse everything.
    NeedlessGap,
    /// An undo ignores the end of the accident.
    IgnoredUntil,
    /// An undo from the menu brings objects back as they were at the start of the period.
    IgnoredAsDeleted,
    /// The history does not report that it has dropped entries.
    SilentRotation,
    /// The trash lists no version that ended before the period, so a plan misses overwrites.
    ShortSightedTrash,
    /// An undo leaves overwritten objects as they are, although it was told to overwrite them.
    IgnoredOverwrite,
    /// The trash forgets replaced tombstones, so a repeated DELETE moves a deletion out of the
    /// accident.
    RedatedDeletion,
    /// An eviction from the trash also costs the snapshots their rows, so a flood prevents a
    /// reversal.
    FloodedSnapshot,
    /// The trash keeps most of its rows on a full metadata disk.
    StubbornTrash,
    /// Before a drop, the scans of an object's versions find none that shares the data. This forges
    /// two guards: the scan of a read quorum, and that of each holder for a second completion,
    /// which would still stop the drop.
    HiddenTwinVersion,
    /// No manifest names a part that was sent again. This forges the read quorum, and then each
    /// holder.
    HiddenUsedPart,
    /// The drop of an aborted upload finds no manifest. A second guard, the done intent, protects
    /// only a completion that has reached the dropping node.
    HiddenCompletion,
    /// Before a purge, each node denies that it has the block, also one that no layout names or
    /// that is down.
    DeniedBlock,
}

impl PlantedFault {
    /// Faults that show on a single node.
    pub const SINGLE_NODE: [Self; 23] = [
        Self::NoDatabaseSync,
        Self::NoJournalSync,
        Self::NoFileSync,
        Self::NoDirectorySync,
        Self::NoCheckpointSync,
        Self::NoBlockReplay,
        Self::EarlyCommitAck,
        Self::EarlyBlockAck,
        Self::RowsBeforeFile,
        Self::NoBlockPin,
        Self::NoBlockDelay,
        Self::NoGuards,
        Self::LostBlockRefs,
        Self::LostTombstones,
        Self::LostIntents,
        Self::ShortPayloads,
        Self::StaleReads,
        Self::WrongCounters,
        Self::LostQueueItems,
        Self::SelfCopyWins,
        Self::EmptySalvage,
        Self::UnverifiedSnapshot,
        Self::UncheckedCopy,
    ];

    /// Faults that show in a cluster.
    pub const CLUSTER: [Self; 78] = [
        Self::QuorumOfOne,
        Self::EarlyCommitAck,
        Self::NoAntiEntropy,
        Self::EarlyTombstoneGc,
        Self::NoBlockFetch,
        Self::UnverifiedPieces,
        Self::NoFencing,
        Self::IgnoredSeal,
        Self::IgnoredPromises,
        Self::LostClaims,
        Self::NoReadRepair,
        Self::ForgedLayout,
        Self::BlindOffload,
        Self::HiddenRecovery,
        Self::UnnoticedRestore,
        Self::SelfCopyWins,
        Self::SelfCopyTagsWin,
        Self::LostVersions,
        Self::LostVersionDeletes,
        Self::LostLocks,
        Self::RepeatedWrite,
        Self::ReplacedRowRead,
        Self::RevivedRows,
        Self::BlindOrphanGc,
        Self::BlindIntentDrop,
        Self::LocalProofsOnly,
        Self::NoHandOver,
        Self::AdoptedRecovery,
        Self::ForgedOrigin,
        Self::LostTombstones,
        Self::NoPause,
        Self::KeptOldDrops,
        Self::BlindSearches,
        Self::NoRestoration,
        Self::BlindBlockCopy,
        Self::NoKeptData,
        Self::EarlyRelease,
        Self::EndlessHold,
        Self::IgnoredChecksums,
        Self::LostEvents,
        Self::NoReshardFreeze,
        Self::ForgedLevel,
        Self::BlindPromotion,
        Self::HiddenIsolation,
        Self::ForgottenBan,
        Self::NoHearing,
        Self::TrustedCutOffRows,
        Self::AlwaysHealthy,
        Self::AssumedCopies,
        Self::RemovedRottenRow,
        Self::EmptySalvage,
        Self::EndlessWait,
        Self::UncheckedCopy,
        Self::ForgottenCopies,
        Self::IdleRemedy,
        Self::SilentLoss,
        Self::AssumedSurvival,
        Self::HiddenFullDisk,
        Self::UncheckedChange,
        Self::ForgottenRelay,
        Self::StaleSnapshot,
        Self::LateUndo,
        Self::ForgedAudience,
        Self::StaleTrash,
        Self::SilentGap,
        Self::NeedlessGap,
        Self::IgnoredUntil,
        Self::RedatedDeletion,
        Self::IgnoredAsDeleted,
        Self::SilentRotation,
        Self::ShortSightedTrash,
        Self::IgnoredOverwrite,
        Self::FloodedSnapshot,
        Self::StubbornTrash,
        Self::HiddenTwinVersion,
        Self::HiddenUsedPart,
        Self::HiddenCompletion,
        Self::DeniedBlock,
    ];

    /// The name on the command line and in scenarios.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoDatabaseSync => "database-sync",
            Self::NoJournalSync => "journal-sync",
            Self::NoFileSync => "file-sync",
            Self::NoDirectorySync => "directory-sync",
            Self::NoCheckpointSync => "checkpoint-sync",
            Self::NoBlockReplay => "block-replay",
            Self::EarlyCommitAck => "early-answer",
            Self::EarlyBlockAck => "early-block-answer",
            Self::RowsBeforeFile => "rows-before-file",
            Self::NoBlockPin => "pin",
            Self::NoBlockDelay => "block-delay",
            Self::NoGuards => "guards",
            Self::LostBlockRefs => "references",
            Self::LostTombstones => "tombstones",
            Self::LostIntents => "intents",
            Self::ShortPayloads => "payloads",
            Self::StaleReads => "stale-reads",
            Self::WrongCounters => "counters",
            Self::LostQueueItems => "queue",
            Self::QuorumOfOne => "quorum-of-one",
            Self::NoAntiEntropy => "sync",
            Self::EarlyTombstoneGc => "early-forget",
            Self::NoBlockFetch => "fetch",
            Self::NoFencing => "fencing",
            Self::IgnoredSeal => "seal",
            Self::IgnoredPromises => "promises",
            Self::LostClaims => "claims",
            Self::BlindPromotion => "blind-promotion",
            Self::HiddenIsolation => "hidden-isolation",
            Self::NoReadRepair => "read-repair",
            Self::ForgedLayout => "outdated",
            Self::BlindOffload => "offload",
            Self::HiddenRecovery => "recovering",
            Self::UnnoticedRestore => "starts",
            Self::SelfCopyWins => "copy-place",
            Self::SelfCopyTagsWin => "marks",
            Self::LostVersions => "versions",
            Self::LostVersionDeletes => "deleted-versions",
            Self::LostLocks => "locks",
            Self::RepeatedWrite => "superseded",
            Self::ReplacedRowRead => "replaced",
            Self::RevivedRows => "collected",
            Self::BlindOrphanGc => "orphans",
            Self::NoPause => "no-pause",
            Self::KeptOldDrops => "old-drops",
            Self::BlindSearches => "blind-searches",
            Self::NoRestoration => "restoration",
            Self::BlindIntentDrop => "old-intents",
            Self::LocalProofsOnly => "proofs",
            Self::NoHandOver => "hand-over",
            Self::ForgedOrigin => "origin",
            Self::AdoptedRecovery => "fork",
            Self::BlindBlockCopy => "copied-blocks",
            Self::UnverifiedPieces => "unverified-pieces",
            Self::NoKeptData => "kept",
            Self::EarlyRelease => "early-release",
            Self::EndlessHold => "endless-hold",
            Self::IgnoredChecksums => "checksums",
            Self::LostEvents => "deliveries",
            Self::NoReshardFreeze => "freeze",
            Self::ForgedLevel => "levels",
            Self::ForgottenBan => "forgotten-ban",
            Self::NoHearing => "hearing",
            Self::TrustedCutOffRows => "cut-off-keys",
            Self::AlwaysHealthy => "health",
            Self::AssumedCopies => "copies",
            Self::EmptySalvage => "empty-salvage",
            Self::UnverifiedSnapshot => "unverified-snapshot",
            Self::EndlessWait => "endless-wait",
            Self::UncheckedCopy => "unchecked-copy",
            Self::RemovedRottenRow => "rotten-row",
            Self::ForgottenCopies => "forgotten-copies",
            Self::IdleRemedy => "idle-remedy",
            Self::AssumedSurvival => "assumed-survival",
            Self::HiddenFullDisk => "hidden-full-disk",
            Self::UncheckedChange => "unchecked-change",
            Self::ForgottenRelay => "forgotten-relay",
            Self::SilentLoss => "silent-loss",
            Self::StaleSnapshot => "stale-snapshot",
            Self::LateUndo => "late-undo",
            Self::ForgedAudience => "forged-audience",
            Self::StaleTrash => "stale-trash",
            Self::SilentGap => "silent-gap",
            Self::NeedlessGap => "needless-gap",
            Self::IgnoredUntil => "ignored-until",
            Self::ShortSightedTrash => "short-sighted-trash",
            Self::IgnoredOverwrite => "ignored-overwrite",
            Self::IgnoredAsDeleted => "ignored-as-deleted",
            Self::SilentRotation => "silent-rotation",
            Self::RedatedDeletion => "redated-deletion",
            Self::FloodedSnapshot => "flooded-snapshot",
            Self::StubbornTrash => "stubborn-trash",
            Self::HiddenTwinVersion => "twin-version",
            Self::HiddenUsedPart => "used-part",
            Self::HiddenCompletion => "hidden-completion",
            Self::DeniedBlock => "denied-block",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::SINGLE_NODE.into_iter().chain(Self::CLUSTER).find(|fault| fault.name() == name)
    }
}
