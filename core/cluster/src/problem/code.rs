//! The table of all kinds of problems. A released name never changes.
//!
//! Each row begins with its [`Severity`], [`AlertDelay`], [`Cause`] and [`DataState`]. In its
//! texts, `{node}` stands for the node of the problem, and `{name}` for the name of its subject.
//! They use only the words of the visible commands; a test checks that.

use super::kind::{
    AlertDelay, Cause, Code, DataState, Question, Severity,
    Way::{Ask, ByFinder, Outside, Restart, Wait},
};

macro_rules! codes {
    ($(
        $constant:ident = $name:literal: $severity:ident, $alert:ident, $cause:ident, $data:ident,
            meaning: $meaning:literal,
            $(summary: $summary:literal,)?
            way: $way:expr;
    )*) => {
        $(
            #[doc = $meaning]
            pub const $constant: Code = Code {
                name: $name,
                severity: Severity::$severity,
                alert_delay: AlertDelay::$alert,
                cause: Cause::$cause,
                data: DataState::$data,
                meaning: $meaning,
                summary: [$($summary)?].first().copied(),
                way: $way,
            };
        )*

        /// All codes of this release.
        pub const ALL: &[Code] = &[$($constant),*];
    };
}

/// `None` for a code of a later release.
pub fn find(name: &str) -> Option<&'static Code> {
    ALL.iter().find(|code| code.name == name)
}

codes! {
    // Availability.
    NO_LAYOUT = "no-layout": Critical, Soon, Own, Sound,
        meaning: "No node has been assigned a zone and a capacity yet, so the cluster cannot store \
            data.",
        summary: "No node stores data yet.",
        way: Ask(Question::FirstNodes, "Run `mews fix`.");
    NO_QUORUM = "no-quorum": Critical, Soon, Absence, Sound,
        meaning: "Too few nodes are reachable to serve some data.",
        summary: "Too few nodes are ready to serve all objects.",
        way: Ask(Question::MachineOrWait, "Keep all nodes running while they catch up.");
    UNREACHABLE_BLOCKS = "unreachable-blocks": Critical, Soon, Absence, Sound,
        meaning: "Some objects may have no complete copy on the nodes that are reachable.",
        summary: "Some objects may have no copy on the running nodes.",
        way: Ask(Question::MachineOrWait, "Keep all nodes running.");
    NODE_DOWN = "node-down": Error, Soon, Own, Sound,
        meaning: "A storage node is not connected.",
        way: Ask(Question::MachineOrWait, "Start or reconnect {node}.");
    RELAY_DOWN = "relay-down": Warning, Soon, Own, Sound,
        meaning: "A gateway is down, and other nodes were reached only through it.",
        way: Ask(Question::MachineOrWait, "Start or reconnect {node}.");
    LINE_CUT = "line-cut": Warning, Soon, Own, Sound,
        meaning: "Two nodes have lost their direct connection and are communicating through a \
            relay.",
        way: Restart("Check port forwarding, firewalls and dynamic DNS at both ends. If the \
            change is intended, restart {node}.");
    LINE_SLOW = "line-slow": Warning, Soon, Own, Sound,
        meaning: "A node's local network has become slow or is losing packets.",
        way: Outside("Check the cable, the Wi-Fi and the load on {node}. Use `ping` to measure \
            latency and packet loss.");
    FAILED_REQUESTS = "failed-requests": Error, Later, Outage, Sound,
        meaning: "Client requests have failed within the last minute.",
        way: Wait("This clears after a minute without failures. See the log on {node} for the \
            causes.");
    SLOW_REQUESTS = "slow-requests": Warning, Later, Outage, Sound,
        meaning: "Many of a node's requests are delayed by one disk, network or other node.",
        way: Outside("Check the load and health of that disk, network or node. `mews history \
            --kind slow` lists the requests.");

    // Connections.
    MTU_BLACK_HOLE = "mtu-black-hole": Warning, Soon, Own, Sound,
        meaning: "The path between two nodes drops large packets, so they send smaller ones.",
        way: Restart("Correct the MTU or enable MSS clamping in the router or VPN, then restart \
            {node}.");
    ONLY_RELAY = "only-relay": Warning, Soon, Own, Sound,
        meaning: "The nodes depend on a single node or zone to reach each other. Without \
            it, requests would fail, or a node that is leaving or down would be cut off.",
        way: Ask(Question::Weakness, "Forward the port for other nodes (usually 3901) in at least \
            two zones, or add a gateway. Each home that forwards a port needs a host name or a \
            fixed IP address: give it to its node with `mewsd join --address`, or as \
            `rpc_public_addr`.");
    RELAYED_IN_ZONE = "relayed-in-zone": Warning, Soon, Own, Sound,
        meaning: "Two nodes in the same zone are communicating through a relay.",
        way: Outside("On {node}, run `mews node connect HOST:PORT` with the local address of the \
            other node. For a container, use the address of its host and the published port.");

    // Loss.
    DAMAGED_ROWS = "damaged-rows": Critical, Soon, Own, Unreadable,
        meaning: "A node has damaged records that no other node can replace.",
        summary: "{node} has damaged records, so some objects may be unreadable.",
        way: Restart("Re-upload the objects that `mews lost` lists, then run `mews repair tables \
            --node {node}`. If the problem persists, stop {node}, run `mewsd salvage` there, and \
            start it again.");
    RECENT_WRITES_LOST = "recent-writes-lost": Warning, Soon, Own, InDoubt,
        meaning: "Nodes that you declared destroyed may have held the only copies of recent \
            writes.",
        summary: "The nodes that are gone may have had the only copies of recent writes.",
        way: Ask(Question::Loss, "`mews lost` lists the objects with missing data; others may be \
            gone altogether. Upload them again or restore a backup, then run `mews fix`.");
    DATA_LOSS = "data-loss": Critical, Soon, Own, InDoubt,
        meaning: "Acknowledged writes have been lost, or may have been.",
        summary: "{node} has lost data that may have had no other copy.",
        way: Ask(Question::Loss, "`mews lost` lists the objects with missing data; others may be \
            gone altogether. Upload them again or restore a backup, then run `mews fix`.");
    UNREADABLE_OBJECTS = "unreadable-objects": Critical, Soon, Own, Unreadable,
        meaning: "Some objects or versions appear in listings but cannot be read.",
        way: Ask(Question::Loss, "`mews lost` lists them. Upload them again or restore a backup, \
            then run `mews fix`.");

    // Copies.
    MISSING_COPIES = "missing-copies": Error, Soon, Own, Sound,
        meaning: "Objects have fewer copies than configured because nodes have left.",
        way: Ask(Question::Copies, "Run `mews fix`.");
    MISSING_ZONES = "missing-zones": Warning, Soon, Absence, Sound,
        meaning: "The copies span fewer zones than configured, or the primary zone has too few \
            nodes.",
        way: Ask(Question::Zones, "Run `mews fix`.");
    MISSING_BLOCKS = "missing-blocks": Error, LargeLag, Outage, Sound,
        meaning: "A node is missing blocks. It fetches them automatically, provided that a data \
            disk has free space.",
        summary: "{node} is fetching its missing copies.",
        way: Wait("Keep all nodes running.");
    FAILED_BLOCKS = "failed-blocks": Error, Later, OwnDiskOrAbsence, InDoubt,
        meaning: "A node could not fetch some blocks.",
        summary: "{node} is missing some data and cannot find a copy of it.",
        way: Ask(Question::LostObjects, "`mews lost` lists the objects that cannot be read. Run \
            `mews fix`.");
    UNCHECKED_BLOCKS = "unchecked-blocks": Warning, LargeLag, Outage, Sound,
        meaning: "A node is verifying that it has all its blocks, for example because a data \
            directory was copied.",
        summary: "{node} is checking its copies.",
        way: Wait("Keep the other nodes running, and keep the old disk if you have copied one.");
    MISSED_WRITES = "missed-writes": Warning, LargeLag, Outage, Sound,
        meaning: "A node has missed some writes.",
        way: Wait("The node catches up automatically while it is connected.");
    WRITES_IN_ONE_ZONE = "writes-in-one-zone": Warning, LargeLag, Outage, Sound,
        meaning: "Recent writes exist in one zone only.",
        way: Wait("The other zones catch up automatically while they are connected.");
    HELD_ROWS = "held-rows": Error, Soon, Own, InDoubt,
        meaning: "A node holds objects that are not in the store. Either Mews cannot tell whether \
            the other nodes lost them or deleted them, or the other nodes never received them and \
            have replaced or deleted them since.",
        summary: "{node} has found objects that are no longer in the store.",
        way: Ask(Question::Held, "Run `mews fix`.");
    KEPT_DATA = "kept-data": Warning, Hours, Outage, Sound,
        meaning: "A site has not yet received the latest data from another zone, and keeps the old \
            data until it catches up.",
        summary: "{node} is behind another zone and is keeping old data until it catches up.",
        way: Wait("Keep all nodes in its zone running. If `mews lost` lists an object, this \
            warning remains until you delete that object.");
    RESTORABLE_OBJECTS = "restorable-objects": Warning, Soon, Absence, InDoubt,
        meaning: "A site still holds objects that were deleted shortly before nodes were lost. It \
            keeps them until you restore or discard them.",
        summary: "{node} has found objects that were deleted shortly before nodes were lost.",
        way: Ask(Question::Kept, "`mews kept list` shows them. Run `mews fix`.");
    UNRESTORABLE_OBJECTS = "unrestorable-objects": Warning, Soon, Own, Sound,
        meaning: "Objects that were deleted shortly before nodes were lost could not be restored, \
            because their data is incomplete.",
        summary: "{node} could not restore some of the deleted objects that it found.",
        way: Ask(Question::Remains, "`mews kept list` shows them. Run `mews fix`.");

    // Disks.
    DISK_FULL = "disk-full": Error, Soon, Own, Sound,
        meaning: "A disk has no room for another block of 1 MiB (`block_size`) and is rejecting \
            writes.",
        way: ByFinder("Free up space on {node}, or add a disk or a node.");
    DISK_HUNG = "disk-hung": Error, Soon, Own, Sound,
        meaning: "A disk is not responding.",
        way: Outside("Check its cable, power supply and load, and look for disk errors in `dmesg`. \
            {node} resumes using the disk as soon as it responds.");
    DISK_SLOW = "disk-slow": Warning, Soon, OwnDisk, Sound,
        meaning: "Most writes to a disk take about a second or more.",
        way: Outside("Check its load with `iostat -x 1` and its health with `smartctl`, or replace \
            it.");
    DISK_MISSING = "disk-missing": Error, Soon, Own, Sound,
        meaning: "A data disk is not mounted, or the node started without it.",
        way: Ask(Question::Disk, "Mount it. If it is dead, mount a new disk at the same path, make \
            the node's user its owner, and run `mews fix`. Keep the old disk until `mews lost` \
            lists nothing.");
    DISK_ERRORS = "disk-errors": Warning, Soon, OwnDisk, Sound,
        meaning: "A disk has reported read, write or checksum errors since the last `mews disk \
            clear`.",
        way: Ask(Question::DiskErrors, "Check it with `smartctl`, and replace it if the error \
            counts keep rising. You can reset them with `mews fix`.");
    DISK_UNWRITABLE = "disk-unwritable": Error, Soon, Own, Sound,
        meaning: "A disk is read-only or failing.",
        way: Restart("On {node}, check `findmnt` for a read-only mount and `dmesg` for disk \
            errors. To replace a dead data disk, stop {node}, mount the new disk at the same path, \
            make the node's user its owner, start {node}, and run `mews fix`. Keep the old disk \
            until `mews lost` lists nothing.");
    NO_INODES = "no-inodes": Error, Soon, Own, Sound,
        meaning: "A disk has no free inodes.",
        summary: "A disk on {node} has no free inodes.",
        way: Outside("Delete objects or other files on {node}, or add a disk.");

    // Limits.
    NEARLY_FULL = "nearly-full": Warning, Later, Own, Sound,
        meaning: "A disk, or the quota of a bucket or key, is 85 % full. If you accept the \
            warning, it returns at 95 %. Deleted data that is kept only for an undo counts as \
            free, unless a problem has put data in doubt.",
        way: Ask(Question::Weakness, "Delete objects, add a disk, or raise the quota.");
    QUOTA_FULL = "quota-full": Warning, Soon, Own, Sound,
        meaning: "Uploads are being rejected because they exceed the quota of a bucket or key. The \
            warning clears once the rejected upload would fit, or after two days without a \
            rejection.",
        way: Ask(Question::Weakness, "Delete objects and old versions, or raise the quota with \
            `mews bucket set-quotas` or `mews key set-quotas`.");
    KEY_EXPIRY = "key-expiry": Warning, Soon, Own, Sound,
        meaning: "An access key that was issued for over 30 days expires within two weeks, or has \
            expired in the last two weeks.",
        way: Ask(Question::Weakness, "If it is still in use, extend it with `mews key set \
            {name} --expires-in 90d`.");
    TOKEN_EXPIRY = "token-expiry": Warning, Soon, Own, Sound,
        meaning: "An admin token that was issued for over 30 days expires within two weeks, or has \
            expired in the last two weeks.",
        way: Ask(Question::Weakness, "If it is still in use, extend it with `mews token set \
            {name} --expires-in 90d`.");

    // The database and the process.
    DATABASE_DAMAGED = "database-damaged": Critical, Soon, Own, InDoubt,
        meaning: "Part of a node's metadata database is unreadable.",
        summary: "Part of the database on {node} is unreadable.",
        way: ByFinder("Check its disk. If there are other copies, {node} salvages its database \
            automatically or reports what it is waiting for. If there is only one copy, stop the \
            node and run `mewsd salvage` there.");
    DATABASE_REBUILT = "database-rebuilt": Warning, Soon, Own, Sound,
        meaning: "A node has replaced its damaged metadata database and kept the old file.",
        way: Outside("Check that disk. Delete the damaged file once {node} has recovered and `mews \
            lost` lists nothing.");
    PANIC = "panic": Error, Soon, Own, Sound,
        meaning: "A node has encountered an internal error.",
        way: Restart("Report the log lines on {node} that contain \"panic\", then restart it.");

    // Snapshots.
    SNAPSHOT_FAILING = "snapshot-failing": Error, Later, OwnDisk, Sound,
        meaning: "A node cannot take its daily or configured metadata snapshot.",
        way: Outside("Check the disk and its free space, or set metadata_snapshots_dir to another \
            disk. {node} retries within ten minutes.");

    // Backups.
    BACKUP_OVERDUE = "backup-overdue": Warning, Soon, Own, Sound,
        meaning: "A backup has not succeeded within its `--overdue-after` period. Without that \
            option, the period is twice its longest recent pause and at least two days, or two \
            days if its last run failed.",
        way: Ask(Question::Backup, "Check its schedule and its disk, then run it again. If it now \
            runs less often, add `--overdue-after`. If it is no longer in use, run `mews fix`.");
    BACKUP_DELETION = "backup-deletion": Warning, Soon, Own, Sound,
        meaning: "Most of the objects or versions in a bucket were deleted or overwritten. A \
            backup keeps them until you confirm the deletion.",
        way: Ask(Question::Deletion, "If this was intentional, run `mews fix`.");
    UNFINISHED_RESTORE = "unfinished-restore": Warning, Hours, Own, Sound,
        meaning: "A restore from a backup is still running, was interrupted, or could not copy \
            some objects. Until it finishes, backups keep the objects that the bucket lacks.",
        way: Ask(Question::Restore, "If it is no longer running, repeat the same `mews restore` \
            command. To keep the bucket as it is, run `mews fix`.");

    // Clocks.
    CLOCK_SKEW = "clock-skew": Warning, Soon, Own, Sound,
        meaning: "The clocks of two nodes differ by more than three seconds.",
        way: Outside("Synchronise the clocks of all nodes, for example with NTP.");
    CLOCK_JUMP = "clock-jump": Error, Soon, Own, InDoubt,
        meaning: "The clock of the only storage node has jumped ahead.",
        way: Ask(Question::Clock, "Correct the clock. If it is already correct, run `mews fix`.");

    // Jobs.
    JOB_FAILING = "job-failing": Warning, Later, Outage, Sound,
        meaning: "A background job has failed three times in a row, or has had to postpone some of \
            its work after an error.",
        way: Wait("The job is retried automatically.");
    JOB_STALLED = "job-stalled": Warning, Later, Outage, Sound,
        meaning: "A background job is making no progress.",
        summary: "The job {name} is making no progress on {node}.",
        way: Wait("The job resumes once all nodes are running and the other problems are resolved. \
            `mews status -v` on {node} shows the reason.");
    SLOW_SCRUB = "slow-scrub": Warning, Hours, Own, Sound,
        meaning: "The scrub is too slow to read all data within its interval, so bit rot goes \
            undetected for longer.",
        summary: "The scrub is falling behind on {node}.",
        way: Outside("Give it more hours with `mews settings scrub-hours`, or more days with \
            `mews settings scrub-interval`.");

    // Layouts and releases.
    STAGED_LAYOUT = "staged-layout": Warning, Hours, Absence, Sound,
        meaning: "Layout changes are staged but have not been applied.",
        summary: "A change to the nodes is prepared but has no effect yet.",
        way: Ask(Question::Staged, "Run `mews fix`.");
    BLOCKED_LAYOUT = "blocked-layout": Warning, Later, Outage, Sound,
        meaning: "A layout change is waiting for nodes that are down.",
        summary: "A change to the cluster is waiting for a node that is down.",
        way: Ask(Question::MachineOrWait, "Keep all nodes running.");
    LAYOUT_CONFLICT = "layout-conflict": Warning, Soon, Absence, Sound,
        meaning: "Two conflicting layout changes were made at the same time, and one of them took \
            precedence.",
        summary: "Two conflicting changes were made to the nodes at the same time, and one took \
            precedence.",
        way: Ask(Question::Conflict, "Run `mews fix`.");
    NODE_DRAINING = "node-draining": Warning, Hours, Absence, Sound,
        meaning: "A removed node may still hold the only copies of some data.",
        summary: "{node} is leaving and is transferring its data to the other nodes.",
        way: Ask(Question::MachineOrWait, "Keep all nodes running.");
    PENDING_SEARCH = "pending-search": Warning, Hours, Outage, Sound,
        meaning: "After a recovery, a node has yet to check whether it holds objects that exist on \
            no other node, or to hand over those that you have restored.",
        summary: "{node} is searching for objects that are no longer in the store.",
        way: Wait("Keep all nodes running.");
    NODE_REFUSED = "node-refused": Warning, Soon, Separation, Sound,
        meaning: "The cluster refuses a node because of the release that it runs.",
        summary: "{node} runs a release that is too old for the cluster.",
        way: Outside("Upgrade {node}.");

    // Forks.
    FORK = "fork": Critical, Soon, Separation, InDoubt,
        meaning: "Split brain: two groups of nodes have conflicting layouts and serve different \
            data, usually because nodes that you declared destroyed are running.",
        summary: "Two groups of nodes have been running separately and are not exchanging data.",
        way: Ask(Question::Fork, "Start all machines that still exist, then run `mews fix`.");
    DUPLICATE_NODE = "duplicate-node": Error, Soon, Separation, Sound,
        meaning: "Two running machines have the same node ID.",
        way: Outside("Stop the clone or the restored backup. The original rejoins automatically.");
    SECOND_STORE = "second-store": Warning, Soon, Own, Sound,
        meaning: "This node is running as a separate store, but other nodes expect a member of \
            their cluster at its address. It may be a member that lost its disk and then created a \
            new store.",
        way: Ask(Question::Weakness, "If this machine belongs to a cluster, keep clients away from \
            it and check its mounts. If its disk is lost, run `mews fix` on another node, then \
            rejoin with an empty directory.");
    SPARE_COPIES = "spare-copies": Warning, Soon, Absence, Sound,
        meaning: "A node that you had declared destroyed is back but receives no new data. Objects \
            have fewer copies than before.",
        summary: "{node} is back but receives no new data.",
        way: Ask(Question::Returned, "Run `mews fix`.");

    // Bans.
    NODE_BANNED = "node-banned": Error, Soon, Own, Sound,
        meaning: "A ban has locked out a node that you have not yet replaced or removed.",
        way: Ask(Question::MachineOrWait, "Replace or remove {node} with `mews fix`.");
    BAN_PENDING = "ban-pending": Warning, Soon, Absence, Sound,
        meaning: "Some nodes have not stored the latest ban and still accept the banned node.",
        way: Wait("Each node receives the ban as soon as it connects to another node, which \
            requires the old rpc_secret or an invitation from `mews node invite`. If no node has \
            the ban any more, repeat your `mews node ban`.");
    RIVAL_BAN = "rival-ban": Critical, Soon, Separation, Sound,
        meaning: "Two bans disagree about which nodes stay, so the cluster has split into two \
            groups.",
        way: Ask(Question::RivalBan, "Run `mews fix`.");

    // Settings.
    MISSING_KEY = "missing-key": Critical, Soon, Own, Unreadable,
        meaning: "A node lacks an encryption key that stored objects need.",
        way: Restart("Add that key to encryption_key on {node}, then restart it. `mews encryption \
            status` shows which nodes have it.");
    DIFFERENT_KEYS = "different-keys": Warning, Soon, Own, Sound,
        meaning: "A node lacks the encryption key that another node uses for new objects.",
        way: Outside("Set the same encryption_key on all nodes. On the first node, the key may be \
            in meta/encryption_key.");
    UNSHARED_KEY = "unshared-key": Warning, Soon, Own, Sound,
        meaning: "Only a removed node has an encryption key that objects may need.",
        way: Outside("Add its key to encryption_key on the other nodes before you switch {node} \
            off. The key may be in meta/encryption_key.");
    DIFFERENT_OPTIONS = "different-options": Warning, Soon, Own, Sound,
        meaning: "Nodes have different values for a store option, such as `max_retention_days`.",
        way: Ask(Question::Options, "Set the same values in each node's configuration file, or in \
            mews.toml in its directory, and restart one node at a time. If the difference is \
            intended, run `mews fix`.");
    CERTIFICATE_EXPIRY = "certificate-expiry": Warning, Soon, Own, Sound,
        meaning: "A TLS certificate expires soon, has expired, is missing, or cannot be loaded.",
        way: Outside("Replace its files, or see `mews tls list` if it is issued through ACME.");
    CERTIFICATE_RENEWAL = "certificate-renewal": Warning, Soon, External, Sound,
        meaning: "The renewal of a TLS certificate has been failing for a day, or a website cannot \
            get its first one.",
        way: Ask(Question::Weakness, "Check that the domain and its ports still lead to a node, \
            then run `mews tls renew DOMAIN`. If a website has moved away, disable it with `mews \
            bucket website BUCKET --deny`.");
    WEBHOOK_FAILING = "webhook-failing": Warning, Later, External, Sound,
        meaning: "Events are waiting for a webhook that fails, refuses them, is too slow, or is \
            not configured. They are dropped after three days.",
        way: Ask(Question::Weakness, "Check the receiver, and the webhook {name} in the \
            configuration file of each node.");
    ALERT_FAILING = "alert-failing": Warning, Later, Own, Sound,
        meaning: "A node could not deliver an alert or a heartbeat.",
        way: Outside("Check the target with `mews alert test --node '*'`.");
    BUCKET_POLICY = "bucket-policy": Warning, Soon, Own, Sound,
        meaning: "A bucket policy cannot be read, or has a `Deny` that applies to no access key.",
        way: Outside("Replace the bucket's policy with a PutBucketPolicy request.");
    UNKNOWN_CLIENT_ADDRESS = "unknown-client-address": Warning, Soon, Own, Sound,
        meaning: "A bucket policy uses `aws:SourceIp`, but a node lacks `trusted_proxies`. At that \
            node, such a condition never allows and always denies.",
        way: Outside("Set `trusted_proxies` in the configuration of {node} to the addresses of its \
            reverse proxies, which must set `X-Forwarded-For`, or to `[]` if it has none. Then \
            reload the configuration.");
    WEAK_CONSISTENCY = "weak-consistency": Warning, Never, Own, Sound,
        meaning: "`consistency_mode` allows stale reads or lost writes.",
        way: Outside("Remove the setting once you no longer need it.");
    NO_FSYNC = "no-fsync": Warning, Never, Own, Sound,
        meaning: "A node runs with `metadata_fsync = false`, or has a directory on a FUSE file \
            system.",
        way: ByFinder("Remove the setting, or use the disks directly, unless you accept that \
            risk.");
}

/// Whether the problem with this code may have made objects vanish from the listings.
pub fn is_lost_metadata(code: &str) -> bool {
    code == DATA_LOSS.name || code == RECENT_WRITES_LOST.name
}
