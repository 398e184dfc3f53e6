//! The table of all kinds of problems. A released name never changes.

use super::{Code, Severity};

macro_rules! codes {
    ($($constant:ident = $name:literal $severity:ident $meaning:literal;)*) => {
        $(
            #[doc = $meaning]
            pub const $constant: Code =
                Code { name: $name, severity: Severity::$severity, meaning: $meaning };
        )*

        /// All codes of this release.
        pub const ALL: &[Code] = &[$($constant),*];
    };
}

codes! {
    // Loss.
    DATA_LOSS = "data-loss" Critical "Acknowledged writes are lost, or may be.";
    UNREADABLE_OBJECTS = "unreadable-objects" Critical "Listed objects or versions cannot be read.";

    // Copies.
    HELD_ROWS = "held-rows" Error "A node has records that no other node has. They may be lost writes, or deleted objects.";
    KEPT_DATA = "kept-data" Warning "A site is behind another zone, and keeps old data until it has caught up.";
    RESTORABLE_OBJECTS = "restorable-objects" Warning "Objects that were deleted shortly before a loss of nodes are kept, until they are restored or discarded.";

    // Disks.
    NO_INODES = "no-inodes" Error "A disk has no free inodes.";

    // Clocks.
    CLOCK_JUMP = "clock-jump" Error "The clock of the only storage node has jumped ahead.";

    // Jobs.

    // Layouts and releases.

    // Settings.
}
