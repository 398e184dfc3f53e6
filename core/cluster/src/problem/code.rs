//! The table of all kinds of problems. A released name never changes.
//!
//! Each row begins with its [`Severity`], [`AlertDelay`], [`Cause`] and [`DataState`]. In its texts, `{node}` stands for the
//! node of the problem, and `{name}` for the name of its subject. They use only the words of the visible commands; a test
//! checks that.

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
        meaning: "No node has been given a zone and a capacity yet, so the cluster stores \
            nothing.",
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
        meaning: "Two nodes have lost their direct connection, and use a relay.",
        way: Restart("Check port forwarding, firewalls and dynamic DNS at both ends. If the \
            change is intended, restart {node}.");
    LINE_SLOW = "line-slow": Warning, Soon, Own, Sound,
        meaning: "The local network of a node has become slow, or loses packets.",
        way: Outside("Check the cable, the Wi-Fi and the load of {node}. `ping` shows delay and \
            loss.");
    FAILED_REQUESTS = "failed-requests": Error, Later, Outage, Sound,
        meaning: "Requests of clients have failed in the last minute.",
        way: Wait("It ends after a minute without failures. The log of {node} has the reasons.");
    SLOW_REQUESTS = "slow-requests": Warning, Later, Outage, Sound,
        meaning: "One disk, network or other node holds up many requests of a node.",
        way: Outside("Check the load and the health of that disk, network or node. `mews history \
            --kind slow` lists the requests.");

    // Connections.
    MTU_BLACK_HOLE = "mtu-black-hole": Warning, Soon, Own, Sound,
        meaning: "The path between two nodes drops large packets, so they send smaller ones.",
        way: Restart("Correct the MTU or turn on MSS clamping in the router or VPN, then restart \
            {node}.");
    ONLY_RELAY = "only-relay": Warning, Soon, Own, Sound,
        meaning: "Without one node or zone, the others would not reach each other, and requests \
            would fail.",
        way: Ask(Question::Weakness, "Forward the port for other nodes, usually 3901, in one more \
            zone, or add a gateway.");
    RELAYED_IN_ZONE = "relayed-in-zone": Warning, Soon, Own, Sound,
        meaning: "Two nodes of one zone talk through a relay.",
        way: Outside("On {node}, run `mews node connect HOST:PORT` with the local address of the \
            other node. For a container, that is the address of its machine and the published \
            port.");

    // Loss.
    DAMAGED_ROWS = "damaged-rows": Critical, Soon, Own, Unreadable,
        meaning: "A node has damaged records that no other node can replace.",
        summary: "{node} has damaged records, so some objects may be unreadable.",
        way: Restart("Upload the objects again that `mews lost` lists, and run `mews repair \
            tables --node {node}`. If the problem stays, stop {node}, run `mewsd salvage` there, \
            and start it.");
    RECENT_WRITES_LOST = "recent-writes-lost": Warning, Soon, Own, InDoubt,
        meaning: "You have declared nodes destroyed that may have had the only copies of recent \
            writes.",
        summary: "The nodes that are gone may have had the only copies of recent writes.",
        way: Ask(Question::Loss, "`mews lost` lists the objects that lack data; others may be \
            gone altogether. Upload them again or restore a backup, then run `mews fix`.");
    DATA_LOSS = "data-loss": Critical, Soon, Own, InDoubt,
        meaning: "Acknowledged writes are lost, or may be.",
        summary: "{node} has lost data that may have had no other copy.",
        way: Ask(Question::Loss, "`mews lost` lists the objects that lack data; others may be \
            gone altogether. Upload them again or restore a backup, then run `mews fix`.");
    UNREADABLE_OBJECTS = "unreadable-objects": Critical, Soon, Own, Unreadable,
        meaning: "Listed objects or versions cannot be read.",
        way: Ask(Question::Loss, "`mews lost` lists them. Upload them again or restore a backup, \
            then run `mews fix`.");

    // Copies.
    MISSING_COPIES = "missing-copies": Error, Soon, Own, Sound,
        meaning: "Objects have fewer copies than wanted, because nodes have left.",
        way: Ask(Question::Copies, "Run `mews fix`.");
    MISSING_ZONES = "missing-zones": Warning, Soon, Absence, Sound,
        meaning: "The copies are in fewer zones than wanted, or the primary zone has too few \
            nodes.",
        way: Ask(Question::Zones, "Run `mews fix`.");
    MISSING_BLOCKS = "missing-blocks": Error, LargeLag, Outage, Sound,
        meaning: "A node lacks blocks. It fetches them if a data disk has space.",
        summary: "{node} is fetching the copies that it lacks.",
        way: Wait("Keep all nodes running.");
    FAILED_BLOCKS = "failed-blocks": Error, Later, OwnDiskOrAbsence, InDoubt,
        meaning: "A node could not fetch some blocks.",
        summary: "{node} lacks some data, and finds no copy of it.",
        way: Ask(Question::LostObjects, "`mews lost` lists the objects that cannot be read. Run \
            `mews fix`.");
    UNCHECKED_BLOCKS = "unchecked-blocks": Warning, LargeLag, Outage, Sound,
        meaning: "A node checks that it has all blocks, for example because a data directory was \
            copied.",
        summary: "{node} is checking its copies.",
        way: Wait("Keep the other nodes running, and keep the old disk if you have copied one.");
    MISSED_WRITES = "missed-writes": Warning, LargeLag, Outage, Sound,
        meaning: "Writes have not reached a node.",
        way: Wait("It fetches them while it is connected.");
    WRITES_IN_ONE_ZONE = "writes-in-one-zone": Warning, LargeLag, Outage, Sound,
        meaning: "Recent writes exist in one zone only.",
        way: Wait("The other zones fetch them while they are connected.");
    HELD_ROWS = "held-rows": Error, Soon, Own, InDoubt,
        meaning: "A node has objects that no other node has. Mews cannot tell whether the others \
            have lost them or deleted them.",
        summary: "{node} has found objects that are no longer in the store.",
        way: Ask(Question::Held, "Run `mews fix`.");
    KEPT_DATA = "kept-data": Warning, Hours, Outage, Sound,
        meaning: "A site has not yet received the latest data of another zone, and keeps the old \
            data until it has.",
        summary: "{node} is behind another zone, and keeps old data meanwhile.",
        way: Wait("Keep all nodes of its zone running. An object that `mews lost` lists delays \
            the end until you delete it.");
    RESTORABLE_OBJECTS = "restorable-objects": Warning, Soon, Absence, InDoubt,
        meaning: "A site still has objects that were deleted shortly before nodes were lost. It \
            keeps them until you restore or discard them.",
        summary: "{node} has found objects that were deleted shortly before nodes were lost.",
        way: Ask(Question::Kept, "`mews kept list` names them. Run `mews fix`.");
    UNRESTORABLE_OBJECTS = "unrestorable-objects": Warning, Soon, Own, Sound,
        meaning: "Objects that were deleted shortly before nodes were lost could not be restored, \
            because their data is incomplete.",
        summary: "{node} could not restore some of the deleted objects that it has found.",
        way: Ask(Question::Remains, "`mews kept list` names them. Run `mews fix`.");

    // Disks.
    DISK_FULL = "disk-full": Error, Soon, Own, Sound,
        meaning: "A disk has no room for another block of 1 MiB (`block_size`), and rejects writes.",
        way: Outside("Free space on {node}, or add a disk or a node.");
    DISK_HUNG = "disk-hung": Error, Soon, Own, Sound,
        meaning: "A disk does not answer.",
        way: Outside("Check its cable, its power and its load, and `dmesg` for disk errors. \
            {node} uses it again once it answers.");
    DISK_SLOW = "disk-slow": Warning, Soon, OwnDisk, Sound,
        meaning: "Most writes to a disk take about a second or more.",
        way: Outside("Check its load with `iostat -x 1`, and its health with `smartctl`, or \
            replace it.");
    DISK_MISSING = "disk-missing": Error, Soon, Own, Sound,
        meaning: "A data disk is not mounted, or the node has started without it.",
        way: Ask(Question::Disk, "Mount it. If it is a new disk, run `mews fix`, and keep the old \
            one until `mews lost` lists nothing.");
    DISK_ERRORS = "disk-errors": Warning, Soon, OwnDisk, Sound,
        meaning: "A disk has had read, write or checksum errors since the last `mews disk \
            clear`.",
        way: Ask(Question::DiskErrors, "Check it with `smartctl`, and replace it if the counts \
            grow. `mews fix` resets them.");
    DISK_UNWRITABLE = "disk-unwritable": Error, Soon, Own, Sound,
        meaning: "A disk is read-only or failing.",
        way: Outside("On {node}, check `findmnt` for a read-only mount, and `dmesg` for disk \
            errors. If you replace the disk, keep the old one until `mews lost` lists nothing.");
    NO_INODES = "no-inodes": Error, Soon, Own, Sound,
        meaning: "A disk has no free inodes.",
        summary: "A disk of {node} has no free inodes.",
        way: Outside("Delete objects or other files on {node}, or add a disk.");

    // Limits.
    NEARLY_FULL = "nearly-full": Warning, Later, Own, Sound,
        meaning: "A disk, or the quota of a bucket or key, is 85 % full. Once accepted, it returns \
            at 95 %. Deleted data that is kept only for an undo counts as free.",
        way: Ask(Question::Weakness, "Delete objects, or allow more: add a disk, or raise the \
            quota.");
    QUOTA_FULL = "quota-full": Warning, Soon, Own, Sound,
        meaning: "The quota of a bucket or key refuses uploads. It ends once the refused upload \
            would fit, or after two days without a refusal.",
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
        meaning: "A part of a node's metadata database is unreadable.",
        summary: "A part of the database of {node} is unreadable.",
        way: ByFinder("Check its disk. With other copies, {node} salvages its database by itself, \
            or names what it waits for. With one copy, stop it, and run `mewsd salvage` there.");
    DATABASE_REBUILT = "database-rebuilt": Warning, Soon, Own, Sound,
        meaning: "A node has replaced its damaged metadata database, and keeps the old file.",
        way: Outside("Check that disk. Delete the damaged file once {node} has recovered, and \
            `mews lost` lists nothing.");
    PANIC = "panic": Error, Soon, Own, Sound,
        meaning: "A node has had an internal error.",
        way: Restart("Report the lines with \"panic\" in the log of {node}, then restart it.");

    // Snapshots.
    SNAPSHOT_FAILING = "snapshot-failing": Error, Later, OwnDisk, Sound,
        meaning: "A node cannot make its daily or configured snapshot of the metadata.",
        way: Outside("Check the disk and its free space, or set metadata_snapshots_dir to another \
            disk. {node} retries within ten minutes.");

    // Backups.
    BACKUP_OVERDUE = "backup-overdue": Warning, Soon, Own, Sound,
        meaning: "A backup has had no success for longer than its `--overdue-after`. Without \
            that option: its last run has failed, and none has succeeded for two days.",
        way: Ask(Question::Backup, "Check its schedule and its disk, and run it again. If it is \
            no longer in use, run `mews fix`.");
    BACKUP_DELETION = "backup-deletion": Warning, Soon, Own, Sound,
        meaning: "Most of a bucket was deleted or overwritten. A backup keeps those objects until \
            you agree.",
        way: Ask(Question::Deletion, "If it was meant, run `mews fix`.");

    // Clocks.
    CLOCK_SKEW = "clock-skew": Warning, Soon, Own, Sound,
        meaning: "The clocks of two nodes differ by more than three seconds.",
        way: Outside("Synchronise the clocks of all nodes, for example with NTP.");
    CLOCK_JUMP = "clock-jump": Error, Soon, Own, InDoubt,
        meaning: "The clock of the only storage node has jumped ahead.",
        way: Ask(Question::Clock, "Correct the clock. If it is right, run `mews fix`.");

    // Jobs.
    JOB_FAILING = "job-failing": Warning, Later, Outage, Sound,
        meaning: "The last run of a background job has failed.",
        way: Wait("It retries by itself. The log of {node} has the error.");
    JOB_STALLED = "job-stalled": Warning, Later, Outage, Sound,
        meaning: "A background job makes no progress.",
        summary: "The job {name} makes no progress on {node}.",
        way: Wait("It continues once all nodes run, and the other problems have ended. `mews \
            status -v` on {node} shows the reason.");
    SLOW_SCRUB = "slow-scrub": Warning, Hours, Own, Sound,
        meaning: "The scrub is too slow to read all data within its interval, so bit rot stays \
            unnoticed for longer.",
        summary: "The scrub falls behind on {node}.",
        way: Outside("Give it more hours with `mews settings scrub-hours`, or more days with \
            `mews settings scrub-interval`.");

    // Layouts and releases.
    STAGED_LAYOUT = "staged-layout": Warning, Hours, Absence, Sound,
        meaning: "Changes of the layout are staged, but not applied.",
        summary: "A change of the nodes is prepared, but has no effect yet.",
        way: Ask(Question::Staged, "Run `mews fix`.");
    BLOCKED_LAYOUT = "blocked-layout": Warning, Later, Outage, Sound,
        meaning: "A layout change waits for nodes that are down.",
        summary: "A change of the nodes waits for one that is down.",
        way: Ask(Question::MachineOrWait, "Keep all nodes running.");
    LAYOUT_CONFLICT = "layout-conflict": Warning, Soon, Absence, Sound,
        meaning: "The layout was changed in two different ways at the same time, and one of the \
            changes has won.",
        summary: "The nodes were changed in two ways at once, and one change has won.",
        way: Ask(Question::Conflict, "Run `mews fix`.");
    NODE_DRAINING = "node-draining": Warning, Hours, Absence, Sound,
        meaning: "A removed node may still have the only copies of some data.",
        summary: "{node} is leaving, and hands its data to the others.",
        way: Ask(Question::MachineOrWait, "Keep all nodes running.");
    PENDING_SEARCH = "pending-search": Warning, Hours, Outage, Sound,
        meaning: "After a recovery, a node has yet to check whether it has objects that no other \
            node has.",
        summary: "{node} looks for objects that are no longer in the store.",
        way: Wait("Keep all nodes running.");
    NODE_REFUSED = "node-refused": Warning, Soon, Separation, Sound,
        meaning: "A node is refused because of its release.",
        summary: "{node} runs a release that is too old for the cluster.",
        way: Outside("Upgrade {node}. If it is gone for good, run `mews node remove {node} \
            --destroyed`.");

    // Forks.
    FORK = "fork": Critical, Soon, Separation, InDoubt,
        meaning: "Split brain: nodes that you have declared destroyed are running as a second \
            group, and serve different data.",
        summary: "Two groups of nodes have run separately, and exchange no data.",
        way: Ask(Question::Fork, "Start all machines that still exist, then run `mews fix`.");
    DUPLICATE_NODE = "duplicate-node": Error, Soon, Separation, Sound,
        meaning: "Two running machines have the same node ID.",
        way: Outside("Stop the clone or the restored backup. The original rejoins by itself.");
    SECOND_STORE = "second-store": Warning, Soon, Own, Sound,
        meaning: "This node is a store of its own, but other nodes expect a member of their \
            cluster at its address. It may be such a member that has lost its disk, and has \
            created a new store.",
        way: Ask(Question::Weakness, "If this machine belongs to a cluster, keep clients away \
            from it, and check its mounts. If its disk is lost, run `mews fix` at another node, \
            and join with an empty directory.");
    SPARE_COPIES = "spare-copies": Warning, Soon, Absence, Sound,
        meaning: "A node that you had declared destroyed is back, but gets no new data. Objects \
            have fewer copies than before.",
        summary: "{node} is back, and gets no new data.",
        way: Ask(Question::Returned, "Run `mews fix`.");

    // Bans.
    NODE_BANNED = "node-banned": Error, Soon, Own, Sound,
        meaning: "A ban has locked out a node that you have not yet replaced or removed.",
        way: Ask(Question::MachineOrWait, "Replace or remove {node} with `mews fix`.");
    BAN_PENDING = "ban-pending": Warning, Soon, Absence, Sound,
        meaning: "Some nodes have not stored the last ban, and still accept the banned node.",
        way: Wait("Each node gets the ban as soon as it reaches another one. For that, it needs \
            the old rpc_secret, or else `mews node invite`. If no node has the ban any more, \
            repeat your `mews node ban`.");
    RIVAL_BAN = "rival-ban": Critical, Soon, Separation, Sound,
        meaning: "Two bans disagree about which nodes stay, so the cluster has split into two \
            groups.",
        way: Ask(Question::RivalBan, "Run `mews fix`.");

    // Settings.
    MISSING_KEY = "missing-key": Critical, Soon, Own, Unreadable,
        meaning: "A node lacks an encryption key that stored objects need.",
        way: Restart("Add that key to encryption_key on {node}, and restart it. `mews encryption \
            status` shows which nodes have it.");
    DIFFERENT_KEYS = "different-keys": Warning, Soon, Own, Sound,
        meaning: "A node lacks the encryption key that another node uses for new objects.",
        way: Outside("Set the same encryption_key on all nodes. The first node may have it in \
            meta/encryption_key.");
    UNSHARED_KEY = "unshared-key": Warning, Soon, Own, Sound,
        meaning: "Only a removed node has an encryption key that objects may need.",
        way: Outside("Add its key to encryption_key on the other nodes before you switch {node} \
            off. The key may be in meta/encryption_key.");
    DIFFERENT_OPTIONS = "different-options": Warning, Soon, Own, Sound,
        meaning: "Nodes differ in an option of the store, such as `max_retention_days`.",
        way: Ask(Question::Options, "Set the same values in each node's configuration file, or in \
            mews.toml in its directory, and restart one node at a time. If the difference is \
            intended, run `mews fix`.");
    CERTIFICATE_EXPIRY = "certificate-expiry": Warning, Soon, Own, Sound,
        meaning: "A TLS certificate expires soon, has expired, or is missing.",
        way: Outside("Replace its file, or see `mews tls list` if it comes by ACME.");
    CERTIFICATE_RENEWAL = "certificate-renewal": Warning, Soon, Own, Sound,
        meaning: "The renewal of a TLS certificate has failed for a day.",
        way: Outside("See `mews tls list`. Check that the domain and its ports still lead to a \
            node, then run `mews tls renew DOMAIN`.");
    ALERT_FAILING = "alert-failing": Warning, Later, Outage, Sound,
        meaning: "A node could not deliver an alert or a heartbeat.",
        way: Outside("Check the target with `mews alert test --node '*'`.");
    BUCKET_POLICY = "bucket-policy": Warning, Soon, Own, Sound,
        meaning: "A bucket policy cannot be read, or has a `Deny` that applies to no access key.",
        way: Outside("Replace the policy of the bucket, with PutBucketPolicy.");
    WEAK_CONSISTENCY = "weak-consistency": Warning, Never, Own, Sound,
        meaning: "`consistency_mode` allows stale reads or lost writes.",
        way: Outside("Remove the setting once you no longer need it.");
    NO_FSYNC = "no-fsync": Warning, Never, Own, Sound,
        meaning: "A node runs with `metadata_fsync = false`.",
        way: Outside("Remove the setting, unless you accept that risk.");
}
