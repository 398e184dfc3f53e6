//! All keys and key prefixes of [`Table::Meta`](crate::Table::Meta), and those of the cluster's
//! rows in [`Table::Setting`](crate::Table::Setting). Existing databases have them, so none may
//! change.

macro_rules! key_table {
    ($(#[$doc:meta])* $table:ident { $($(#[$about:meta])* $name:ident = $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $table {
            $($(#[$about])* $name,)+
        }

        impl $table {
            #[cfg(test)]
            const ALL: &[Self] = &[$(Self::$name),+];

            pub const fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                }
            }

            pub const fn bytes(self) -> &'static [u8] {
                self.text().as_bytes()
            }
        }
    };
}

key_table! {
    /// The key of a single local row.
    MetaKey {
        /// The format marker, such as `mews 4`.
        Format = "format",
        /// The number of starts.
        BootCount = "boot",
        /// Marks a copy or a salvage of a database, until its node has noticed that.
        CopyMarker = "copy",
        /// The ID of the database.
        DatabaseId = "database",
        /// The paths of the data directories at the last start.
        DataDirs = "data_dirs",
        /// The last record of the journal that the database contains.
        Journal = "journal",
        /// The progress of a migration to another format.
        Migration = "migration",
        /// Format 2: the counters include the parts of open uploads.
        UploadsCounted = "uploads_counted",
        /// Formats 1 and 2: the database has fingerprints.
        Fingerprinted = "fingerprinted",
        /// The layout version up to which the database has all rows of this node.
        SyncedLayout = "synced",
        /// The number of collected tombstones.
        CollectedCount = "collected",
        /// The time before which this replica takes no part in conditional writes.
        ClaimSuspension = "claims",
        /// The greatest ballot among the deleted promises.
        ForgottenBallot = "forgotten-ballot",
        /// The number of damaged rows that no other node could replace.
        DamagedCount = "damaged",
        /// Exists if a damaged row was read since the last repair of tables began.
        NewDamage = "new-damage",
        /// Exists if a count may have become wrong since the last repair of counters began.
        RecountDue = "recount-due",
        /// The time at which the references of all block lists are to be restored.
        RestorationDue = "restoration-due",
        /// The time of the latest recovery, or hand-over after a loss, on any node.
        LastRecovery = "last-recovery",
        /// The size of the orphaned files in quarantine.
        QuarantinedBytes = "quarantined",
        /// Exists if a layout change has continued without a damaged row that no other node has.
        Withheld = "withheld",
        /// The number of held rows.
        DoubtfulCount = "held",
        /// Exists while the held rows return to their tables.
        Publish = "publish",
        /// The cluster from which the rows are.
        Origin = "origin",
        /// Exists from a recovery's first fetch from another recovering node until its end.
        UnjudgedRows = "unjudged",
        /// The snapshot of another cluster from which the database was restored.
        Restored = "restored",
        /// The mark of the last ban that this node has known.
        BanMark = "ban",
        /// The time since which the database has lost nothing.
        Witness = "witness",
        /// The last known data loss, until the operator confirms it.
        Loss = "loss",
        /// When this node gave up nodes that may have had the only copies of recent writes.
        GivenUp = "given-up",
        /// The losses of a salvage.
        Salvaged = "salvaged",
        /// The epoch of the snapshots that hold blocks.
        SnapshotEpoch = "snapshot-epoch",
        /// Requests a daily snapshot now. It has the epoch of the request.
        SnapshotRequest = "requested-snapshot",
        /// The snapshots that this database has made.
        OwnSnapshots = "own-snapshots",
        /// The size of the trash's blocks, and their last eviction.
        TrashBlocks = "trashed-blocks",
        /// Exists while this node keeps replaced and deleted data.
        KeepSwitch = "keep",
        /// The state of the job that keeps data.
        KeepState = "keep-state",
        /// The operator's decision about kept data, until the job takes it up.
        KeepRequest = "keep-request",
        /// The progress of the sync and fetch that precede a release of kept data.
        KeepCatchUp = "keep-catch-up",
        /// The weight of all entries that were added to the trash.
        TrashAdded = "trash-added",
        /// Whether daily holds and the trash are kept from expiring, and since when.
        ExpiryPause = "expiry-pause",
        /// The period that the trash covers.
        TrashState = "trash-state",
        /// Exists while replaced rows go to the trash.
        TrashSwitch = "trash-switch",
        /// The state of the checks for missing block files.
        BlockCheck = "block-check",
        /// Requests a quick check for missing block files.
        BlockCheckDue = "block-check-due",
        /// The progress of a pass over all blocks that this node should have.
        Fetched = "fetched",
        /// The progress of the scrub.
        Scrub = "scrub",
        /// The operator's commands to the scrub.
        ScrubControl = "scrub-control",
        /// The speed of a scrub that is behind its schedule.
        ScrubLag = "scrub-lag",
        /// The progress of the search for orphaned files.
        OrphanSearch = "orphan-search",
        /// The progress of the lifecycle job.
        Lifecycle = "lifecycle",
        /// The progress of the hand-over to new holders.
        Offload = "offload",
        /// Up to when this node and each storage node had exchanged all writes.
        Received = "received",
        /// The variables that were set on this node.
        Variables = "variables",
        /// The time at which each variable was set.
        VariableStamps = "variable-stamps",
        /// The last trusted reading of the clock.
        Clock = "clock",
        /// The latest start of a single node that found the clock days beyond the previous stop.
        WakeUp = "wake-up",
        /// The recent errors of the disks.
        DiskErrors = "disk-errors",
    }
}

key_table! {
    /// The key prefix of local rows of one kind.
    MetaPrefix {
        /// A held row, by its own key and its table.
        HeldRow = "held/",
        /// Marks an object or upload that the running restoration covers, by its key and its table.
        Published = "published/",
        /// A reaped block that may still have a file, by its hash.
        Unlink = "unlink/",
        /// A block of the journal whose file is not durable yet, by its hash.
        StashedBlock = "parked-block/",
        /// The block that a folder has received last, by folder.
        NewestBlock = "newest-block/",
        /// The hold of a snapshot on its blocks, by its time.
        Snapshot = "snapshot/",
        /// Whether an encryption key is in use, by its ID.
        KeyUse = "key/",
        /// Marks an unfinished move to other shards, by bucket.
        Reshard = "reshard/",
        /// The length of the queue of events, by webhook.
        EventQueue = "events ",
        /// The state of deliveries, by webhook.
        Webhook = "webhook ",
        /// The key at which a pass over rows continues, by the name of the pass.
        Pass = "pass/",
        /// The progress of a running repair, by its name.
        Repair = "repair/",
        /// The time at which a repair last ended, by its name.
        Repaired = "repaired/",
        /// The items that the last run of a repair has left, by its name.
        Unrepaired = "unrepaired/",
        /// The order and the findings of the last search for unclaimed data, by the name of its
        /// repair.
        Unclaimed = "unclaimed/",
        /// All kept data and its pins.
        Kept = "kept/",
        /// A kept version, by the key of its object.
        KeptObject = "kept/o/",
        /// A kept block list, by its own key.
        KeptList = "kept/l/",
        /// A kept page of a manifest, by its own key.
        KeptManifest = "kept/m/",
        /// A kept block, by its hash.
        KeptBlock = "kept/b/",
        /// All pins. The value of each is the key of the kept version that needs it.
        Pin = "kept/p",
        /// A pin of a block, by its hash and a hash of the value.
        BlockPin = "kept/pb/",
        /// A pin of data, by its ID and a hash of the value.
        DataPin = "kept/pd/",
        /// All entries and gap records of the trash.
        Trash = "trash/",
        /// The date up to which the trash has lost entries, by bucket.
        TrashGap = "trash/g/",
    }
}

key_table! {
    /// The prefix of the names of the cluster's settings of one kind. A bucket's settings are under
    /// its own ID.
    SettingPrefix {
        /// An ACME account, by the URL of the authority's directory.
        Account = "tls/account/",
        /// A TLS certificate with its private key, by domain.
        Certificate = "tls/certificate/",
        /// The state of the order of a certificate, by domain.
        Order = "tls/order/",
        /// The renewal time of a certificate, by domain.
        Renewal = "tls/renewal/",
        /// The targets of alerts: a single row with an empty name.
        AlertTargets = "alert/targets",
        /// The alerts that a target has received, by its ID.
        SentAlerts = "alert/sent/",
        /// The report of a backup, by its name.
        Backup = "backup/",
        /// The number of the last run in a backup's folder, by the folder's ID.
        BackupFolder = "backup-folder/",
        /// The accepted differences between the options of nodes: a single row with an empty name.
        AcceptedDifferences = "options/accepted",
        /// The problems that the operator has accepted: a single row with an empty name.
        AcceptedProblems = "problems/accepted",
        /// When each accepted problem was last seen: a single row with an empty name.
        SeenProblems = "problems/seen",
        /// The quotas that are nearly or wholly used up: a single row with an empty name.
        QuotaFindings = "quotas/findings",
        /// The time that each node may be away: a single row with an empty name.
        Absences = "nodes/absences",
        /// A value that was set for all nodes, by the name of the variable.
        Variable = "variable/",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The entries that begin with a prefix, apart from the prefix itself.
    fn list_covered<'a>(entries: &[&'a str], prefix: &str) -> Vec<&'a str> {
        entries.iter().copied().filter(|it| *it != prefix && it.starts_with(prefix)).collect()
    }

    fn assert_distinct(entries: &[&str]) {
        for (at, entry) in entries.iter().enumerate() {
            assert!(!entries[..at].contains(entry), "{entry} is listed twice");
        }
    }

    #[test]
    fn meta_keys_and_prefixes_do_not_overlap() {
        let prefixes: Vec<_> = MetaPrefix::ALL.iter().map(|prefix| prefix.text()).collect();
        let mut entries: Vec<_> = MetaKey::ALL.iter().map(|key| key.text()).collect();
        entries.extend(&prefixes);
        assert_distinct(&entries);
        // Jobs read these single rows by a scan.
        let scanned = [MetaKey::ForgottenBallot, MetaKey::Lifecycle, MetaKey::Salvaged];
        for prefix in prefixes.into_iter().chain(scanned.map(MetaKey::text)) {
            let intended = match prefix {
                "kept/" => "kept/o/ kept/l/ kept/m/ kept/b/ kept/p kept/pb/ kept/pd/",
                "kept/p" => "kept/pb/ kept/pd/",
                "trash/" => "trash/g/",
                _ => "",
            };
            assert_eq!(list_covered(&entries, prefix).join(" "), intended, "{prefix}");
        }
    }

    #[test]
    fn range_of_the_trash_has_no_other_rows() {
        let (from, until) = crate::trash::full_range();
        let range = from..until.unwrap();
        let prefixes = MetaPrefix::ALL.iter().map(|prefix| prefix.bytes());
        for key in MetaKey::ALL.iter().map(|key| key.bytes()).chain(prefixes) {
            assert_eq!(
                range.contains(&key.to_vec()),
                crate::trash::is_trash_row(crate::Table::Meta, key)
            );
        }
    }

    #[test]
    fn setting_prefixes_do_not_overlap() {
        let prefixes: Vec<_> = SettingPrefix::ALL.iter().map(|prefix| prefix.text()).collect();
        assert_distinct(&prefixes);
        for prefix in &prefixes {
            assert_eq!(list_covered(&prefixes, prefix).join(" "), "", "{prefix}");
        }
    }
}
