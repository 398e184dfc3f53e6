//! Turns changes into calls of the Admin API.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use mews_admin_api::{
    api::{self, UpdateBucketRequest, UpdateKeyRequest},
    call::{self, TypedCall},
};

use super::{Change, Dialect, KeyAccess};
use crate::admin::{Client, Failure, bucket, key, wait};

/// Applies changes, and remembers the IDs of the keys and buckets that they create.
pub struct ChangeApplier<'a> {
    client: &'a Client,
    /// The base of relative paths of secrets.
    pub secrets_dir: PathBuf,
    /// By their names in the changes.
    pub key_ids: BTreeMap<String, String>,
    /// By their names in the changes.
    pub bucket_ids: BTreeMap<String, String>,
    failed_keys: BTreeSet<String>,
    /// The failures of [`Self::apply_each`].
    pub failures: Vec<String>,
}

impl<'a> ChangeApplier<'a> {
    pub fn new(client: &'a Client) -> Self {
        let (secrets_dir, key_ids, bucket_ids, failed_keys, failures) = Default::default();
        Self { client, secrets_dir, key_ids, bucket_ids, failed_keys, failures }
    }

    /// Stops at the first failure. All changes of the layout come first, as the one version after
    /// `layout_version`.
    pub fn apply_all(&mut self, changes: &[Change], layout_version: u64) -> Result<(), Failure> {
        self.apply_layout(changes, layout_version + 1)?;
        let advice = "Earlier changes were applied. Fix the problem, then repeat the command";
        changes.iter().try_for_each(|change| {
            let explain = |it: &str| format!("{}\n{it}\n{advice}", change.describe(Dialect::Apply));
            self.apply_change(change).map_err(|failure| failure.map_reason(explain))
        })
    }

    /// Changes keys and buckets. A failure costs only the changes that need its imported key or its
    /// bucket.
    pub fn apply_each<'c>(&mut self, changes: impl Iterator<Item = &'c Change>) {
        for change in changes {
            let (key, bucket) = change.list_dependencies();
            let is_possible = bucket.is_none_or(|name| self.bucket_ids.contains_key(name))
                && key.is_none_or(|key| !self.failed_keys.contains(key));
            if is_possible && let Err(failure) = self.apply_change(change) {
                let line = change.describe(Dialect::Import);
                self.failures.push(format!("failed: {line}: {failure}"));
                if let Change::ImportKey { id, .. } = change {
                    self.failed_keys.insert(id.clone());
                }
            }
        }
    }

    fn apply_layout(&self, changes: &[Change], version: u64) -> Result<(), Failure> {
        let mut body = api::UpdateLayoutRequest::default();
        let mut has_others = false;
        for change in changes.iter().cloned() {
            if let Change::Role { id, zone, capacity, tags } = change {
                let zone = Some(zone);
                body.roles.push(api::RoleChange { id, remove: false, zone, capacity, tags });
            } else if let Change::RemoveLostNode { id } = change {
                let (zone, capacity, tags) = Default::default();
                body.roles.push(api::RoleChange { id, remove: true, zone, capacity, tags });
            } else if let Change::Parameters(new) = change {
                body.parameters = Some(api::ParametersChange {
                    replication_factor: new.replication_factor,
                    zone_redundancy: new.zone_redundancy,
                    primary_zone: new.primary_zone,
                    partitions: None,
                });
            } else {
                has_others = true;
            }
        }
        if body.roles.is_empty() && body.parameters.is_none() {
            return Ok(());
        }
        self.client.post(call::UpdateClusterLayout, &body)?;
        self.client.post(call::ApplyClusterLayout, &api::ApplyLayoutRequest { version })?;
        for api::RoleChange { id, .. } in body.roles.iter().filter(|role| role.remove) {
            let skip = api::SkipDeadRequest {
                version,
                allow_missing_data: false,
                nodes: vec![id.clone()],
            };
            let explain = |it: &str| {
                format!(
                    "{it}\nThe layout was applied, but is waiting for the lost node. To stop \
                     waiting, run: mews layout skip-dead-nodes --node {id}"
                )
            };
            let skipped = self.client.post(call::ClusterLayoutSkipDeadNodes, &skip);
            skipped.map_err(|failure| failure.map_reason(explain))?;
        }
        if version == 1 && has_others {
            // A new cluster accepts keys and buckets only after its nodes have synced their tables.
            wait::for_layout_change(self.client)?;
        }
        Ok(())
    }

    /// Changes a key or a bucket. Only [`Self::apply_all`] changes the layout.
    pub fn apply_change(&mut self, change: &Change) -> Result<(), Failure> {
        match change.clone() {
            Change::Role { .. } | Change::RemoveLostNode { .. } | Change::Parameters(_) => {}
            Change::MakeKey { key } => {
                let created = key::create_key(self.client, &key, None)?;
                let api::GetKeyInfoResponse { access_key_id, .. } = created.parse()?;
                self.key_ids.insert(key, access_key_id);
            }
            Change::ImportKey { id, name, secret, expiration } => {
                key::import_key(self.client, &id, &name, secret)?;
                if expiration.is_some() {
                    self.apply_change(&Change::Expiry { key: id, expiration })?;
                }
            }
            Change::ImportKeyFile { key, id, secret_file } => {
                let secret = read_secret(&self.secrets_dir.join(secret_file));
                key::import_key(self.client, &id, &key, secret.map_err(Failure::Failed)?)?;
                self.key_ids.insert(key, id);
            }
            Change::CreateBucket { key, allow } => {
                let body = key::build_create_bucket_change(allow);
                key::update_key(self.client, &self.key_id(key), &body)?;
            }
            Change::Expiry { key, expiration } => {
                let never_expires = expiration.is_none();
                let body = UpdateKeyRequest { expiration, never_expires, ..Default::default() };
                key::update_key(self.client, &self.key_id(key), &body)?;
            }
            Change::KeyQuotas { key, max_size, max_objects } => {
                let quotas = Some(api::NewQuotas { max_size, max_objects });
                let body = UpdateKeyRequest { quotas, ..Default::default() };
                key::update_key(self.client, &self.key_id(key), &body)?;
            }
            Change::MakeBucket { bucket, alias, key } => {
                let key = key.map(|key| self.key_id(key));
                let created = bucket::create_bucket(self.client, alias, key)?;
                let api::GetBucketInfoResponse { id, .. } = created.parse()?;
                self.bucket_ids.insert(bucket, id);
            }
            Change::Alias { bucket, alias, key } => {
                let key = key.map(|key| self.key_id(key));
                let body = bucket::build_alias_request(&self.bucket_id(bucket), &alias, key);
                self.client.post(call::AddBucketAlias, &body)?;
            }
            Change::Quotas { bucket, max_size, max_objects } => {
                let quotas = Some(api::NewQuotas { max_size, max_objects });
                let body = UpdateBucketRequest { quotas, ..Default::default() };
                bucket::update_bucket(self.client, &self.bucket_id(bucket), &body)?;
            }
            Change::Website { bucket, site, .. } => {
                let body = bucket::build_website_change(site);
                bucket::update_bucket(self.client, &self.bucket_id(bucket), &body)?;
            }
            Change::Public { bucket, prefixes } => {
                let public = api::NewPublicRead { enabled: prefixes.is_some(), prefixes };
                let body = UpdateBucketRequest { public_read: Some(public), ..Default::default() };
                bucket::update_bucket(self.client, &self.bucket_id(bucket), &body)?;
            }
            Change::CorsOrigins { bucket, origins } => {
                bucket::cors::store_declared_origins(
                    self.client,
                    &self.bucket_id(bucket),
                    &origins,
                )?;
            }
            Change::Allow(access) => self.change_access(call::AllowBucketKey, access)?,
            Change::Revoke(access) => self.change_access(call::DenyBucketKey, access)?,
        }
        Ok(())
    }

    fn key_id(&self, name: String) -> String {
        self.key_ids.get(&name).cloned().unwrap_or(name)
    }

    fn bucket_id(&self, name: String) -> String {
        self.bucket_ids.get(&name).cloned().unwrap_or(name)
    }

    fn change_access(
        &self,
        call: impl TypedCall<Body = api::PermissionChange>,
        access: KeyAccess,
    ) -> Result<(), Failure> {
        let KeyAccess { bucket, key, permissions: [read, write, owner], prefix } = access;
        let bucket_id = self.bucket_id(bucket);
        let access_key_id = self.key_id(key);
        let permissions = api::PermissionFlags { read, write, owner };
        let body = api::PermissionChange { bucket_id, access_key_id, permissions, prefix };
        self.client.post(call, &body).map(drop)
    }
}

pub fn read_secret(path: &Path) -> Result<String, String> {
    let text = crate::client::read_text(path);
    Ok(text.map_err(|error| format!("{}: {error}", path.display()))?.trim().to_owned())
}
