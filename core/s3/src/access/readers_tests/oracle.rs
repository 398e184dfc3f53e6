//! Sends each request of the universe to the real authorizer.

use std::sync::Arc;

use mews_base::{
    id::{BucketId, VersionId},
    time::{Instant, Timestamp},
};
use mews_cluster::view::View;
use mews_core::testing::{Host, Req};
use mews_domain::{
    bucket::{find::ResolvedBucket, readers::serves_website},
    object::row::StoredObject,
    policy::{
        STEPS_MAX,
        action::{ActionSet, for_operation},
    },
};
use mews_store::table::{
    access::{AccessKeyRow, BucketRow, Permissions},
    object::{Content, Meta, ObjectRow},
};

use super::universe::{
    ADDRESSES, Attributes, BUCKET, KEY_IDS, LISTED_PREFIXES, OBJECT_KEYS, REFERERS,
};
use crate::{
    access::{AccessCheck, AccessGrant, authorize_request},
    request::{self, Operation, Request},
};

const NOW: Timestamp = Timestamp(1_700_000_000_000);

/// An access key with its permissions, or `None` for an unsigned request.
pub type Sender = Option<(&'static str, Permissions)>;

pub fn list_senders() -> Vec<Sender> {
    let none = Permissions::default();
    let all = [none, Permissions { write: true, ..none }, Permissions { read: true, ..none }];
    let keys = KEY_IDS.into_iter().flat_map(|id| all.map(|permissions| Some((id, permissions))));
    [None].into_iter().chain(keys).collect()
}

/// A request without its sender.
pub struct Probe {
    pub request: Request,
    pub action: ActionSet,
    /// `None` for a listing.
    pub key: Option<&'static str>,
    /// The positions of its address, referer and listed prefix among those of the universe.
    variants: [usize; 3],
}

impl Probe {
    /// Whether it can reveal the content or the key of this object.
    pub fn reveals(&self, key: &str) -> bool {
        self.key.is_none() || (self.key == Some(key) && self.request.op == Operation::GetObject)
    }
}

/// The configuration of the node that gets a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeOptions {
    pub allows_unsigned: bool,
    pub has_trusted_proxies: bool,
}

pub struct Oracle {
    probes: Vec<Probe>,
    views: Vec<(NodeOptions, View)>,
    key_row: AccessKeyRow,
}

impl Oracle {
    pub fn new() -> Self {
        let view = Host::new().view_mut().clone();
        let mut views = Vec::new();
        for allows_unsigned in [true, false] {
            for has_trusted_proxies in [true, false] {
                let mut view = view.clone();
                view.config.allow_public_access = allows_unsigned;
                view.config.trusted_proxies = has_trusted_proxies.then(Vec::new);
                views.push((NodeOptions { allows_unsigned, has_trusted_proxies }, view));
            }
        }
        let mut probes = Vec::new();
        for (method, target, key, prefix) in list_targets() {
            for (address, referer) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
                let req = Req::new(method, &target).anonymous().peer(ADDRESSES[address]);
                let (head, ..) = req.header("referer", REFERERS[referer]).into_head(NOW);
                let request = request::parse(head, &view.config).expect("a request");
                let action = for_operation(request.op.name(), request.version().is_some());
                let action = ActionSet::from_names(&[action]);
                probes.push(Probe { request, action, key, variants: [address, referer, prefix] });
            }
        }
        Self { probes, views, key_row: AccessKeyRow::default() }
    }

    /// The requests for these objects. They vary only in what the `policies` mention.
    pub fn select_probes(&self, keys: &[&str], policies: &str) -> Vec<&Probe> {
        let varies = ["SourceIp", "Referer", "s3:prefix"].map(|name| policies.contains(name));
        let is_wanted = |probe: &&Probe| {
            probe.key.is_none_or(|key| keys.contains(&key))
                && probe
                    .variants
                    .iter()
                    .zip(varies)
                    .all(|(variant, varies)| varies || *variant == 0)
        };
        self.probes.iter().filter(is_wanted).collect()
    }

    /// Whether the S3 port or the website port allows the request.
    pub fn allows(
        &self,
        options: NodeOptions,
        (row, attributes): (&Arc<BucketRow>, &Attributes),
        sender: Sender,
        request: &Request,
    ) -> bool {
        let view = &self.views.iter().find(|(each, _)| *each == options).expect("a view").1;
        let bucket = &ResolvedBucket {
            name: BUCKET.to_owned(),
            id: BucketId::default(),
            row: Arc::clone(row),
            read_at: Instant::default(),
            permissions: sender.map_or_default(|(_, permissions)| permissions),
            prefixes: Default::default(),
            ignores_policy: false,
            event_context: None,
        };
        let check = AccessCheck {
            view,
            now: NOW,
            request,
            sender: sender.map(|(id, _)| id),
            bucket,
            key: request.key.as_deref(),
            op: request.op,
            version: request.version(),
            max_steps: STEPS_MAX,
        };
        let passes = |grant| {
            grant == AccessGrant::Everything
                || check.check_object(Ok(build_object(attributes)), None, grant).is_ok()
        };
        let is_page =
            sender.is_none() && request.op == Operation::GetObject && check.version.is_none();
        let reaches_page = is_page
            && serves_website(row, options.allows_unsigned)
            && row.website.value.as_ref().is_some_and(|site| site.redirect_all.is_none());
        let key = sender.map(|(id, _)| (id, &self.key_row));
        (reaches_page && passes(AccessGrant::Website))
            || authorize_request(view, NOW, request, key, Some(bucket)).is_ok_and(passes)
    }
}

/// The method, the target, the object's key, and the position of the listed prefix.
fn list_targets() -> Vec<(&'static str, String, Option<&'static str>, usize)> {
    let mut targets = Vec::new();
    let version = format!("?versionId={}", VersionId::default());
    for key in OBJECT_KEYS {
        for (method, query) in [("GET", ""), ("GET", &version), ("PUT", ""), ("DELETE", "")] {
            targets.push((method, format!("/{BUCKET}/{key}{query}"), Some(key), 0));
        }
    }
    for (position, prefix) in LISTED_PREFIXES.iter().enumerate() {
        for query in ["list-type=2", "versions"] {
            targets.push(("GET", format!("/{BUCKET}?{query}&prefix={prefix}"), None, position));
        }
    }
    targets
}

fn build_object(attributes: &Attributes) -> StoredObject {
    let mut row = ObjectRow::new(VersionId::default(), Content::Inline(Meta::default()));
    row.attrs.tags.value.clone_from(&attributes.tags);
    row.attrs.acl.value = attributes.acl;
    StoredObject { row, encoded: Vec::new(), inline: None, blocks: Vec::new() }
}
