//! Which folders a run accepts, and how it prepares them.

use std::os::unix::fs::PermissionsExt;

use super::*;

#[test]
fn foreign_busy_and_unmounted_targets_are_refused() {
    let bench = Bench::new();
    let refusal =
        |dir: &Path, cluster| Folder::open_for_run(dir, cluster, false).err().unwrap().to_string();
    assert!(refusal(&bench.dir.join("below"), "cluster").contains("is mounted"));
    let running = Folder::open_for_run(&bench.dir, "cluster", false).unwrap();
    assert!(refusal(&bench.dir, "cluster").contains("in use"));
    assert!(Folder::open_for_reading(&bench.dir).err().unwrap().to_string().contains("in use"));
    drop(running);
    assert!(refusal(&bench.dir, "other").contains("another store"));
    assert!(
        refusal(bench.dir.parent().unwrap(), "cluster").contains("other files, such as backup")
    );
    Folder::open_for_run(&bench.dir, "other", true).unwrap();
    assert!(refusal(&bench.dir, "cluster").contains("another store"));
}

#[test]
fn later_format_is_refused() {
    let bench = Bench::new();
    let mut line = Vec::new();
    bench.back_up("a=1");
    format::push_line(&mut line, &serde_json::json!({ "format": 2 }));
    fs::write(bench.dir.join(format::IDENTITY_FILE), line).unwrap();
    assert!(Folder::open_for_reading(&bench.dir).err().unwrap().to_string().contains("format 2"));
    assert!(
        Folder::open_for_run(&bench.dir, "cluster", true)
            .err()
            .unwrap()
            .to_string()
            .contains("format 2")
    );
}

#[test]
fn each_run_closes_only_a_folder_that_is_open_to_others() {
    for (before, after) in [(0o755, 0o700), (0o777, 0o700), (0o750, 0o750), (0o2770, 0o2770)] {
        let bench = Bench::new();
        let set_mode = |mode| fs::set_permissions(&bench.dir, fs::Permissions::from_mode(mode));
        let read_mode = || bench.dir.metadata().unwrap().permissions().mode() & 0o7777;
        fs::create_dir(&bench.dir).unwrap();
        set_mode(before).unwrap();
        let notes = bench.run_with(&MemoryStore::default(), bench.options()).notes;
        assert_eq!(read_mode(), after);
        assert_eq!(notes.len(), usize::from(before != after), "{notes:?}");

        set_mode(0o755).unwrap();
        bench.back_up("a=1");
        assert_eq!(read_mode(), 0o700);
    }
}

#[test]
fn export_continues_only_an_export() {
    let bench = Bench::new();
    let export = || {
        let mut folder = Folder::open_for_export(&bench.dir, "cluster")?;
        let options = RunOptions { coverage: Coverage::Partial, ..bench.options() };
        run_backup(&mut folder, &MemoryStore::default(), options, &Unattended)
    };
    export().unwrap();
    fs::write(bench.dir.join(format::IDENTITY_FILE), "damaged").unwrap();
    assert_eq!(export().unwrap().run, 2);

    bench.back_up("a=1");
    std::assert_matches!(export().err(), Some(BackupError::NoExport(_)));
    assert_eq!(Folder::open_for_reading(&bench.dir).unwrap().list_runs().unwrap(), [1, 2, 3]);
}
