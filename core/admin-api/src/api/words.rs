//! Words of the API that programs decide on. A later release may know more of them, so each has a
//! variant `Other`.

use std::fmt;

use mews_cluster::problem::Severity;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

macro_rules! words {
    ($(
        $(#[$meta:meta])*
        $name:ident { $($(#[$doc:meta])* $variant:ident = $text:literal,)* }
    )*) => {$(
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$doc])* $variant,)*
            Other(String),
        }

        impl $name {
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $text,)*
                    Self::Other(text) => text,
                }
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                match text {
                    $($text => Self::$variant,)*
                    _ => Self::Other(text.to_owned()),
                }
            }
        }

        /// As for a missing field.
        impl Default for $name {
            fn default() -> Self {
                Self::Other(String::new())
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer).map(|text| Self::from(text.as_str()))
            }
        }

        #[cfg(test)]
        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemars::json_schema!({ "type": "string", "enum": [$($text),*] })
            }
        }
    )*};
}

words! {
    HealthStatus {
        Healthy = "healthy",
        Degraded = "degraded",
        Unavailable = "unavailable",
    }

    ProblemSeverity {
        Warning = "warning",
        Error = "error",
        Critical = "critical",
    }

    RemedyKind {
        /// Mews is at work, and the problem ends by itself.
        Wait = "wait",
        /// Somebody must act outside Mews, such as at a cable.
        Outside = "outside",
        /// Mews acts once the operator has answered.
        Question = "question",
    }

    ChoiceKind {
        /// The operator acts outside Mews, or decides later.
        Leave = "leave",
        /// The machine is destroyed, and a new one takes its place.
        Replace = "replace",
        /// The machine is destroyed, and no other takes its place.
        Remove = "remove",
        /// The machine was stolen. It is locked out, and then replaced.
        Ban = "ban",
        /// The nodes with another ban belong to the operator, and stay.
        RepeatBan = "repeatBan",
        Invite = "invite",
        /// Store data on the nodes that are waiting for it.
        Grow = "grow",
        /// Store data again on running nodes that the operator has removed.
        TakeBack = "takeBack",
        /// Stop warning about a weakness, until it gets worse.
        Accept = "accept",
        /// Send no alert while a node is away for a limited time. `SetNodeAbsence` chooses that
        /// time.
        Away = "away",
        /// The node runs at another address. The client asks for it, and calls
        /// `ConnectClusterNodes`.
        NewAddress = "newAddress",
        /// Want no more copies than there are.
        KeepCopies = "keepCopies",
        Apply = "apply",
        Revert = "revert",
        /// These nodes go on after a fork.
        Continue = "continue",
        Restore = "restore",
        /// The operator restores the lost objects from a backup, by running the choice's command.
        RestoreBackup = "restoreBackup",
        /// The operator brings held objects back with `mewsd export` and `mews restore`.
        Export = "export",
        Discard = "discard",
        AcceptLoss = "acceptLoss",
        /// Delete the objects whose data no node has.
        DeleteObjects = "deleteObjects",
        ConfirmClock = "confirmClock",
        /// The nodes are meant to have different options.
        AcceptDifference = "acceptDifference",
        ClearErrors = "clearErrors",
        NewDisk = "newDisk",
        ForgetBackup = "forgetBackup",
        /// A backup may expire the deleted objects that it has asked about.
        ConfirmDeletion = "confirmDeletion",
        /// A backup no longer asks about deletions in a bucket.
        TurnsOver = "turnsOver",
        /// Give up an unfinished restore, and keep its bucket as it is.
        KeepBucket = "keepBucket",
        /// Runs the repairs that free unclaimed data, on all storage nodes.
        FreeUnclaimed = "freeUnclaimed",
    }

    /// Why a held object can come back only through an export.
    HeldObstacle {
        /// The store has later contents under its key.
        Replaced = "replaced",
        /// Its key was deleted later, also as a lost object.
        Deleted = "deleted",
        BucketDeleted = "bucketDeleted",
        /// Its bucket has moved to other shards without it.
        BucketResharded = "bucketResharded",
        /// The other nodes took its upload for interrupted, and have deleted its data.
        DataDeleted = "dataDeleted",
    }

    ClusterLayoutVersionStatus {
        Current = "Current",
        Draining = "Draining",
        Historical = "Historical",
    }

    WaitingStep {
        Ack = "ack",
        Sync = "sync",
        SyncAck = "syncAck",
    }

    WorkerStateResp {
        Busy = "busy",
        Idle = "idle",
    }

    ScrubState {
        Scheduled = "scheduled",
        Requested = "requested",
        Complete = "complete",
        Cancelled = "cancelled",
    }

    DiskStateResp {
        Ok = "ok",
        Full = "full",
        Failing = "failing",
        Hung = "hung",
        Missing = "missing",
        /// Its node is down.
        Unknown = "unknown",
    }

    UndoTargetState {
        /// The bucket from which the objects were deleted.
        Same = "same",
        /// Another bucket that exists. Nothing in it is replaced.
        Existing = "other",
        /// The undo creates the bucket, or an interrupted undo has.
        New = "new",
    }

    /// Why the trash of a node lacks deletions.
    UndoGapKind {
        /// The trash had not begun, was off, or has expired.
        NotKept = "not-kept",
        /// The node has dropped entries of this bucket, for lack of room or after damage. Objects
        /// may be missing or older, and not be named.
        RowsEvicted = "metadata-evicted",
        /// The node has dropped deleted data of any bucket, for lack of room. The undo names each
        /// object that needs such data.
        BlocksEvicted = "data-evicted",
    }

    /// Why an undo leaves an object out.
    OmissionReason {
        /// Neither the trash nor a snapshot has the object that was deleted or replaced.
        TooNew = "too-new",
        /// The object would get new readers.
        Exposed = "exposed",
        /// No node has its data any more.
        Lost = "lost",
        /// Its metadata is damaged.
        Damaged = "damaged",
        /// The node lacks its encryption key.
        MissingKey = "missing-key",
        /// A client has written the key meanwhile.
        Changed = "changed",
        /// The object would replace another one.
        Occupied = "occupied",
        /// The target refuses the write, such as for a quota.
        Refused = "refused",
        /// Nodes did not answer. Repeat the undo.
        Unavailable = "unavailable",
    }

    /// The `code` of an error. Some calls pass on other codes of the S3 API.
    ErrorCode {
        AccessDenied = "AccessDenied",
        BlockNotLost = "BlockNotLost",
        BucketAlreadyExists = "BucketAlreadyExists",
        BucketNotEmpty = "BucketNotEmpty",
        Busy = "Busy",
        InternalError = "InternalError",
        InvalidBucketState = "InvalidBucketState",
        InvalidRequest = "InvalidRequest",
        KeyAlreadyExists = "KeyAlreadyExists",
        MethodNotAllowed = "MethodNotAllowed",
        NoSuchAccessKey = "NoSuchAccessKey",
        NoSuchAdminToken = "NoSuchAdminToken",
        NoSuchAlertTarget = "NoSuchAlertTarget",
        NoSuchBackup = "NoSuchBackup",
        NoSuchBlock = "NoSuchBlock",
        NoSuchBucket = "NoSuchBucket",
        NoSuchCall = "NoSuchCall",
        NoSuchCertificate = "NoSuchCertificate",
        NoSuchInvitation = "NoSuchInvitation",
        NoSuchKey = "NoSuchKey",
        NoSuchNode = "NoSuchNode",
        NoSuchVariable = "NoSuchVariable",
        NoSuchVersion = "NoSuchVersion",
        NoSuchWorker = "NoSuchWorker",
        NotImplemented = "NotImplemented",
        OperationAborted = "OperationAborted",
        ServiceUnavailable = "ServiceUnavailable",
        TooManyRequests = "TooManyRequests",
    }

    /// Tells errors with the same code apart; see [`crate::refusal`].
    Refusal {
        /// The bucket has objects that a client can delete. Held ones have the same code.
        HasObjects = "HasObjects",
        /// The token is valid, but its scope lacks something.
        OutOfScope = "OutOfScope",
        /// The token does not exist, was deleted, or has expired.
        InvalidToken = "InvalidToken",
        /// The access key has existed, so its ID cannot be used again.
        DeletedKey = "DeletedKey",
        /// The grant for the prefix is removed, but a broader one still gives the permission.
        BroaderGrant = "BroaderGrant",
        RepairRunning = "RepairRunning",
        NothingHeld = "NothingHeld",
        /// The body has a field or a variant of a later release.
        UnknownField = "UnknownField",
        /// The cluster has moved on since the plan was shown, or the problem has ended.
        Outdated = "Outdated",
        /// An invitation needs an `address`, because the node does not know its own.
        NoAddress = "NoAddress",
        /// The node to remove is down, and the request does not say that it is destroyed.
        NodeDown = "NodeDown",
        /// No snapshot that keeps deleted data has the bucket of an undo.
        NoSnapshot = "NoSnapshot",
        /// Another bucket has the name of the deleted one, so an undo needs `to`.
        NameTaken = "NameTaken",
        /// The nodes could not make the snapshots that an undo needs to overwrite objects.
        SnapshotFailed = "SnapshotFailed",
    }
}

impl From<Severity> for ProblemSeverity {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Warning => Self::Warning,
            Severity::Error => Self::Error,
            Severity::Critical => Self::Critical,
        }
    }
}
