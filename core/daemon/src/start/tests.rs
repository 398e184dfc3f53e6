//! A table of starts: the facts, the steps in their order, and the refusal.

use mews_base::id::{ClusterId, NodeId};
use mews_cluster::placement::{layout::Parameters, lineage::Lineage};
use mews_store::redb::salvage::SalvageLoss;

use super::*;

const NODE: NodeId = NodeId([1; 32]);
const OTHER_NODE: NodeId = NodeId([2; 32]);
const DATABASE: DatabaseId = DatabaseId([3; 16]);
const OTHER_DATABASE: DatabaseId = DatabaseId([4; 16]);
const FRESH_DATABASE: DatabaseId = DatabaseId([5; 16]);
const CLUSTER: ClusterId = ClusterId([6; 16]);

/// The facts of a start, and all that its steps would find.
struct Disks {
    facts: Facts,
    db: DatabaseFacts,
    has_missing_blocks: bool,
    is_full: bool,
}

impl Disks {
    /// A single node before its eighth start, after a clean stop.
    fn new() -> Self {
        let owner = Some(DataDirOwner { node: NODE, start_count: 7, database: Some(DATABASE) });
        let path = "data".to_owned();
        let real_path = "/data".to_owned();
        let facts = Facts {
            purpose: Purpose::Quickstart { capacity: 1 << 30 },
            adopt_data: false,
            predecessor: None,
            now: Timestamp(1_772_366_400_000),
            node: NODE,
            has_key: true,
            fresh_database: FRESH_DATABASE,
            fresh_cluster: CLUSTER,
            meta_dir: "meta".to_owned(),
            meta_owner: owner,
            has_database: true,
            has_journal: false,
            is_salvage_due: false,
            layout: Some(layouts::encode_first_layout(NODE, layouts::default_role(1), CLUSTER)),
            peers: None,
            data_dirs: vec![DataDirFacts {
                path,
                real_path,
                owner,
                ban_mark: None,
                has_blocks: true,
                lacks_marker: false,
                is_read_only: false,
            }],
            snapshots: vec!["monday".to_owned(), "tuesday".to_owned()],
        };
        let rows = RowFacts {
            id: Some(DATABASE),
            has_block_counts: true,
            synced_version: 1,
            data_dirs: BTreeSet::from(["/data".to_owned()]),
            ..RowFacts::default()
        };
        let format = Format::CURRENT;
        let journal = JournalState::Ended;
        let db = DatabaseFacts { boot: 8, format, journal, has_journaled_blocks: false, rows };
        Self { facts, db, has_missing_blocks: false, is_full: false }
    }

    /// Performs the start. Returns the names of its steps, its log, and its result.
    fn start(&self) -> (String, String, Result<SavedState, StartupError>) {
        let mut steps = Vec::new();
        let mut last = Findings::default();
        let result = run_start(&self.facts, |step, found| {
            if step == Step::OpenDatabase {
                found.database = Some(self.db.clone());
            } else if let Step::Salvage { .. } = step {
                found.salvage = Some(Ok(Default::default()));
            } else if step == Step::SearchBlocks {
                found.has_missing_blocks = Some(self.has_missing_blocks);
            } else if step == Step::BeginJournal {
                found.has_begun_journal = Some(!self.is_full);
            }
            last = found.clone();
            steps.push(step);
            Ok(())
        });
        assert_eq!(plan_start(&self.facts, &last).steps, steps, "findings only extend a plan");
        let (log, steps): (Vec<_>, Vec<_>) =
            steps.iter().partition(|step| matches!(step, Step::Log(..)));
        let names: Vec<_> = steps.into_iter().map(name_step).collect();
        (names.join(" "), format!("{log:?}"), result)
    }
}

fn name_step(step: &Step) -> String {
    let name = match step {
        Step::Log(..) => "log",
        Step::SaveKey => "key",
        Step::Salvage { .. } => "salvage",
        Step::RemoveRow { key } => return format!("no-{}", std::str::from_utf8(key).unwrap()),
        Step::OpenDatabase => "open",
        Step::WriteRow { key: DATABASE_ID_KEY, value } => return format!("id={}", value[0]),
        Step::WriteRow { key: SYNCED_LAYOUT_KEY, .. } => "synced",
        Step::WriteRow { key, .. } => std::str::from_utf8(key).unwrap(),
        Step::AdvanceBoot { has_lost_rows: true, .. } => "recover",
        Step::AdvanceBoot { has_lost_rows: false, .. } => "advance",
        Step::OpenBlocks { used_before: true } => "blocks",
        Step::OpenBlocks { used_before: false } => "new-blocks",
        Step::RewriteBlocks { may_stash: false } => "rewrite",
        Step::RewriteBlocks { may_stash: true } => "rewrite-or-stash",
        Step::SearchBlocks => "search",
        Step::EndJournal => "end",
        Step::SetJournalAside => "aside",
        Step::RemoveJournal => "remove",
        Step::Compact => "compact",
        Step::TakeSnapshot(_) => "snapshot",
        Step::Migrate(_) => "migrate",
        Step::SaveOwner(owner) => return format!("owner={}", owner.start_count),
        Step::SaveLayout(_) => "layout",
        Step::BeginJournal => "begin",
        Step::BeginEmptyJournal => "begin-empty",
    };
    name.to_owned()
}

type Change = fn(&mut Disks);

const ADOPT: Change = |disks| disks.facts.adopt_data = true;
const SERVE: Change = |disks| disks.facts.purpose = Purpose::Serve;
const RESTORE: Change = |disks| disks.facts.purpose = Purpose::Restore;
const IN_CLUSTER: Change = |disks| {
    let mut lineage = Lineage::decode(disks.facts.layout.as_ref().unwrap()).unwrap();
    let now = disks.facts.now;
    lineage.stage_role(OTHER_NODE, Some(layouts::default_role(1)), now).unwrap();
    lineage.stage_parameters(Parameters { replication: 2, ..Parameters::default() }, now).unwrap();
    lineage.apply(lineage.draft().unwrap(), CLUSTER, now).unwrap();
    disks.facts.layout = Some(lineage.encode());
};
const KILLED: Change = |disks| {
    disks.facts.has_journal = true;
    disks.db.journal = JournalState::Complete;
};
const JOURNALED_BLOCKS: Change = |disks| {
    KILLED(disks);
    disks.db.has_journaled_blocks = true;
};
const LOST_JOURNAL: Change = |disks| disks.db.journal = JournalState::Incomplete;
const NEWER_JOURNAL: Change = |disks| {
    disks.facts.has_journal = true;
    disks.db.journal = JournalState::Newer;
};
const OLDER: Change = |disks| disks.db.boot = 5;
const SNAPSHOT: Change = |disks| disks.db.rows.is_copy = true;
const SALVAGED: Change = |disks| {
    disks.facts.is_salvage_due = true;
    disks.db.rows.is_copy = true;
    disks.db.rows.salvage = Some((SalvageLoss::Rows, Default::default()));
};
const NO_DATABASE: Change = |disks| {
    disks.facts.has_database = false;
    disks.db.boot = 1;
    disks.db.rows = RowFacts::default();
};
const NO_LAYOUT: Change = |disks| disks.facts.layout = None;
/// All files of the metadata directory but the database are gone.
const NO_META: Change = |disks| {
    let facts = &mut disks.facts;
    facts.node = OTHER_NODE;
    facts.has_key = false;
    facts.meta_owner = None;
    facts.layout = None;
};
const EMPTY_DATA: Change = |disks| {
    disks.facts.data_dirs[0].owner = None;
    disks.facts.data_dirs[0].has_blocks = false;
};
const FOREIGN_DATA: Change = |disks| {
    let owner = DataDirOwner { node: OTHER_NODE, start_count: 99, database: Some(OTHER_DATABASE) };
    disks.facts.data_dirs[0].owner = Some(owner);
};
const MOVED_DATA: Change = |disks| disks.facts.data_dirs[0].real_path = "/new".to_owned();
const MISSING_BLOCKS: Change = |disks| disks.has_missing_blocks = true;
const FORMAT_3: Change = |disks| disks.db.format = Format(3);

fn apply_changes(changes: &[Change]) -> Disks {
    let mut disks = Disks::new();
    changes.iter().for_each(|change| change(&mut disks));
    disks
}

#[test]
fn starts_take_their_steps_in_a_crash_safe_order() {
    #[rustfmt::skip]
    let table: [(&str, &[Change], &str); _] = [
        ("clean", &[], "open end compact blocks owner=8"),
        ("first quickstart", &[NO_META, NO_DATABASE, EMPTY_DATA], "key open id=5 end compact \
             new-blocks data_dirs owner=1 witness synced layout"),
        ("first serve", &[NO_META, NO_DATABASE, EMPTY_DATA, SERVE], "key open id=5 end compact \
             new-blocks data_dirs owner=1"),
        ("killed", &[KILLED], "open end compact blocks owner=8"),
        ("blocks in the journal", &[JOURNALED_BLOCKS], "open blocks rewrite end compact owner=8"),
        ("lost journal", &[LOST_JOURNAL], "open loss advance end compact blocks owner=8"),
        ("damaged journal", &[KILLED, LOST_JOURNAL, IN_CLUSTER], "open recover end aside compact \
             blocks owner=8"),
        ("unsynced journal", &[KILLED, |it| it.db.journal = JournalState::Unsynced], "open loss \
             advance end compact blocks owner=8"),
        ("older database", &[OLDER], "open block-check loss advance end compact blocks owner=8"),
        ("older metadata directory", &[OLDER, IN_CLUSTER, |it| it.facts.meta_owner = None], "open \
             block-check recover end compact blocks owner=8"),
        ("snapshot", &[SNAPSHOT, IN_CLUSTER], "open block-check recover end compact blocks \
             owner=8"),
        ("snapshot beside the journal of another database", &[SNAPSHOT, |it| it.facts.has_journal = true], "open \
             block-check aside loss advance end compact blocks owner=8"),
        ("downgrade", &[OLDER, NEWER_JOURNAL], "open block-check loss advance end aside compact \
             blocks owner=8"),
        ("salvage", &[SALVAGED, KILLED, IN_CLUSTER], "salvage open block-check salvaged no-witness \
             recover end compact blocks owner=8"),
        ("salvage without held rows", &[SALVAGED, IN_CLUSTER, |it| it.db.rows.salvage = Some((SalvageLoss::HeldRows, Default::default()))], "salvage \
             open block-check salvaged no-witness loss recover end compact blocks owner=8"),
        ("salvage whose journal counts damaged rows", &[SALVAGED, KILLED, IN_CLUSTER, |it| it.db.rows.has_damage_count = true], "salvage \
             open block-check salvaged no-witness no-repair/tables no-withheld damaged recover end \
             compact blocks owner=8"),
        ("salvage of the only copy", &[SALVAGED], "salvage open block-check salvaged no-witness \
             loss advance end compact blocks owner=8"),
        ("salvage without a loss", &[|it| it.facts.is_salvage_due = true], "salvage open end compact blocks owner=8"),
        ("upgrade", &[FORMAT_3, KILLED], "open end compact snapshot migrate blocks owner=8"),
        ("upgrade from format 1", &[|it| (it.db.format, it.db.rows.id) = (Format(1), None)], "open \
             id=3 end compact snapshot migrate blocks owner=8"),
        ("older data directory", &[|it| it.facts.data_dirs[0].owner.as_mut().unwrap().start_count = 6], "open block-check end compact blocks owner=8"),
        ("moved blocks", &[MOVED_DATA], "open end compact blocks search data_dirs owner=8"),
        ("dead data disk", &[MOVED_DATA, MISSING_BLOCKS, ADOPT], "open end compact blocks search \
             loss data_dirs owner=8"),
        ("adopted directory", &[FOREIGN_DATA, ADOPT], "open end compact blocks owner=8"),
        ("lost database", &[NO_DATABASE, ADOPT], "open loss advance id=5 end compact new-blocks \
             data_dirs owner=8"),
        ("lost database in a cluster", &[NO_DATABASE, IN_CLUSTER, ADOPT], "open recover id=5 end \
             compact new-blocks data_dirs owner=8"),
        ("lost metadata", &[NO_META, NO_DATABASE, ADOPT], "key open id=5 end compact new-blocks \
             data_dirs owner=1 loss witness synced layout"),
        ("lost metadata in a cluster", &[NO_META, NO_DATABASE, ADOPT, SERVE], "key open id=5 end \
             compact new-blocks data_dirs owner=1"),
        ("restored metadata", &[NO_META, SNAPSHOT, ADOPT], "key open block-check recover end \
             compact blocks owner=8 loss synced layout"),
        ("restored metadata in a cluster", &[NO_META, SNAPSHOT, ADOPT, SERVE], "key open \
             block-check recover end compact blocks owner=8"),
        ("lost first layout", &[NO_LAYOUT], "open end compact blocks owner=8 layout"),
    ];
    for (name, changes, expected) in table {
        let (steps, _, result) = apply_changes(changes).start();
        assert_eq!((steps, result.err()), (format!("{expected} remove begin"), None), "{name}");
    }
}

#[test]
fn refused_starts_record_a_loss_first_and_claim_no_directory() {
    #[rustfmt::skip]
    let table: [(&[Change], &str, &str); 14] = [
        (&[NO_DATABASE], "", "has no database, but data has blocks"),
        (&[NO_DATABASE, NO_META], "", "its `mewsd join` command here"),
        (&[NO_DATABASE, |it| it.facts.data_dirs[0].has_blocks = false], "open loss advance id=5 end compact", "another metadata database"),
        (&[FOREIGN_DATA], "open end compact", "belongs to node 0202"),
        (&[FOREIGN_DATA, FORMAT_3], "open end compact", "belongs to node 0202"),
        (&[FOREIGN_DATA, LOST_JOURNAL, IN_CLUSTER], "open recover end compact", "belongs to node 0202"),
        (&[FOREIGN_DATA, JOURNALED_BLOCKS], "open", "belongs to node 0202"),
        (&[NO_META, SNAPSHOT], "key open block-check recover end compact", "whose key this node lacks"),
        (&[NEWER_JOURNAL], "open", "a later version of Mews"),
        (&[MOVED_DATA, MISSING_BLOCKS], "open end compact blocks search", "no longer lists /data"),
        (&[MOVED_DATA, MISSING_BLOCKS, JOURNALED_BLOCKS], "open blocks rewrite search", "no longer lists /data"),
        (&[NO_LAYOUT, ADOPT, |it| it.facts.peers = Some(vec![1])], "open end compact", "would create a new one"),
        (&[NO_LAYOUT, ADOPT, |it| it.db.rows.synced_version = 2], "open end compact", "would create a new one"),
        (&[NO_LAYOUT, SNAPSHOT], "open block-check recover end compact", "If this was a single \
             node, start once with --adopt-data"),
    ];
    for (changes, expected, refusal) in table {
        let (steps, _, result) = apply_changes(changes).start();
        let error = result.expect_err(refusal).to_string();
        assert!(error.contains(refusal), "{error}");
        assert_eq!(steps, expected, "{error}");
    }
}

#[test]
fn successor_adopts_the_blocks_of_its_predecessor_and_no_others() {
    const REPLACES: Change = |disks| {
        SERVE(disks);
        disks.facts.predecessor = Some(NODE);
    };
    const INTERRUPTED: Change = |disks| {
        disks.facts.has_database = true;
        disks.facts.has_key = true;
        disks.db.boot = 2;
        disks.db.rows.id = Some(FRESH_DATABASE);
    };
    let losses: [&[Change]; 4] = [
        &[NO_META, NO_DATABASE],
        &[IN_CLUSTER, NO_DATABASE],
        &[NO_META],
        &[NO_META, NO_DATABASE, INTERRUPTED],
    ];
    for loss in losses {
        let start = |more: &[Change]| apply_changes(&[loss, more].concat()).start();
        let (steps, log, result) = start(&[REPLACES]);
        assert!(result.is_ok() && !log.contains("--adopt-data"), "{result:?} {log}");
        assert_eq!(steps, start(&[SERVE, ADOPT]).0);
        start(&[SERVE]).2.expect_err("it replaces no node");
        let replaces_another: Change = |disks| disks.facts.predecessor = Some(NodeId([9; 32]));
        start(&[SERVE, replaces_another]).2.expect_err("the blocks are not of that node");
        let add_foreign_dir: Change = |disks| {
            let node = NodeId([9; 32]);
            let owner = Some(DataDirOwner { node, start_count: 1, database: None });
            disks.facts.data_dirs.push(DataDirFacts { owner, ..DataDirFacts::unknown("more") });
        };
        start(&[REPLACES, add_foreign_dir]).2.expect_err("one directory is of a third node");
    }
}

#[test]
fn refusals_for_lost_metadata_are_short_and_begin_with_the_mount() {
    let losses: [&[Change]; 3] = [&[NO_DATABASE], &[NO_DATABASE, NO_META], &[NO_META]];
    for changes in losses {
        let error = apply_changes(changes).start().2.unwrap_err().to_string();
        assert!(error.split_whitespace().count() <= 90, "{error}");
        assert!(error.find("is mounted").unwrap() < error.find("--adopt-data").unwrap(), "{error}");
    }
}

#[test]
fn every_advice_to_adopt_blocks_says_that_unknown_ones_are_deleted() {
    let refused: [&[Change]; 4] =
        [&[NO_DATABASE], &[NO_DATABASE, NO_META], &[FOREIGN_DATA], &[NO_META]];
    for changes in refused {
        let error = apply_changes(changes).start().2.unwrap_err().to_string();
        assert!(
            error.contains("--adopt-data") && error.contains(messages::UNKNOWN_BLOCKS),
            "{error}"
        );
    }
    let (_, log, _) = apply_changes(&[NO_DATABASE, ADOPT]).start();
    assert!(log.contains(messages::UNKNOWN_BLOCKS) && log.contains("tuesday"), "{log}");
}

#[test]
fn node_recovers_only_if_others_may_have_its_missing_rows() {
    let table: [(&[Change], (u64, bool)); 4] = [
        (&[SNAPSHOT], (1, false)),
        (&[SNAPSHOT, IN_CLUSTER], (ROWS_LOST, true)),
        (&[SNAPSHOT, NO_META, ADOPT], (1, false)),
        (&[SNAPSHOT, NO_META, ADOPT, SERVE], (ROWS_LOST, true)),
    ];
    for (changes, expected) in table {
        let saved = apply_changes(changes).start().2.unwrap();
        assert_eq!((saved.synced_version, saved.has_lost_rows), expected);
    }
}

#[test]
fn only_a_node_with_blocks_waits_for_their_check() {
    let has_blocks = |changes: &[Change]| apply_changes(changes).start().2.unwrap().has_blocks;
    assert!(has_blocks(&[]) && has_blocks(&[NO_LAYOUT]));
    assert!(!has_blocks(&[NO_META, NO_DATABASE, EMPTY_DATA]));
}

#[test]
fn node_with_a_full_disk_starts_with_an_empty_journal() {
    let (steps, _, result) = apply_changes(&[|disks| disks.is_full = true]).start();
    assert!(steps.ends_with("remove begin begin-empty") && result.is_ok(), "{steps}");
}

#[test]
fn restore_removes_the_journal_only_after_its_replay() {
    let table: [(&[Change], &str); 5] = [
        (&[RESTORE], ""),
        (&[RESTORE, KILLED, NO_DATABASE], ""),
        (&[RESTORE, JOURNALED_BLOCKS], "open blocks rewrite end remove"),
        (&[RESTORE, JOURNALED_BLOCKS, FOREIGN_DATA], "open"),
        (&[RESTORE, NEWER_JOURNAL], "open"),
    ];
    for (changes, expected) in table {
        assert_eq!(apply_changes(changes).start().0, expected);
    }
}

#[test]
fn a_start_that_meets_damage_salvages_once_if_other_nodes_have_copies() {
    let mut disks = Disks::new();
    let count_salvages = |facts: &Facts| {
        let mut salvages = 0;
        let result = run_start(facts, |step, found| {
            if step == (Step::Salvage { has_other_copies: true }) {
                salvages += 1;
                found.salvage = Some(Err("no space".to_owned()));
            } else if step == Step::OpenDatabase {
                return Err(StartupError::DamagedDatabase { reason: "a page".to_owned() });
            }
            Ok(())
        });
        assert!(result.unwrap_err().to_string().contains("`mewsd salvage`"));
        salvages
    };
    assert_eq!(count_salvages(&disks.facts), 0);
    let layout = mews_cluster::testing::build_layout(1, 3, |_| vec![0, 1, 2]);
    disks.facts.layout = Some(Lineage::new(CLUSTER, layout).encode());
    assert_eq!(count_salvages(&disks.facts), 1);
}
