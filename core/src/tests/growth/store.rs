//! A small store that behaves like a large one: a bucket has one shard, all blocks share a folder,
//! and pages are short.

use std::time::Duration;

use serde_json::{Value, json};

use super::Measurement;
use crate::{
    block::{Payload, encoding::encode_block},
    id::{BucketId, Position},
    job::{Job, JobOutcome},
    placement::layout::Layout,
    store::Table,
    testing::{
        KEY_ID, Reply, Req, SECRET,
        cluster::{Cluster, build_layout, node_id},
    },
};

pub(super) const HOUR: Duration = Duration::from_hours(1);
pub(super) const DAY: Duration = Duration::from_hours(24);

/// The key that has the versions.
pub(super) const VERSIONED: &str = "/versioned/key";

/// The age at which the lifecycle rules remove everything.
pub(super) const EXPIRY_DAYS: u32 = 100;

const BLOCK_SIZE: u32 = 16;
const PAGE_ROWS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dimension {
    Objects,
    /// Of one object.
    Blocks,
    /// Of one key.
    Versions,
    /// Of one object.
    Parts,
    /// Each has an object, and an access key of its own.
    Buckets,
    AccessKeys,
}

/// A bucket, an object or a version, and the access key that owns it.
#[derive(Clone)]
pub(super) struct Item {
    pub path: String,
    pub owner: String,
}

impl Item {
    pub(super) fn new(path: &str) -> Self {
        Self { path: path.to_owned(), owner: KEY_ID.to_owned() }
    }

    pub(super) fn build_request(&self, method: &str, query: &str) -> Req {
        Req::new(method, &format!("{}{query}", self.path)).key(&self.owner, SECRET)
    }
}

#[derive(Clone, Default)]
pub(super) struct Contents {
    pub buckets: Vec<Item>,
    /// Those of the buckets without versioning.
    pub objects: Vec<Item>,
    /// Oldest first.
    pub versions: Vec<Item>,
    pub access_keys: Vec<String>,
}

pub(super) struct Store {
    /// Its last host is a spare without a role.
    pub cluster: Cluster,
    pub nodes: usize,
    pub contents: Contents,
    /// The shard of the bucket `bucket`.
    pub position: Position,
    /// A node that holds this shard and all blocks.
    pub holder: usize,
    pub measurements: Vec<Measurement>,
    dimension: Dimension,
    scale: usize,
    folder: u8,
    last_block: u128,
}

impl Store {
    /// The store is some days old, and has a daily snapshot.
    pub(super) fn build(nodes: usize, dimension: Dimension, scale: usize) -> Self {
        let mut cluster = Cluster::without_bucket(nodes + 1, &spread_partitions(1, nodes, |at| at));
        for host in &mut cluster.hosts {
            host.open_counted_dirs(&["data"]);
            let config = &mut host.view_mut().config;
            config.block_size = BLOCK_SIZE;
            config.inline_max = 1;
            config.part_min = 1;
            config.compression = None;
            config.index_shards = 1;
            config.resharding = None;
            config.page_rows_max = PAGE_ROWS;
            config.sync.page_rows = PAGE_ROWS;
            config.sync.leaf_rows = PAGE_ROWS as u64;
        }
        let mut store = Self {
            cluster,
            nodes,
            contents: Contents::default(),
            position: Position(0),
            holder: 0,
            measurements: Vec::new(),
            dimension,
            scale,
            folder: 0,
            last_block: 0,
        };
        store.create_bucket(Item::new("/bucket"));
        // Its random ID decides which nodes hold it, and so must not depend on the scale.
        store.create_bucket(Item::new("/versioned"));
        store.choose_folder();
        store.run_jobs(&[Job::Sync, Job::Trash, Job::Repair]);
        store.add_objects();
        store.add_versions();
        store.add_users();
        for _ in 0..3 {
            store.cluster.elapse(DAY);
            store.run_jobs(&[Job::Fetch, Job::Queue]);
        }
        store.run_jobs(&[Job::Sync, Job::Repair, Job::Snapshot]);
        store.cluster.elapse(HOUR);
        store
    }

    pub(super) fn fork(&mut self) -> Self {
        let contents = self.contents.clone();
        Self { cluster: self.cluster.fork(), contents, measurements: Vec::new(), ..*self }
    }

    /// The other dimensions stay tiny, or their cost would hide the growth.
    pub(super) fn size_of(&self, dimension: Dimension) -> usize {
        if dimension != self.dimension {
            1
        } else if dimension == Dimension::Blocks {
            // The larger folder exceeds a page of 256 files.
            30 * self.scale
        } else {
            12 * self.scale
        }
    }

    /// With five nodes, the first holder of the shard, which checks it, has none of its blocks.
    fn choose_folder(&mut self) {
        let id = BucketId::from_hex(&self.find_bucket_id("bucket")).unwrap();
        self.position = Position::of_shard(id, 0);
        let ring = &self.cluster.hosts[0].view.ring;
        let holds = |at: &usize| ring.holds(node_id(*at), self.position);
        let folder = (0..self.nodes).find(holds).unwrap() + 1;
        self.holder = (folder..folder + 3).map(|at| at % self.nodes).find(holds).unwrap();
        self.folder = u8::try_from(folder).unwrap();
    }

    fn create_bucket(&mut self, bucket: Item) {
        self.send(bucket.build_request("PUT", ""));
        let rules = format!(
            "<LifecycleConfiguration><Rule><Filter></Filter><Status>Enabled</Status>\
             <Expiration><Days>{EXPIRY_DAYS}</Days></Expiration><NoncurrentVersionExpiration>\
             <NoncurrentDays>{EXPIRY_DAYS}</NoncurrentDays></NoncurrentVersionExpiration>\
             </Rule></LifecycleConfiguration>"
        );
        self.send(bucket.build_request("PUT", "?lifecycle").body(rules).with_md5());
        self.contents.buckets.push(bucket);
    }

    fn add_objects(&mut self) {
        for number in 0..self.size_of(Dimension::Objects) {
            let object = Item::new(&format!("/bucket/{number:04}"));
            if number % 12 == 11 {
                self.put_parts(&object, 1);
            } else {
                self.put_blocks(&object, 1);
            }
            self.contents.objects.push(object);
        }
        let [blocks, parts] = ["/bucket/blocks", "/bucket/parts"].map(Item::new);
        self.put_blocks(&blocks, self.size_of(Dimension::Blocks));
        self.put_parts(&parts, self.size_of(Dimension::Parts));
        self.contents.objects.extend([blocks, parts]);
    }

    fn add_versions(&mut self) {
        let body = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        self.send(Req::put("/versioned?versioning", body));
        for _ in 0..=self.size_of(Dimension::Versions) {
            let reply = self.put_blocks(&Item::new(VERSIONED), 1);
            let id = reply.header("x-amz-version-id").unwrap();
            self.contents.versions.push(Item::new(&format!("{VERSIONED}?versionId={id}")));
        }
    }

    fn add_users(&mut self) {
        for number in 0..self.size_of(Dimension::Buckets) {
            let owner = self.add_access_key();
            let path = format!("/user-{number:04}");
            let object = Item { path: format!("{path}/key"), owner: owner.clone() };
            self.create_bucket(Item { path, owner });
            self.send(object.build_request("PUT", "").body("x"));
            self.contents.objects.push(object);
        }
        let bucket = self.find_bucket_id("versioned");
        for _ in 0..self.size_of(Dimension::AccessKeys) {
            let key = self.add_access_key();
            let read = json!({ "read": true });
            let grant = json!({ "bucketId": bucket, "accessKeyId": key, "permissions": read });
            self.call("AllowBucketKey", &grant);
        }
    }

    fn add_access_key(&mut self) -> String {
        let id = format!("MK{:04}", self.contents.access_keys.len());
        self.cluster.hosts[..self.nodes]
            .iter_mut()
            .for_each(|host| host.add_key(&id, SECRET, true));
        self.contents.access_keys.push(id.clone());
        id
    }

    /// The bytes of new blocks that belong into the store's folder.
    pub(super) fn make_body(&mut self, blocks: usize) -> Vec<u8> {
        let mut body = Vec::new();
        while body.len() < blocks * BLOCK_SIZE as usize {
            self.last_block += 1;
            let bytes = self.last_block.to_le_bytes();
            if blake3::hash(&bytes).as_bytes()[0] == self.folder {
                body.extend(bytes);
            }
        }
        body
    }

    pub(super) fn make_block(&mut self) -> Payload {
        let block = encode_block(self.make_body(1).into(), None);
        assert_eq!(block.hash().0[0], self.folder);
        block
    }

    pub(super) fn put_blocks(&mut self, object: &Item, blocks: usize) -> Reply {
        let body = self.make_body(blocks);
        self.send(object.build_request("PUT", "").body(body))
    }

    /// Returns the request that completes the upload.
    pub(super) fn upload_parts(&mut self, object: &Item, parts: usize) -> Req {
        let created = self.send(object.build_request("POST", "?uploads"));
        let upload = format!("?uploadId={}", created.element("UploadId").unwrap());
        let mut list = String::new();
        for number in 1..=parts {
            let query = format!("{upload}&partNumber={number}");
            let body = self.make_body(1);
            let sent = self.send(object.build_request("PUT", &query).body(body));
            let etag = sent.header("etag").unwrap();
            list += &format!("<Part><ETag>{etag}</ETag><PartNumber>{number}</PartNumber></Part>");
        }
        let body = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
        object.build_request("POST", &upload).body(body)
    }

    fn put_parts(&mut self, object: &Item, parts: usize) {
        let completion = self.upload_parts(object, parts);
        self.send(completion);
    }

    /// Deletes all objects and versions, and returns their number.
    pub(super) fn delete_all(&mut self) -> usize {
        let items = [self.contents.objects.clone(), self.contents.versions.clone()].concat();
        for item in &items {
            self.send(item.build_request("DELETE", ""));
        }
        items.len()
    }

    /// The node that gets the requests. It is not [`Self::holder`], which scenarios may cut off.
    pub(super) fn entry_node(&self) -> usize {
        (self.holder + 1) % self.nodes
    }

    pub(super) fn send(&mut self, request: Req) -> Reply {
        let reply = self.cluster.send(self.entry_node(), request);
        assert!(reply.status < 300, "{}", reply.text());
        reply
    }

    pub(super) fn call(&mut self, call: &str, body: &Value) -> Value {
        self.cluster.admin(self.entry_node(), call, body).ok()
    }

    pub(super) fn find_bucket_id(&mut self, name: &str) -> String {
        let info = self.call(&format!("GetBucketInfo?globalAlias={name}"), &Value::Null);
        info["id"].as_str().unwrap().to_owned()
    }

    /// Runs all time slices of a job.
    pub(super) fn run_job(&mut self, at: usize, job: Job) {
        for _ in 0..1000 {
            let result = self.cluster.run_to_end(at, job);
            match result.outcome {
                JobOutcome::Paused => {}
                JobOutcome::Done | JobOutcome::Synced { .. } => return,
                _ => panic!("{job:?} on node {at}: {result:?}"),
            }
        }
        panic!("{job:?} does not end");
    }

    /// Each node runs the first job, then each the second, and so on.
    pub(super) fn run_jobs(&mut self, jobs: &[Job]) {
        for job in jobs {
            (0..self.nodes).for_each(|at| self.run_job(at, *job));
        }
    }

    /// Each node runs the job after each of several pauses.
    pub(super) fn repeat_job(&mut self, job: Job, times: usize, pause: Duration) {
        for _ in 0..times {
            self.cluster.elapse(pause);
            self.run_jobs(&[job]);
        }
    }

    /// The sum of all nodes.
    pub(super) fn count_rows(&self, table: Table) -> usize {
        self.cluster.hosts.iter().map(|host| host.count(table)).sum()
    }

    pub(super) fn count_meta_rows(&self, prefix: &[u8]) -> usize {
        let rows = self.cluster.hosts.iter().flat_map(|host| host.store.rows(Table::Meta));
        rows.filter(|(key, _)| key.starts_with(prefix)).count()
    }

    /// The files of [`Self::holder`] with this text in their path.
    pub(super) fn list_files(&self, text: &str) -> Vec<String> {
        let mut files = self.cluster.hosts[self.holder].disk.list_files();
        files.retain(|path| path.contains(text));
        files
    }
}

/// Each partition is on three adjacent seats, and `occupant` gives the node of a seat.
pub(super) fn spread_partitions(
    version: u64,
    seats: usize,
    occupant: impl Fn(usize) -> usize,
) -> Layout {
    let holders = |first| (first..first + 3).map(|seat| occupant(seat % seats)).collect();
    let mut layout = build_layout(version, seats + 1, holders);
    layout.roles.retain(|node, _| layout.storage.contains(node));
    layout
}
