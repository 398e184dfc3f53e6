//! Declarations that stop halfway, and the ways back after a salvage.

use mews_admin_api::api::{ListLostObjectsResponse, RemedyResp};
use mews_base::date;
use mews_cluster::{
    job::Job,
    placement::lineage::Change,
    problem::{Code, Subject, code},
};
use mews_domain::{loss::Loss, meta};
use mews_store::{Op, Table, Writer as _, snapshots::SalvageRow, table::key};

use super::{
    remedies::{CELLAR, SHED, build_cluster, change_lineage, list_causes},
    undo::{HOUR, Store, build_body},
    *,
};

fn find_warning(cluster: &mut Cluster, code: Code) -> Option<String> {
    cluster.run(0, Job::Watch);
    cluster.hosts[0].find_problem(code)
}

fn record_loss(cluster: &mut Cluster) {
    let loss = Loss::new(cluster.now.wall, "a part of the database was unreadable");
    cluster.hosts[0].apply_ops(vec![meta::LOSS.set_op(&loss)]);
}

#[test]
fn refused_declaration_leaves_no_warning() {
    let cluster = &mut Cluster::replicated(1);
    // The node itself has another lineage, so it refuses the draft.
    cluster.hosts[0].status = Some(build_cluster(&[CELLAR, SHED]));
    let request = json!({ "lostNodes": [CELLAR.to_string(), SHED.to_string()] });
    let plan = cluster.admin(0, "RecoverClusterLayout", &request).ok();
    assert!(plan["partitionsStale"].as_u64() > Some(0), "{plan}");
    let request = json!({ "lostNodes": request["lostNodes"], "version": plan["version"] });
    assert_eq!(cluster.admin(0, "RecoverClusterLayout", &request).status, 400);
    assert_eq!(find_warning(cluster, code::RECENT_WRITES_LOST), None);
}

#[test]
fn only_an_unsaved_declaration_keeps_a_loss_from_being_accepted() {
    for is_declared in [true, false] {
        let cluster = &mut Cluster::replicated(1);
        let mut status = build_cluster(&[SHED]);
        status.pending_save = status.last_save + 1;
        if is_declared {
            change_lineage(&mut status, |lineage| {
                let draft = lineage.draft_change(&Change { lost: vec![SHED], ..Change::default() });
                lineage.apply(draft.unwrap(), ClusterId::default(), Timestamp(1)).unwrap();
            });
        }
        cluster.hosts[0].status = Some(status);
        record_loss(cluster);
        let request = json!({ "warning": "loss" });
        let answer = cluster.admin(0, "ConfirmNodeWarning?node=self", &request);
        assert_eq!(answer.status, if is_declared { 400 } else { 200 });
        assert_eq!(find_warning(cluster, code::DATA_LOSS).is_some(), is_declared);
    }
}

#[test]
fn question_of_a_data_loss_and_each_acceptance_repeat_the_report() {
    let mut status = build_cluster(&[]);
    let problems = [(code::DATA_LOSS, "Undo it."), (code::UNREADABLE_OBJECTS, "Unreadable.")];
    for (code, seen) in problems {
        let mut problem = code.report(Subject::Node, seen);
        problem.node = Some(CELLAR);
        status.nodes[1].problems.push(problem);
    }
    let causes = list_causes(&status);
    let find = |code: &str| causes.iter().find(|it| it.problem.starts_with(code)).unwrap();
    let read_question = |remedy: &RemedyResp| remedy.question.clone().unwrap();
    let question = read_question(find("data-loss"));
    assert!(question.contains("Undo it. Is anything missing"), "{question}");
    assert!(read_question(find("unreadable-objects")).starts_with("Is anything missing"));

    let cluster = &mut Cluster::replicated(1);
    cluster.hosts[0].status = Some(status);
    let request = json!({ "problem": find("unreadable-objects").problem, "choice": "acceptLoss" });
    let plan = cluster.admin(0, "ApplyRemedy", &request).ok();
    assert!(plan["message"].to_string().contains("Undo it."), "{plan}");
}

impl Store {
    /// Forgets the row of an object, and records that as a start after a salvage does.
    fn salvage_without(&mut self, lost_key: &str) {
        let now = self.cluster.now.wall;
        let host = &mut self.cluster.hosts[0];
        let is_lost = |row_key: &Vec<u8>| {
            key::parse_shard_and_key(Table::Object, row_key).unwrap().1 == lost_key.as_bytes()
        };
        let mut row_keys = host.store.rows(Table::Object).map(|(row_key, _)| row_key.to_vec());
        let forget = Op::Forget { table: Table::Object, key: row_keys.find(is_lost).unwrap() };
        drop(row_keys);
        let row = SalvageRow::begin(&host.store).unwrap().with_date(now);
        host.apply_ops(vec![forget, meta::SALVAGED.set_op(&row)]);
        record_loss(&mut self.cluster);
    }
}

#[test]
fn printed_undo_returns_the_rows_that_two_salvages_have_lost() {
    let mut store = Store::with_trash(1);
    for key in ["lost", "lost-later", "edited", "withdrawn"] {
        store.put(key, build_body(1, 3000));
    }
    store.pass_hours(25);
    store.delete("withdrawn");
    store.cluster.elapse(HOUR);
    store.since = date::to_iso8601(store.cluster.now.wall);
    store.salvage_without("lost");
    store.put("edited", "new");
    store.pass_hours(30);
    store.salvage_without("lost-later");
    store.put("newest", "new");
    store.pass_hours(30);

    let text = find_warning(&mut store.cluster, code::DATA_LOSS).unwrap();
    assert!(text.contains(&format!("`mews undo bucket --since {}`", store.since)), "{text}");
    assert!(text.contains("accepting the loss ends that chance"), "{text}");
    assert!(!store.cluster.hosts[0].faults.shortage.is_undo_running, "held blocks still yield");
    assert_eq!(store.undo(json!({})), (2, Vec::new()));
    for key in ["lost", "lost-later"] {
        assert!(store.get(&format!("/bucket/{key}")) == Some(build_body(1, 3000)), "{key}");
    }
    assert_eq!(store.get("/bucket/edited").unwrap(), b"new");
    assert_eq!(store.get("/bucket/withdrawn"), None);
}

#[test]
fn no_undo_is_printed_without_a_snapshot_from_before_the_salvage() {
    let mut store = Store::with_trash(1);
    store.put("lost", "contents");
    store.salvage_without("lost");
    store.put("later", "contents");
    store.pass_hours(25);
    let text = find_warning(&mut store.cluster, code::DATA_LOSS).unwrap();
    assert!(text.contains("keeps its earlier snapshots") && !text.contains("mews undo"), "{text}");
}

#[test]
fn salvage_is_not_dated_before_a_snapshot() {
    let row = SalvageRow { snapshots: vec![Timestamp(20)], ..SalvageRow::default() };
    assert_eq!(row.with_date(Timestamp(10)).began_at, Some(Timestamp(20)));
}

#[test]
fn object_without_a_bucket_is_listed_under_the_id_and_gets_no_undo() {
    let mut store = Store::with_trash(1);
    store.put("key", "contents");
    store.cluster.hosts[0].store.delete(Table::Bucket, &hex::decode(&store.id).unwrap()).unwrap();
    let answer = store.cluster.admin(0, "ListLostObjects", &json!({})).ok();
    let page: ListLostObjectsResponse = serde_json::from_value(answer).unwrap();
    let [object] = &page.objects[..] else { panic!("{page:?}") };
    assert_eq!((&object.bucket, &*object.key, &*object.missing), (&store.id, "key", "bucket"));
    assert_eq!(page.undo.unchecked, 0);
}
