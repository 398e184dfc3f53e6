//! Settings of the cluster: rows of [`Table::Setting`] that belong to no bucket. Every node has all
//! of them.

use std::marker::PhantomData;

use mews_base::{id::BucketId, time::Timestamp};
use mews_cluster::{effect::PeerError, quorum, task::Cx};
use mews_store::{
    StoreError, Stored, Table,
    table::{self, access::SettingRow, key, names::SettingPrefix},
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{bucket::find::RowSource, pager::Pager};

/// Stands for the cluster in keys of [`Table::Setting`]. The IDs of buckets are random.
const CLUSTER_SETTINGS_ID: BucketId = BucketId([0; 16]);

/// The settings of one kind, each with a name. Their documents are `T`s in JSON, or plain text if
/// `T` is `str`.
pub struct ClusterSetting<T: ?Sized> {
    prefix: SettingPrefix,
    /// Begins the error for a malformed document.
    subject: &'static str,
    document: PhantomData<fn(&T)>,
}

impl<T: ?Sized> ClusterSetting<T> {
    pub const fn new(prefix: SettingPrefix, subject: &'static str) -> Self {
        Self { prefix, subject, document: PhantomData }
    }

    /// The key of a row in [`Table::Setting`].
    pub fn key(&self, name: &str) -> Vec<u8> {
        key::setting(CLUSTER_SETTINGS_ID, &format!("{}{name}", self.prefix.text()))
    }

    /// The row as this node or a majority has it. An absent one is empty.
    pub async fn read_row(
        &self,
        cx: &Cx,
        source: RowSource,
        name: &str,
    ) -> Result<SettingRow, PeerError> {
        read_setting_row(cx, source, self.key(name)).await
    }

    /// Changes a row as [`quorum::edit_row`] does. An absent one is empty.
    pub async fn edit<E: From<PeerError>>(
        &self,
        cx: &Cx,
        name: &str,
        change: impl FnMut(&mut SettingRow) -> Result<(), E>,
    ) -> Result<Option<SettingRow>, E> {
        let or_empty = |row: Option<SettingRow>| Ok(row.unwrap_or_default());
        quorum::edit_row(cx, &self.key(name), or_empty, change).await
    }

    /// The rows in the order of their names, deleted ones included.
    pub fn list<'a>(&self, cx: &'a Cx, source: RowSource) -> SettingRows<'a> {
        let prefix = self.key("");
        let source = source.to_scan(cx.view());
        let range = key::prefix_range(&prefix[..]);
        SettingRows { pager: Pager::new(cx, source, Table::Setting, range), prefix }
    }
}

impl<T: Serialize + DeserializeOwned> ClusterSetting<T> {
    /// The document as this node or a majority has it; `None` if it does not exist or was deleted.
    pub async fn get(
        &self,
        cx: &Cx,
        source: RowSource,
        name: &str,
    ) -> Result<Option<T>, PeerError> {
        self.parse(&self.read_row(cx, source, name).await?)
    }

    /// The document in an encoded row, for callers without a [`Cx`].
    pub fn decode(&self, value: Option<&Stored>) -> Result<Option<T>, PeerError> {
        self.parse(&table::decode_optional(Table::Setting, value)?.unwrap_or_default())
    }

    /// The document in a row; `None` if it was deleted.
    pub fn parse(&self, row: &SettingRow) -> Result<Option<T>, PeerError> {
        let found = row.document.value.as_deref().map(serde_json::from_str).transpose();
        found.map_err(|error| {
            let reason = format!("{}: {error}", self.subject);
            PeerError::Store(StoreError::Damaged { table: Table::Setting, reason })
        })
    }

    /// Replaces the document in a row. `None` deletes it.
    pub fn set(&self, row: &mut SettingRow, document: Option<&T>, now: Timestamp) {
        let print = |it| serde_json::to_string(it).expect("plain data with text as keys");
        row.document.set(document.map(print), now);
    }
}

async fn read_setting_row(
    cx: &Cx,
    source: RowSource,
    key: Vec<u8>,
) -> Result<SettingRow, PeerError> {
    let row = match source {
        RowSource::Local => {
            let value = quorum::get_local(cx, vec![(Table::Setting, key)]).await?.pop().flatten();
            table::decode_optional(Table::Setting, value)?
        }
        // Boxed, so that the future of a local read stays small.
        RowSource::Quorum => Box::pin(quorum::get_confirmed_row::<SettingRow>(cx, &key)).await?,
    };
    Ok(row.unwrap_or_default())
}

/// Reads the rows of a [`ClusterSetting`] page by page.
pub struct SettingRows<'a> {
    pager: Pager<'a>,
    prefix: Vec<u8>,
}

impl SettingRows<'_> {
    /// Sets the number of rows in a page.
    pub fn limit(self, limit: usize) -> Self {
        Self { pager: self.pager.limit(limit), prefix: self.prefix }
    }

    /// The next row, and its name.
    pub async fn next_row(&mut self) -> Result<Option<(String, SettingRow)>, PeerError> {
        let Some((row_key, value)) = self.pager.next_row().await? else { return Ok(None) };
        let Some(name) = row_key.strip_prefix(&self.prefix[..]) else { return Ok(None) };
        let row = table::decode(Table::Setting, &value)?;
        Ok(Some((String::from_utf8_lossy(name).into_owned(), row)))
    }
}
