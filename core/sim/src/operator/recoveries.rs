//! The moves around a recovery: images of uploads, fires, and what an operator does afterwards. A
//! move does nothing without a serving host, and a refused request is no error.

use std::collections::BTreeSet;

use mews_core::{
    admin_api::{
        api::{ChoiceKind, RepairRequest, RepairType},
        call::Call,
    },
    block::disk::Disk,
    id::Hash,
};
use serde_json::{Value, json};

use super::{
    MINUTE, Operator, SECOND,
    client::{Body, Change},
    ledger::Write,
    stranded::{Fire, StrandedWrite},
};
use crate::{
    client::{BUCKET, ClientRequest, TestContent},
    host::HttpResponse,
    stress::aimed::backups::has_open_intent,
};

/// The survivor of a fire misses the creation of this bucket.
const MISSED_BUCKET: &str = "photos";

/// The survivor knows this bucket, but misses its object.
const KNOWN_BUCKET: &str = "scans";

/// The survivor's line during the last writes before a fire.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Line {
    Down,
    /// Rows arrive, but blocks do not.
    Thin,
}

impl Operator<'_> {
    fn pick_serving(&mut self) -> Option<usize> {
        let serving = self.list_serving();
        (!serving.is_empty()).then(|| self.rng.pick(&serving))
    }

    pub(super) fn start_one(&mut self) -> Result<(), String> {
        let mut stopped = self.list_hosts();
        stopped.retain(|host| !self.stress.cluster.hosts[*host].is_up());
        if stopped.is_empty() {
            return Ok(());
        }
        let host = self.rng.pick(&stopped);
        self.start(host)?;
        self.wait(3 * MINUTE)
    }

    /// New contents of three blocks or more, with a length that the key has not had.
    fn create_content(&mut self, key: &str) -> TestContent {
        let block = self.stress.plan.options.config.block_size as usize;
        TestContent { number: self.rng.next_u64() << 1, len: self.find_unique_len(key, 3 * block) }
    }

    fn choose_write(&mut self, key: &str) -> Change {
        match self.choose_change(key) {
            upload @ Change::Upload { .. } => upload,
            Change::Put(_) | Change::Copy(_) | Change::Restore(_) | Change::Delete => {
                Change::Put(self.create_content(key))
            }
        }
    }

    pub(super) fn image_upload(&mut self) -> Result<(), String> {
        let Some(host) = self.pick_serving() else { return Ok(()) };
        let key = self.choose_key();
        let change = self.choose_write(&key);
        self.imaged_host = None;
        self.is_imaging = true;
        self.write_key(host, &key, &change)?;
        self.is_imaging = false;
        // Let the image age, because a host does not notice the restore of an image of its process
        // that is younger than 30 s.
        self.wait(MINUTE)
    }

    /// Takes an image of the host at a random moment at which it has an open intent of its own.
    pub(super) fn call_and_take_image(
        &mut self,
        host: usize,
        request: &ClientRequest,
    ) -> Result<HttpResponse, String> {
        let Self { stress, rng, images, imaged_host, .. } = self;
        stress.call_observed(host, request, |cluster| {
            let machine = &cluster.hosts[host];
            let is_due = imaged_host.is_none() || rng.one_in(32);
            if is_due && machine.peek(|rows| has_open_intent(rows, machine.node)) == Some(true) {
                images[host] = Some(machine.snapshot_disks());
                *imaged_host = Some(host);
            }
        })
    }

    pub(super) fn restore_image(&mut self) -> Result<(), String> {
        let Some(host) = self.imaged_host.take() else { return Ok(()) };
        if self.rng.one_in(4) {
            return self.restore_host(host);
        }
        let mut others = self.list_hosts();
        others.retain(|other| *other != host);
        let cluster = &mut self.stress.cluster;
        cluster.net.cut(&mut cluster.world, &[host], &others);
        cluster.net.cut(&mut cluster.world, &others, &[host]);
        cluster.world.stats.partitions += 1;
        self.restore_host(host)?;
        let time = self.rng.pick(&[20 * SECOND, 2 * MINUTE]);
        self.wait(time)?;
        self.stress.cluster.net.heal(&mut self.stress.cluster.world);
        Ok(())
    }

    pub(super) fn burn(&mut self, line: Line) -> Result<(), String> {
        let mut burnt = self.list_serving();
        if burnt.len() < 2 {
            return Ok(());
        }
        self.end_fire();
        let survivor = burnt.remove(self.rng.index(burnt.len()));
        self.record(&format!("only host {survivor} will survive"));
        self.try_request(survivor, &ClientRequest::CreateBucket(KNOWN_BUCKET.to_owned()));
        self.back_up_objects();
        self.wait(2 * SECOND)?;
        let earlier_blocks = self.stress.cluster.hosts[survivor].list_kept_blocks();
        if line == Line::Down {
            self.stop(survivor);
        }
        self.wait(2 * SECOND)?;
        let writes = self.write_before_fire(&burnt)?;
        self.wait(2 * SECOND)?;
        burnt.iter().for_each(|host| self.stop(*host));
        match line {
            Line::Down => self.start(survivor)?,
            Line::Thin => self.take_new_blocks(survivor, &burnt, &earlier_blocks)?,
        }
        self.fire = Some(Fire::new(survivor, burnt, writes));
        // Until the connections have timed out, commands refuse to declare the nodes lost.
        self.wait(20 * SECOND)
    }

    /// Writes some keys and deletes one, and puts an object into each further bucket. Returns the
    /// acknowledged requests.
    fn write_before_fire(&mut self, hosts: &[usize]) -> Result<Vec<StrandedWrite>, String> {
        let keys: BTreeSet<String> = (0..6).map(|_| self.choose_key()).collect();
        let deleted = keys.iter().find(|key| self.backup.contains_key(*key)).cloned();
        let mut writes = Vec::new();
        for key in keys {
            let is_deleted = deleted.as_ref() == Some(&key) && !self.ledger.is_versioned;
            let change = if is_deleted { Change::Delete } else { self.choose_write(&key) };
            let host = self.rng.pick(hosts);
            let Write { is_acknowledged, version, body, .. } =
                self.write_key(host, &key, &change)?;
            if *is_acknowledged {
                let (version, body) = (version.clone(), body.clone());
                writes.push(StrandedWrite { bucket: BUCKET, key, version, body });
            }
        }
        let host = self.rng.pick(hosts);
        self.try_request(host, &ClientRequest::CreateBucket(MISSED_BUCKET.to_owned()));
        for bucket in [MISSED_BUCKET, KNOWN_BUCKET] {
            // The checks ignore an object's bucket, so each of these objects gets a key that no
            // other has.
            self.stress.sent += 1;
            let key = format!("{bucket}{}", self.stress.sent);
            let content = self.create_content(&key);
            let put = Box::new(ClientRequest::Put(key.clone(), content));
            if self.try_request(host, &ClientRequest::InBucket(bucket.to_owned(), put)).is_some() {
                let body = Some(Body(vec![content]));
                writes.push(StrandedWrite { bucket, key, version: None, body });
            }
        }
        Ok(writes)
    }

    /// Takes the survivor's new files that a burnt host has too, and lets the survivor notice that.
    fn take_new_blocks(
        &mut self,
        survivor: usize,
        burnt: &[usize],
        earlier_blocks: &BTreeSet<Hash>,
    ) -> Result<(), String> {
        let hosts = &mut self.stress.cluster.hosts;
        for (block, path) in hosts[survivor].list_block_files(None) {
            let is_elsewhere = burnt.iter().any(|host| hosts[*host].keeps_block(block));
            if is_elsewhere && !earlier_blocks.contains(&block) {
                hosts[survivor].disk().mem.unlink(&path).map_err(|error| error.to_string())?;
                hosts[survivor].excuse_lost_file(&path);
            }
        }
        let repair = json!(RepairRequest::start(RepairType::Blocks));
        self.call::<Value>(survivor, Call::LaunchRepairOperation, "node=self", &repair);
        Ok(())
    }

    pub(super) fn create_buckets(&mut self) -> Result<(), String> {
        let Some(host) = self.pick_serving() else { return Ok(()) };
        self.fire.iter_mut().for_each(Fire::note_bucket_change);
        self.watch_debts()?;
        self.try_request(host, &ClientRequest::CreateBucket(MISSED_BUCKET.to_owned()));
        self.try_request(host, &ClientRequest::DeleteBucket(KNOWN_BUCKET.to_owned()));
        if self.rng.one_in(2) {
            self.try_request(host, &ClientRequest::CreateBucket(KNOWN_BUCKET.to_owned()));
        }
        Ok(())
    }

    /// Notes the last acknowledged contents of each key. Sends no request.
    pub(super) fn back_up_objects(&mut self) {
        for (key, writes) in &self.ledger.writes {
            let last = writes.iter().rposition(|it| it.is_acknowledged && it.body.is_some());
            self.backup.extend(last.map(|index| (key.clone(), index)));
        }
    }

    /// Restores most keys that have changed since the backup, and a few others. Their blocks may
    /// still be in the trash.
    pub(super) fn restore_backup(&mut self) -> Result<(), String> {
        let Some(host) = self.pick_serving() else { return Ok(()) };
        for (key, index) in self.backup.clone() {
            let writes = self.ledger.list_writes(&key);
            let has_changed = index + 1 < writes.len();
            let Some(mut body) = writes[index].body.clone() else { continue };
            if has_changed == self.rng.one_in(4) {
                continue;
            }
            let len = self.find_unique_len(&key, body.size()) - body.size();
            body.0.push(TestContent { number: self.rng.next_u64() << 1, len });
            self.write_key(host, &key, &Change::Restore(body))?;
        }
        Ok(())
    }

    /// Excuses the keys that the plans name. The copies on lost nodes remain stranded writes.
    pub(super) fn delete_lost_objects(&mut self) -> Result<(), String> {
        let Some(host) = self.pick_serving() else { return Ok(()) };
        self.wait(2 * MINUTE)?;
        let Some(status) = self.read_status(host) else { return Ok(()) };
        for remedy in status.problems.into_iter().filter_map(|problem| problem.remedy) {
            let deletion = remedy.choices.iter().find(|it| it.kind == ChoiceKind::DeleteObjects);
            let Some(choice) = deletion else { continue };
            let Ok(plan) = self.plan_choice(host, &remedy, choice) else { continue };
            self.expect_choice(choice, &plan)?;
            self.ledger.excuse_keys(|key| plan.names_key(key));
            self.fire.iter_mut().for_each(|fire| fire.note_purge(|key| plan.names_key(key)));
            self.stress.cluster.world.drop_check.note_loss();
            self.watch_debts()?;
            _ = self.take_step(&plan);
        }
        Ok(())
    }
}
