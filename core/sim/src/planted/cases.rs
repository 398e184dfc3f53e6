//! Each planted fault, with the setting in which a checker must catch it.

use super::{
    ADVISED_AGAIN, BECOMES_WHOLE, BOUNDS_TRASH, CONVERGES_AFTER_REMEDIES, COUNTS_ON_EVIDENCE,
    DOES_NO_HARM, FaultCase, FaultSetting, KEEPS_FILES_IN_DOUBT, KEEPS_LAST_COPY, KEEPS_PROMISES,
    KEEPS_READABLE, NAMES_FAILURES, NAMES_ITS_LOSSES, NAMES_RETURNED_WRITES, REACHES_THE_GOAL,
    STAYS_DELETED, UNDO_COUNTS_OVERWRITES, UNDO_GIVES_NO_ACCESS, UNDO_HAS_A_START, UNDO_HAS_AN_END,
    UNDO_HAS_NO_GAP, UNDO_KEEPS_WRITES, UNDO_RECOVERS_FROM_ATTACKS, UNDO_RETURNS,
};
use crate::{
    disaster::Disaster,
    disk_faults::DiskFault,
    fault::PlantedFault,
    scripts::{self, Script},
};

const fn on_single_node(fault: PlantedFault) -> FaultCase {
    FaultCase { fault, setting: FaultSetting::SingleNode }
}

const fn in_cluster(
    fault: PlantedFault,
    lines: &'static [(&'static str, &'static str)],
) -> FaultCase {
    FaultCase { fault, setting: FaultSetting::Cluster(lines) }
}

const fn in_disaster(
    fault: PlantedFault,
    by: Disaster,
    lines: &'static [(&'static str, &'static str)],
) -> FaultCase {
    FaultCase { fault, setting: FaultSetting::Disaster(by, lines) }
}

const fn in_aimed(
    fault: PlantedFault,
    lines: &'static [(&'static str, &'static str)],
) -> FaultCase {
    FaultCase { fault, setting: FaultSetting::Aimed(lines) }
}

const fn in_script(fault: PlantedFault, script: Script) -> FaultCase {
    FaultCase { fault, setting: FaultSetting::Scripted(script) }
}

const fn with_failing_disks(
    fault: PlantedFault,
    by: DiskFault,
    property: &'static str,
) -> FaultCase {
    FaultCase { fault, setting: FaultSetting::FailingDisks { by, property, is_alone: false } }
}

const fn with_failing_disk_alone(
    fault: PlantedFault,
    by: DiskFault,
    property: &'static str,
) -> FaultCase {
    FaultCase { fault, setting: FaultSetting::FailingDisks { by, property, is_alone: true } }
}

const fn with_operator(
    fault: PlantedFault,
    property: &'static str,
    moves: &'static str,
) -> FaultCase {
    in_recovery(fault, property, &[], moves)
}

const fn in_recovery(
    fault: PlantedFault,
    property: &'static str,
    lines: &'static [(&'static str, &'static str)],
    moves: &'static str,
) -> FaultCase {
    FaultCase { fault, setting: FaultSetting::Operator { property, lines, moves } }
}

const fn on_bad_day(
    fault: PlantedFault,
    property: &'static str,
    lines: &'static [(&'static str, &'static str)],
) -> FaultCase {
    FaultCase { fault, setting: FaultSetting::BadDay { property, lines } }
}

const fn in_undo(fault: PlantedFault, property: &'static str) -> FaultCase {
    FaultCase { fault, setting: FaultSetting::Undo { script: "yes", property } }
}

const fn in_undo_until(fault: PlantedFault, property: &'static str) -> FaultCase {
    FaultCase { fault, setting: FaultSetting::Undo { script: "until", property } }
}

const fn in_undo_menu(fault: PlantedFault, property: &'static str) -> FaultCase {
    FaultCase { fault, setting: FaultSetting::Undo { script: "menu", property } }
}

const fn in_undo_attacks(fault: PlantedFault, property: &'static str) -> FaultCase {
    FaultCase { fault, setting: FaultSetting::Undo { script: "attacks", property } }
}

/// Every fault, in every setting in which it must be caught.
pub const ALL: [FaultCase; 106] = [
    on_single_node(PlantedFault::NoDatabaseSync),
    on_single_node(PlantedFault::NoJournalSync),
    on_single_node(PlantedFault::NoFileSync),
    on_single_node(PlantedFault::NoDirectorySync),
    on_single_node(PlantedFault::NoCheckpointSync),
    on_single_node(PlantedFault::NoBlockReplay),
    on_single_node(PlantedFault::EarlyCommitAck),
    on_single_node(PlantedFault::EarlyBlockAck),
    on_single_node(PlantedFault::RowsBeforeFile),
    on_single_node(PlantedFault::NoBlockPin),
    on_single_node(PlantedFault::NoBlockDelay),
    on_single_node(PlantedFault::NoGuards),
    on_single_node(PlantedFault::LostBlockRefs),
    on_single_node(PlantedFault::LostTombstones),
    on_single_node(PlantedFault::LostIntents),
    on_single_node(PlantedFault::ShortPayloads),
    on_single_node(PlantedFault::StaleReads),
    on_single_node(PlantedFault::WrongCounters),
    on_single_node(PlantedFault::LostQueueItems),
    on_single_node(PlantedFault::SelfCopyWins),
    with_failing_disk_alone(PlantedFault::EmptySalvage, DiskFault::ZeroedPage, KEEPS_READABLE),
    with_failing_disk_alone(PlantedFault::UnverifiedSnapshot, DiskFault::RowRot, KEEPS_READABLE),
    with_failing_disk_alone(
        PlantedFault::UncheckedCopy,
        DiskFault::PartialReturn,
        COUNTS_ON_EVIDENCE,
    ),
    in_cluster(PlantedFault::QuorumOfOne, &[("faults", "cut, kill"), ("night", "no")]),
    in_cluster(PlantedFault::EarlyCommitAck, &[("faults", "power"), ("night", "no")]),
    in_cluster(PlantedFault::NoAntiEntropy, &[("faults", "kill"), ("night", "no")]),
    with_operator(PlantedFault::NoAntiEntropy, CONVERGES_AFTER_REMEDIES, "stop, mend, start"),
    // A host must be down for longer than a tombstone lives, and no client may write the key again.
    in_cluster(
        PlantedFault::EarlyTombstoneGc,
        &[
            ("faults", "kill"),
            ("fault_every_ms", "10000"),
            ("down_ms", "90000"),
            ("tombstone_delay_ms", "20000"),
            ("skew_ms", "0"),
            ("pause_ms", "3000"),
            ("keys", "12"),
            ("small_only", "yes"),
            ("night", "no"),
        ],
    ),
    in_cluster(
        PlantedFault::NoBlockFetch,
        &[("faults", "kill"), ("small_only", "no"), ("night", "yes")],
    ),
    // A range must meet the damage before it is healed, so many files of few keys rot.
    in_cluster(
        PlantedFault::UnverifiedPieces,
        &[
            ("faults", "rot"),
            ("partial_reads", "yes"),
            ("repeat_every", "1"),
            ("night", "no"),
            ("disk_faults", "block-rot"),
            ("keys", "2"),
            ("ops", "400"),
            ("versions", "no"),
            ("conditional", "no"),
        ],
    ),
    in_script(PlantedFault::NoFencing, scripts::proofs::LATE_COMMIT),
    in_cluster(
        PlantedFault::IgnoredSeal,
        &[("faults", "kill"), ("founders", "6"), ("clients", "1"), ("night", "no")],
    ),
    // Two clients must create the same bucket at the same moment, and their messages must cross.
    in_cluster(
        PlantedFault::IgnoredPromises,
        &[
            ("faults", "kill"),
            ("founders", "16"),
            ("clients", "1"),
            ("pause_ms", "5"),
            ("late_every", "4"),
            ("night", "no"),
        ],
    ),
    in_cluster(PlantedFault::LostClaims, CONDITIONAL_RACE),
    in_script(PlantedFault::NoReadRepair, scripts::reads::READS_OF_UNFINISHED_WRITE),
    in_script(PlantedFault::ForgedLayout, scripts::MISSED_LAYOUT_CHANGE),
    in_script(PlantedFault::BlindOffload, scripts::SLOW_BLOCK_FETCH),
    // Recoveries are short, so this needs a slow network and many clients.
    in_cluster(
        PlantedFault::HiddenRecovery,
        &[
            ("faults", "wipe, kill, kill"),
            ("fault_every_ms", "400"),
            ("down_ms", "400"),
            ("ops", "600"),
            ("keys", "40"),
            ("small_only", "yes"),
            ("clients", "10"),
            ("pause_ms", "20"),
            ("all_operations", "no"),
            ("far_us", "50000"),
            ("zones", "3"),
            ("night", "no"),
        ],
    ),
    in_cluster(
        PlantedFault::UnnoticedRestore,
        &[
            ("faults", "put-back, kill"),
            ("fault_every_ms", "150"),
            ("down_ms", "150"),
            ("ops", "300"),
            ("keys", "40"),
            ("small_only", "yes"),
            ("night", "no"),
        ],
    ),
    in_cluster(
        PlantedFault::UnnoticedRestore,
        &[
            ("disasters", "old-restore"),
            ("faults", ""),
            ("ops", "60"),
            ("keys", "6"),
            ("small_only", "yes"),
            ("night", "no"),
        ],
    ),
    in_cluster(
        PlantedFault::SelfCopyWins,
        &[("faults", "kill"), ("keys", "1"), ("all_operations", "yes"), ("night", "no")],
    ),
    in_cluster(PlantedFault::SelfCopyTagsWin, TAG_AND_COPY_RACE),
    in_cluster(PlantedFault::LostVersions, VERSIONED_WRITES),
    in_cluster(PlantedFault::LostVersionDeletes, VERSIONED_WRITES),
    in_cluster(
        PlantedFault::LostLocks,
        &[("faults", ""), ("versions", "yes"), ("holds", "yes"), ("tags", "no"), ("keys", "3")],
    ),
    in_script(PlantedFault::RepeatedWrite, scripts::reads::OVERTAKEN_WRITE),
    in_cluster(PlantedFault::ReplacedRowRead, CONTENDED_KEY),
    in_script(PlantedFault::RevivedRows, scripts::LATE_READ_REPAIR),
    in_disaster(
        PlantedFault::BlindOrphanGc,
        Disaster::WrongDatabase,
        &[("replication", "1"), ("hosts", "1"), ("small_only", "no")],
    ),
    in_script(PlantedFault::BlindIntentDrop, scripts::proofs::RESTORED_INTENT),
    in_aimed(PlantedFault::BlindIntentDrop, RESTORED_WRITES),
    in_script(PlantedFault::LocalProofsOnly, scripts::proofs::REPLACED_ON_ONE_REPLICA),
    in_script(PlantedFault::NoHandOver, scripts::REMOVED_QUORUM_RETURNS),
    in_recovery(
        PlantedFault::NoHandOver,
        NAMES_RETURNED_WRITES,
        &[("recoveries", "yes"), ("hosts", "3"), ("spare", "0"), ("replication", "3")],
        "burn, recover, create-buckets, restore-backup, start-one, wipe-drained",
    ),
    in_script(PlantedFault::AdoptedRecovery, scripts::forks::RECOVERY_DURING_A_CUT),
    // The lost database must not excuse the earlier deletion.
    with_operator(
        PlantedFault::ForgedOrigin,
        KEEPS_LAST_COPY,
        "back-up, wait, lose-all-metadata, wait, adopt-data",
    ),
    with_operator(PlantedFault::LostTombstones, STAYS_DELETED, "mend, mend, mend"),
    in_recovery(
        PlantedFault::NoPause,
        KEEPS_FILES_IN_DOUBT,
        &[("wrong_drops", "yes"), ("hosts", "3"), ("replication", "3")],
        "adopt-data",
    ),
    in_cluster(
        PlantedFault::KeptOldDrops,
        &[
            ("operator", "yes"),
            ("recoveries", "yes"),
            ("hosts", "1"),
            ("spare", "2"),
            ("replication", "1"),
            ("moves", "image-upload, grow, wait, restore-image"),
        ],
    ),
    // Only through the operator's repairs. In `blind-searches.txt`, the same fault does no harm
    // without them.
    in_cluster(PlantedFault::BlindSearches, &[("operator", "yes"), ("moves", "wait")]),
    in_cluster(
        PlantedFault::NoRestoration,
        &[("operator", "yes"), ("moves", "grow, wait, back-up, lose-all-metadata")],
    ),
    in_script(PlantedFault::BlindBlockCopy, scripts::COPY_WITH_ONE_REPLICA),
    in_script(PlantedFault::NoKeptData, scripts::sites::LOST_PRIMARY_ZONE),
    in_cluster(PlantedFault::EarlyRelease, DAILY_SNAPSHOTS),
    in_cluster(PlantedFault::EndlessHold, DAILY_SNAPSHOTS),
    in_script(PlantedFault::EndlessHold, scripts::holds::SMALL_DISK),
    in_disaster(PlantedFault::IgnoredChecksums, Disaster::RowRot, &[("small_only", "yes")]),
    in_cluster(PlantedFault::LostEvents, &[("faults", "kill"), ("events", "yes"), ("night", "no")]),
    in_cluster(
        PlantedFault::NoReshardFreeze,
        &[
            ("reshard", "yes"),
            ("faults", ""),
            ("pause_ms", "5"),
            ("clients", "10"),
            ("keys", "3"),
            ("ops", "400"),
            ("night", "no"),
        ],
    ),
    in_script(PlantedFault::ForgedLevel, scripts::upgrades::OUTDATED_LEVEL),
    in_cluster(
        PlantedFault::BlindPromotion,
        &[
            ("faults", "slow-link"),
            ("versions", "yes"),
            ("deletes_current_versions", "yes"),
            ("ops", "500"),
            ("night", "no"),
        ],
    ),
    in_script(PlantedFault::HiddenIsolation, scripts::reads::READS_OF_REFUSED_WRITE),
    in_cluster(PlantedFault::ForgottenBan, &[("theft", "yes")]),
    in_cluster(PlantedFault::NoHearing, &[("theft", "yes")]),
    in_script(PlantedFault::TrustedCutOffRows, scripts::revocations::REVOKED_DURING_CUTS),
    in_cluster(
        PlantedFault::AlwaysHealthy,
        &[
            ("faults", "cut, disk, wipe"),
            ("small_only", "no"),
            ("down_ms", "30000"),
            ("night", "no"),
        ],
    ),
    in_script(PlantedFault::AssumedCopies, scripts::growth::EARLY_DEATH),
    in_script(PlantedFault::RemovedRottenRow, scripts::rot::ROTTEN_REFERENCE),
    with_failing_disks(PlantedFault::EmptySalvage, DiskFault::PageSector, KEEPS_READABLE),
    with_failing_disks(PlantedFault::EndlessWait, DiskFault::ZeroedPage, BECOMES_WHOLE),
    with_failing_disks(PlantedFault::UncheckedCopy, DiskFault::PartialReturn, COUNTS_ON_EVIDENCE),
    on_bad_day(
        PlantedFault::ForgottenCopies,
        REACHES_THE_GOAL,
        &[("sites", "abc"), ("mishaps", "destroy")],
    ),
    on_bad_day(
        PlantedFault::IdleRemedy,
        ADVISED_AGAIN,
        &[("sites", "abc"), ("mishaps", "destroy")],
    ),
    on_bad_day(
        PlantedFault::SilentLoss,
        NAMES_ITS_LOSSES,
        &[("sites", "abc"), ("replication", "1"), ("mishaps", "destroy-quorum")],
    ),
    on_bad_day(PlantedFault::AssumedSurvival, KEEPS_PROMISES, &[("sites", "ab"), ("mishaps", "")]),
    on_bad_day(
        PlantedFault::HiddenFullDisk,
        NAMES_FAILURES,
        &[("sites", "a"), ("mishaps", "fill-disks")],
    ),
    on_bad_day(
        PlantedFault::UncheckedChange,
        DOES_NO_HARM,
        &[("sites", "abc"), ("mishaps", "destroy, set-copies")],
    ),
    on_bad_day(
        PlantedFault::ForgottenRelay,
        DOES_NO_HARM,
        &[("sites", "abcd"), ("open_sites", "a"), ("mishaps", "retire-relay")],
    ),
    in_undo(PlantedFault::StaleSnapshot, UNDO_RETURNS),
    in_undo(PlantedFault::LateUndo, UNDO_KEEPS_WRITES),
    in_undo(PlantedFault::ForgedAudience, UNDO_GIVES_NO_ACCESS),
    in_undo(PlantedFault::StaleTrash, UNDO_RETURNS),
    in_undo(PlantedFault::SilentGap, UNDO_RETURNS),
    in_undo(PlantedFault::NeedlessGap, UNDO_HAS_NO_GAP),
    in_undo_until(PlantedFault::IgnoredUntil, UNDO_HAS_AN_END),
    in_undo_until(PlantedFault::RedatedDeletion, UNDO_RETURNS),
    in_undo_menu(PlantedFault::IgnoredAsDeleted, UNDO_RETURNS),
    in_undo_menu(PlantedFault::SilentRotation, UNDO_HAS_A_START),
    in_undo_attacks(PlantedFault::ShortSightedTrash, UNDO_COUNTS_OVERWRITES),
    in_undo_attacks(PlantedFault::IgnoredOverwrite, UNDO_RECOVERS_FROM_ATTACKS),
    in_undo(PlantedFault::FloodedSnapshot, UNDO_KEEPS_WRITES),
    in_undo(PlantedFault::StubbornTrash, BOUNDS_TRASH),
    in_aimed(PlantedFault::HiddenTwinVersion, &[("aims", "twin-versions")]),
    in_aimed(PlantedFault::HiddenUsedPart, &[("aims", "resent-parts")]),
    in_aimed(PlantedFault::HiddenCompletion, &[("aims", "aborts")]),
    in_aimed(PlantedFault::DeniedBlock, &[("aims", "purges")]),
];

/// A database is restored, with the open intents of writes that have succeeded since.
const RESTORED_WRITES: &[(&str, &str)] = &[
    ("aims", "writes, backups"),
    ("faults", "put-back"),
    ("fault_every_ms", "30000"),
    ("tombstone_delay_ms", "20000"),
    ("pause_ms", "6000"),
];

/// Clients overwrite objects while the hosts make daily snapshots.
const DAILY_SNAPSHOTS: &[(&str, &str)] =
    &[("daily_snapshots", "yes"), ("faults", ""), ("small_only", "no"), ("night", "no")];

/// Many clients create and delete one object concurrently.
const CONDITIONAL_RACE: &[(&str, &str)] = &[
    ("faults", ""),
    ("conditional", "yes"),
    ("ops", "300"),
    ("clients", "10"),
    ("pause_ms", "5"),
    ("keys", "1"),
    ("all_operations", "no"),
    ("leave_every", "0"),
    ("far_us", "10000"),
    ("zones", "3"),
    ("night", "no"),
];

/// Clients overwrite a few objects and delete older versions.
const VERSIONED_WRITES: &[(&str, &str)] =
    &[("faults", ""), ("versions", "yes"), ("tags", "no"), ("keys", "3"), ("small_only", "yes")];

/// A few clients tag one object and copy it onto itself concurrently.
const TAG_AND_COPY_RACE: &[(&str, &str)] = &[
    ("faults", ""),
    ("tags", "yes"),
    ("conditional", "no"),
    ("ops", "500"),
    ("clients", "3"),
    ("pause_ms", "50"),
    ("keys", "1"),
    ("all_operations", "yes"),
    ("small_only", "yes"),
    ("leave_every", "0"),
    ("far_us", "50000"),
    ("zones", "3"),
    ("reset_every", "0"),
    ("night", "no"),
];

/// Many clients write and read one key concurrently. Clocks differ, and the network is slow and
/// loses connections.
const CONTENDED_KEY: &[(&str, &str)] = &[
    ("faults", "skew, one-way"),
    ("fault_every_ms", "100"),
    ("skew_ms", "50"),
    ("ops", "300"),
    ("clients", "10"),
    ("pause_ms", "5"),
    ("keys", "1"),
    ("all_operations", "no"),
    ("small_only", "yes"),
    ("leave_every", "0"),
    ("late_every", "2"),
    ("far_us", "10000"),
    ("zones", "3"),
    ("reset_every", "0"),
    ("night", "no"),
];
