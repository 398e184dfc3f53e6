//! The ways in which somebody has access to a bucket without a permission, for the answers about
//! buckets and keys.

use std::collections::BTreeMap;

use mews_admin_api::api::{self, AccessSetting, Grantee};
use mews_base::id::BucketId;
use mews_cluster::{task::Cx, view::View};
use mews_domain::bucket::find::RowSource;
use mews_domain::bucket::{
    self,
    readers::{Readers, Way, WaySetting, Who},
};
use mews_store::table::access::{AccessKeyRow, BucketRow, Permissions};

use crate::error::AdminError;

/// Collects the ways of some buckets, and then the names of the access keys that they are for.
#[derive(Default)]
pub(super) struct BucketWays {
    ways: BTreeMap<BucketId, Vec<Way>>,
    /// By the IDs that the ways name. `None` until such a key is found.
    key_names: BTreeMap<String, Option<String>>,
}

impl BucketWays {
    pub(super) fn add_bucket(&mut self, view: &View, id: BucketId, row: &BucketRow) {
        let ways = Readers::of(row, view.config.allow_public_access).list_ways();
        for way in &ways {
            if let Who::Key(key_id) = &way.who {
                self.key_names.insert(key_id.clone(), None);
            }
        }
        self.ways.insert(id, ways);
    }

    pub(super) fn note_key(&mut self, id: &str, key: &AccessKeyRow) {
        if let Some(name) = self.key_names.get_mut(id) {
            *name = Some(key.name.value.clone());
        }
    }

    /// Leaves out the ways of keys that do not exist, such as deleted ones.
    pub(super) fn describe_bucket(&self, id: BucketId) -> Vec<api::AccessWay> {
        let describe = |way: &Way| {
            let Who::Key(key_id) = &way.who else { return Some(convert_way(way, way.describe())) };
            let name = self.key_names.get(key_id)?.as_ref()?;
            Some(convert_way(way, way.describe_for(&format!("key {key_id} ({name})"))))
        };
        self.ways.get(&id).into_iter().flatten().filter_map(describe).collect()
    }
}

/// The ways that are open to one access key. Reads all buckets. It leaves out the ACLs of objects,
/// which would name each ordinary bucket.
pub(super) async fn list_ways_of_key(
    cx: &Cx,
    key_id: &str,
    key: &AccessKeyRow,
) -> Result<Vec<api::KeyInfoWay>, AdminError> {
    let mut found = Vec::new();
    bucket::visit_all(cx, RowSource::for_reader(cx.view()), &mut |id, row| {
        let readers = Readers::of(&row, cx.view().config.allow_public_access);
        let has_permission = key.permissions(id) != Permissions::default();
        for way in readers.list_ways_of_key(key_id, has_permission) {
            let text = match way.who {
                _ if way.setting == WaySetting::ObjectAcl => continue,
                Who::Key(_) => way.describe_for("this key"),
                Who::Anybody | Who::EveryKey | Who::KeysById | Who::PermittedKeys => way.describe(),
            };
            found.push(api::KeyInfoWay {
                bucket_id: id.to_string(),
                global_aliases: bucket::list_aliases_by_age(&row),
                way: convert_way(&way, text),
            });
        }
    })
    .await?;
    Ok(found)
}

fn convert_way(way: &Way, text: String) -> api::AccessWay {
    let (who, access_key_id) = match &way.who {
        Who::Anybody => (Grantee::Anybody, None),
        Who::EveryKey => (Grantee::EveryKey, None),
        Who::KeysById => (Grantee::KeysById, None),
        Who::Key(id) => (Grantee::Key, Some(id.clone())),
        Who::PermittedKeys => (Grantee::PermittedKeys, None),
    };
    let setting = match way.setting {
        WaySetting::Prefixes => AccessSetting::Prefixes,
        WaySetting::Policy => AccessSetting::Policy,
        WaySetting::BucketAcl => AccessSetting::Acl,
        WaySetting::Website => AccessSetting::Website,
        WaySetting::ObjectAcl => AccessSetting::ObjectAcl,
    };
    let actions = way.actions.list_names().map(|name| format!("s3:{name}")).collect();
    api::AccessWay { who, access_key_id, setting, actions, is_limited: way.is_limited, text }
}
