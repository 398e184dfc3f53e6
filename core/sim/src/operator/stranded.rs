//! The writes that only the nodes in a fire have received in full. If these nodes are declared lost
//! and then return, each write must become readable under its bucket's name, or be named. It keeps
//! a copy until then. A deletion that only these nodes have stays in force.
//!
//! The ledger cannot check this, because it owes only the last write of a key. These obligations
//! come on top of the ledger's, and excuse none of them.
//!
//! In a *fire*, all nodes but one fail just after writes that the survivor has missed, or whose
//! blocks it lacks. A loss of disks ends the obligations. So does a layout without the survivor, or
//! a role for a burnt node before its hand-over. A change of a key after the return ends those for
//! that key, except for its versions.

use std::collections::BTreeSet;

use mews_core::{
    admin_api::{
        api::{
            ChoiceKind, ChoiceResp, HeldObject, LocalListHeldObjectsResponse, PerNode, RemedyResp,
        },
        call::Call,
    },
    id::{BucketId, NodeId},
    store::Table,
    table::{
        access::{AliasRow, BucketRow},
        decode, key,
    },
};
use serde_json::{Value, json};

use super::{Operator, client::Body, ledger::Debt, remains::Remains};
use crate::{
    client::{BUCKET, ClientRequest},
    planted::{NAMES_RETURNED_WRITES, STAYS_DELETED},
};

pub(super) struct StrandedWrite {
    pub bucket: &'static str,
    pub key: String,
    pub version: Option<String>,
    /// `None` for the deletion of the key.
    pub body: Option<Body>,
}

impl StrandedWrite {
    /// Whether one burnt host has the write by itself, while all other hosts together lack it.
    fn is_stranded(&self, burnt: &[Remains], others: &Remains) -> bool {
        let Some(size) = self.body.as_ref().map(Body::size) else {
            let has_row = |remains: &Remains, is_live: bool| {
                let mut rows = remains.list_rows(&self.key);
                rows.any(|(_, it)| !it.is_held && it.size().is_some() == is_live)
            };
            return burnt.iter().any(|host| has_row(host, false)) && has_row(others, true);
        };
        burnt.iter().any(|host| host.has_copy(&self.key, size)) && !others.has_copy(&self.key, size)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The burnt nodes are only down, so nothing is owed yet.
    Down,
    /// A layout has skipped their write quorum.
    Declared,
    /// One of them has started again. From now on, clients may have seen its writes.
    Returned,
}

pub(super) struct Fire {
    survivor: usize,
    burnt: Vec<usize>,
    stage: Stage,
    /// The writes that are neither named nor knowingly replaced.
    writes: Vec<StrandedWrite>,
    /// The keys in further buckets. If such an object returns, its bucket needs a name.
    bucket_keys: Vec<String>,
}

impl Fire {
    pub(super) fn new(survivor: usize, burnt: Vec<usize>, writes: Vec<StrandedWrite>) -> Self {
        let further = writes.iter().filter(|write| write.bucket != BUCKET);
        let bucket_keys = further.map(|write| write.key.clone()).collect();
        Self { survivor, burnt, stage: Stage::Down, writes, bucket_keys }
    }

    pub(super) fn list_debts(&self) -> Vec<Debt> {
        let owed = self.writes.iter().filter(|_| self.stage != Stage::Down);
        let to_debt = |write: &StrandedWrite| {
            Some(Debt::for_property(NAMES_RETURNED_WRITES, &write.key, write.body.clone()?))
        };
        owed.filter_map(to_debt).collect()
    }

    pub(super) fn release_writes(&mut self, is_released: impl Fn(&StrandedWrite) -> bool) {
        self.writes.retain(|write| !is_released(write));
    }

    /// Call before a client changes a key, which ends the obligation for a stranded deletion. It
    /// ends that for a stranded write only after the return, because until then no client can know
    /// what it replaces. A version stays owed by its ID.
    pub(super) fn note_change(&mut self, key: &str) {
        let has_returned = self.stage == Stage::Returned;
        self.release_writes(|write| {
            write.key == key && (write.body.is_none() || (has_returned && write.version.is_none()))
        });
    }

    /// Call before a client creates or deletes the further buckets.
    pub(super) fn note_bucket_change(&mut self) {
        if self.stage == Stage::Returned {
            self.release_writes(|write| write.bucket != BUCKET);
            self.bucket_keys.clear();
        }
    }

    /// Call before the operator deletes these keys as lost.
    pub(super) fn note_purge(&mut self, is_named: impl Fn(&str) -> bool) {
        if self.stage == Stage::Returned {
            self.release_writes(|write| is_named(&write.key));
        }
    }
}

fn is_listed(write: &StrandedWrite, held: &HeldObject) -> bool {
    write.body.is_some()
        && held.key == write.key
        && held.upload_id.is_none()
        && (write.version.is_none() || held.version_id == write.version)
}

impl Operator<'_> {
    /// Ends all obligations of the last fire.
    pub(super) fn end_fire(&mut self) {
        if self.fire.take().is_some() {
            self.record("owes no stranded write any more");
            self.last_copies().release_debts(NAMES_RETURNED_WRITES);
        }
    }

    /// Call after each command that may change a layout.
    pub(super) fn follow_fire(&mut self) -> Result<(), String> {
        let Some(fire) = &mut self.fire else { return Ok(()) };
        let cluster = &self.stress.cluster;
        let statuses = cluster.hosts.iter().filter_map(|host| host.status(&cluster.world));
        let lineages: Vec<_> = statuses.map(|status| status.lineage).collect();
        if lineages.iter().any(|it| it.is_left_out(cluster.hosts[fire.survivor].node)) {
            // The burnt nodes go on without the survivor, so their writes do not return.
            self.end_fire();
            return Ok(());
        }
        let burnt: BTreeSet<NodeId> = fire.burnt.iter().map(|it| cluster.hosts[*it].node).collect();
        let is_declared = lineages.iter().any(|it| it.list_lost_by_force().is_superset(&burnt));
        if fire.stage != Stage::Down || !is_declared {
            return Ok(());
        }
        let (burnt, others): (Vec<_>, Vec<_>) =
            cluster.hosts.iter().partition(|host| burnt.contains(&host.node));
        let burnt = burnt.into_iter().map(|host| Remains::inspect([host]));
        let burnt: Vec<Remains> = burnt.collect::<Result<_, _>>()?;
        let others = Remains::inspect(others)?;
        fire.writes.retain(|write| write.is_stranded(&burnt, &others));
        fire.stage = Stage::Declared;
        let keys: Vec<String> = fire.writes.iter().map(|write| write.key.clone()).collect();
        self.stress.cluster.world.stats.stranded_writes += keys.len() as u64;
        self.record(&format!("has stranded writes of {keys:?}"));
        self.watch_debts()
    }

    /// Call before a host starts. A burnt node that nobody has declared lost only had an outage, so
    /// its return ends the obligations.
    pub(super) fn note_return(&mut self, host: usize) -> Result<(), String> {
        self.follow_fire()?;
        match &mut self.fire {
            Some(fire) if fire.burnt.contains(&host) && fire.stage == Stage::Down => {
                self.end_fire();
            }
            Some(fire) if fire.burnt.contains(&host) => fire.stage = Stage::Returned,
            Some(_) | None => {}
        }
        Ok(())
    }

    /// Call before this change of the layout is staged. A lost node that gets a role before its
    /// hand-over names none of its writes, as the manual says, so such a role ends the obligations.
    pub(super) fn expect_roles(&mut self, host: usize, change: &Value) {
        let Some(fire) = &self.fire else { return };
        let cluster = &self.stress.cluster;
        let Some(status) = cluster.hosts[host].status(&cluster.world) else { return };
        let roles = change["roles"].as_array().map_or(&[][..], Vec::as_slice);
        let is_early = |node: NodeId| {
            roles.iter().any(|role| role["id"] == node.to_string() && role["remove"].is_null())
                && status.lineage.is_left_out(node)
                && status.find_node(node).is_none_or(|it| !status.has_handed_over(it))
        };
        if fire.burnt.iter().any(|burnt| is_early(cluster.hosts[*burnt].node)) {
            self.end_fire();
        }
    }

    /// Call before the operator answers a question about held rows.
    pub(super) fn expect_answer_about_held_rows(
        &mut self,
        host: usize,
        remedy: &RemedyResp,
        choice: &ChoiceResp,
    ) -> Result<(), String> {
        let Some(node) = choice.nodes.first() else { return Ok(()) };
        let named = self.note_held_objects(host, node, choice.kind.clone())?;
        let loses = |it: &ChoiceResp| [ChoiceKind::Discard, ChoiceKind::Leave].contains(&it.kind);
        if !named.is_empty() && remedy.choices.iter().all(loses) {
            return Err(format!("{NAMES_RETURNED_WRITES}: {named:?} can only be discarded"));
        }
        Ok(())
    }

    /// Releases the writes that a node lists as held, and that this answer restores or discards.
    /// Returns their keys.
    pub(super) fn note_held_objects(
        &mut self,
        host: usize,
        node: &str,
        answer: ChoiceKind,
    ) -> Result<Vec<String>, String> {
        if self.fire.as_ref().is_none_or(|fire| fire.writes.is_empty()) {
            return Ok(Vec::new());
        }
        let (mut held, _) = self.list_held_objects(host, node);
        // A restoration leaves the objects with an obstacle on their node, so those stay owed.
        held.retain(|it| answer == ChoiceKind::Discard || it.obstacle.is_none());
        let is_named = |write: &StrandedWrite| held.iter().any(|it| is_listed(write, it));
        let mut named = Vec::new();
        if let Some(fire) = &mut self.fire {
            named.extend(fire.writes.extract_if(.., |write| is_named(write)).map(|it| it.key));
        }
        self.record(&format!("is told of the stranded writes of {named:?}"));
        self.watch_debts()?;
        Ok(named)
    }

    /// All pages of `mews node held`, up to the first that is refused, and whether none was.
    pub(super) fn list_held_objects(&mut self, host: usize, node: &str) -> (Vec<HeldObject>, bool) {
        let query = format!("node={node}");
        let mut objects = Vec::new();
        let mut request = Value::Null;
        loop {
            let listed: Option<PerNode<LocalListHeldObjectsResponse>> =
                self.call(host, Call::ListHeldObjects, &query, &request);
            let Some(page) = listed.and_then(|it| it.success.into_values().next()) else {
                return (objects, false);
            };
            objects.extend(page.objects);
            let Some(next) = page.next else { return (objects, true) };
            request = json!({ "after": next });
        }
    }

    /// For a settled cluster that holds no rows back.
    pub(super) fn check_stranded_writes(&mut self) -> Result<(), String> {
        self.follow_fire()?;
        let Some(fire) = self.fire.take() else { return Ok(()) };
        self.watch_debts()?;
        let host = *self.list_serving().first().ok_or("no host serves clients")?;
        for StrandedWrite { bucket, key, version, body } in fire.writes {
            let get = match version {
                Some(version) => ClientRequest::GetVersion(key.clone(), version),
                None => ClientRequest::Get(key.clone()),
            };
            let get = ClientRequest::InBucket(bucket.to_owned(), Box::new(get));
            let response = self.call_despite_resets(host, &get)?;
            let status = response.head.status;
            let property = match body {
                Some(body)
                    if status != 200 || !response.complete || response.body != body.bytes() =>
                {
                    NAMES_RETURNED_WRITES
                }
                None if status != 404 => STAYS_DELETED,
                Some(_) | None => continue,
            };
            let len = response.body.len();
            return Err(format!(
                "{property}: a GET of {bucket}/{key} gets {status} and {len} bytes"
            ));
        }
        fire.bucket_keys.iter().try_for_each(|name| self.check_bucket_has_name(host, name))
    }

    /// Fails if an object with this key is in a bucket that is not deleted, and has no name.
    fn check_bucket_has_name(&self, host: usize, name: &str) -> Result<(), String> {
        let machine = &self.stress.cluster.hosts[host];
        let mut named: BTreeSet<BucketId> = BTreeSet::new();
        for value in machine.read_rows(Table::Alias)?.values() {
            let alias: AliasRow = decode(Table::Alias, value).map_err(|it| it.to_string())?;
            named.extend(alias.bucket.value);
        }
        let buckets = machine.read_rows(Table::Bucket)?;
        let remains = self.inspect_disks()?;
        let live = remains.list_rows(name).filter(|(_, it)| !it.is_held && it.size().is_some());
        for id in live.filter_map(|(_, object)| key::bucket_of(&object.row_key)) {
            let Some(value) = buckets.get(id.0.as_slice()) else { continue };
            let bucket: BucketRow = decode(Table::Bucket, value).map_err(|it| it.to_string())?;
            if !bucket.deleted && !named.contains(&id) {
                return Err(format!("{NAMES_RETURNED_WRITES}: the bucket of {name} has no name"));
            }
        }
        Ok(())
    }
}
