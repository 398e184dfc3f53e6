//! Multipart uploads. An upload is a row under the object's key. Its parts are rows at the same
//! ring position, each with its own block list.

use std::time::Duration;

use mews_base::{
    id::{BucketId, VersionId},
    time::Timestamp,
};
use mews_cluster::{effect::PeerError, flow, quorum, task::Cx, view::View};
use mews_store::{
    Answer, Batch, Guard, ListEntry, ListQuery, ListStart, Op, Outcome, Read, Stored, Table,
    table::{
        self,
        access::BucketRow,
        key,
        upload::{PartRow, RowRef, UploadRow},
    },
};

use crate::{
    data::Target,
    index::{self, ListKind},
};

/// Small, because each row holds the headers of the future object.
const UPLOADS_PER_READ: usize = 100;

/// 1,000 part rows are about 150 KiB.
const PARTS_PER_READ: usize = 1000;

/// The number of a part, its decoded row and its encoded row.
pub type NumberedPart = (u16, PartRow, Stored);

/// An upload by its ID, whether or not it exists.
#[derive(Clone, Debug)]
pub struct Upload {
    /// The location of the future object.
    pub target: Target,
    pub id: VersionId,
}

impl Upload {
    fn row_key(&self) -> Vec<u8> {
        key::upload_of_object(&self.target.row_key, self.id)
    }

    /// A guard that the upload is still open. Among several replicas, some may not have its row
    /// yet.
    pub fn open_guard(&self, view: &View) -> Guard {
        let table = Table::Upload;
        let key = self.row_key();
        if quorum::has_single_replica(view, self.target.position) {
            Guard::Live { table, key }
        } else {
            Guard::NotDeleted { table, key }
        }
    }

    pub fn merge_op(&self, row: &UploadRow) -> Op {
        Op::merge(self.row_key(), row)
    }

    /// For requests that write. A missing upload counts as aborted.
    pub async fn read_row(&self, cx: &Cx) -> Result<UploadRow, PeerError> {
        let read = Read::Get(vec![(Table::Upload, self.row_key())]);
        decode_upload(quorum::read(&cx.for_fresh_reads(), self.target.position, read).await?)
    }

    /// Like [`Self::read_row`], but needs no more replicas than other reads if these have the row.
    pub async fn read_row_for_listing(&self, cx: &Cx) -> Result<UploadRow, PeerError> {
        let read = Read::Get(vec![(Table::Upload, self.row_key())]);
        let position = self.target.position;
        decode_upload(quorum::read_referenced(cx, position, read, Answer::has_all_values).await?)
    }

    pub fn part_ref(&self, number: u16) -> RowRef {
        RowRef { table: Table::Part, key: key::part(self.target.position, self.id, number) }
    }

    /// Reads at most `limit` parts from number `first` on, for requests that write.
    pub async fn read_parts(
        &self,
        cx: &Cx,
        first: u16,
        limit: usize,
    ) -> Result<Vec<NumberedPart>, PeerError> {
        let read = self.build_parts_read(first, limit);
        decode_parts(quorum::read(&cx.for_fresh_reads(), self.target.position, read).await?)
    }

    /// Like [`Self::read_parts`], but needs no more replicas than other reads. It prefers a quorum,
    /// because some clients complete an upload with the parts that it lists.
    pub async fn list_parts(
        &self,
        cx: &Cx,
        first: u16,
        limit: usize,
    ) -> Result<Vec<NumberedPart>, PeerError> {
        let read = self.build_parts_read(first, limit);
        decode_parts(quorum::read_fresh_if_possible(cx, self.target.position, read).await?)
    }

    fn build_parts_read(&self, first: u16, limit: usize) -> Read {
        let from = self.part_ref(first).key;
        let until = Some(self.part_ref(u16::MAX).key);
        Read::Scan { table: Table::Part, from, until, limit }
    }

    /// Visits the number and the row of each part.
    pub async fn for_each_part(
        &self,
        cx: &Cx,
        mut visit: impl FnMut(u16, &PartRow),
    ) -> Result<(), PeerError> {
        let mut first = 0;
        loop {
            let page = self.list_parts(cx, first, PARTS_PER_READ).await?;
            page.iter().for_each(|(number, part, _)| visit(*number, part));
            match page.last() {
                Some((last, ..)) if page.len() == PARTS_PER_READ => first = last + 1,
                Some(_) | None => return Ok(()),
            }
        }
    }

    /// The time of the upload's creation, or of its latest part.
    pub async fn last_activity(&self, cx: &Cx) -> Result<Timestamp, PeerError> {
        let mut last = self.id.stamp();
        self.for_each_part(cx, |_, part| last = last.max(part.finished_at())).await?;
        Ok(last.wall())
    }

    /// Returns false if the upload is already closed or never existed.
    pub async fn abort(&self, cx: &Cx) -> Result<bool, PeerError> {
        if quorum::has_single_replica(cx.view(), self.target.position) {
            return self.close(cx).await;
        }
        // The guard accepts a missing row, because a replica may lag. So a quorum read must detect
        // unknown uploads.
        if !self.read_row(cx).await?.is_open() {
            return Ok(false);
        }
        // A refusal means that the upload was closed meanwhile, perhaps by this request: the first
        // replica begins to drop the upload, and a slow replica may see that before the request.
        Ok(self.close(cx).await?
            || !matches!(self.read_row(cx).await?, UploadRow::Closed { etag: Some(_) }))
    }

    /// Closes the upload if it is open. The row's hook queues the parts to be dropped. Parts in
    /// flight are refused.
    pub async fn close(&self, cx: &Cx) -> Result<bool, PeerError> {
        let closed = self.merge_op(&UploadRow::Closed { etag: None });
        let batch = Batch::new(cx.now().wall, vec![closed]).with_guard(self.open_guard(cx.view()));
        let outcome = quorum::write_for_client(cx, self.target.position, batch).await?;
        Ok(matches!(outcome, Outcome::Applied(_)))
    }
}

fn decode_upload(answer: Answer) -> Result<UploadRow, PeerError> {
    match answer.into_values().pop().flatten() {
        Some(value) => table::decode(Table::Upload, &value).map_err(PeerError::Store),
        None => Ok(UploadRow::Closed { etag: None }),
    }
}

fn decode_parts(answer: Answer) -> Result<Vec<NumberedPart>, PeerError> {
    let decoded = answer.into_rows().into_iter().map(|(row_key, value)| {
        let number = key::part_number(&row_key).expect("the key lies between two part keys");
        let row = table::decode(Table::Part, &value).map_err(PeerError::Store)?;
        Ok((number, row, value))
    });
    decoded.collect()
}

/// A page of the open uploads of a bucket, and where the next one begins.
async fn read_upload_page(
    cx: &Cx,
    bucket: BucketId,
    row: &BucketRow,
    from: ListStart,
) -> Result<(Vec<Upload>, Option<ListStart>), PeerError> {
    let list = ListQuery { from, ..ListKind::Uploads.first_page(bucket, UPLOADS_PER_READ) };
    let page = index::list_page(cx, row, ListKind::Uploads, list).await?;
    let upload = |entry| match entry {
        ListEntry::Row { key, upload: Some(id), .. } => {
            Some(Upload { target: Target::of(bucket, row, &key), id })
        }
        ListEntry::Row { upload: None, .. } | ListEntry::CommonPrefix { .. } => None,
    };
    let uploads: Vec<Upload> = page.entries.into_iter().filter_map(upload).collect();
    let last = uploads.last().filter(|_| page.truncated);
    let next = last.map(|last| ListStart::AfterUpload(last.target.key().to_vec(), last.id));
    Ok((uploads, next))
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenUploadTotals {
    pub uploads: u64,
    pub parts: u64,
    pub bytes: u64,
}

/// Counts the open uploads of a bucket, and their parts.
pub async fn count_open_uploads(
    cx: &Cx,
    bucket: BucketId,
    row: &BucketRow,
) -> Result<OpenUploadTotals, PeerError> {
    let mut sum = OpenUploadTotals::default();
    let mut from = Some(ListStart::Start);
    while let Some(begin) = from {
        let (uploads, next) = read_upload_page(cx, bucket, row, begin).await?;
        from = next;
        sum.uploads += uploads.len() as u64;
        let counts = uploads.iter().map(|upload| count_parts(cx, upload)).collect();
        for (parts, bytes) in flow::try_join_bounded(counts).await? {
            sum.parts += parts;
            sum.bytes = sum.bytes.saturating_add(bytes);
        }
    }
    Ok(sum)
}

async fn count_parts(cx: &Cx, upload: &Upload) -> Result<(u64, u64), PeerError> {
    let mut parts = 0;
    let mut bytes = 0_u64;
    let add = |_, part: &PartRow| {
        parts += 1;
        bytes = bytes.saturating_add(part.size);
    };
    upload.for_each_part(cx, add).await?;
    Ok((parts, bytes))
}

/// Aborts a bucket's uploads of at least this age. Returns their number.
pub async fn abort_older(
    cx: &Cx,
    bucket: BucketId,
    row: &BucketRow,
    age: Duration,
) -> Result<u64, PeerError> {
    let before = cx.now().wall.before(age);
    let mut aborted = 0;
    let mut from = Some(ListStart::Start);
    while let Some(begin) = from {
        let (uploads, next) = read_upload_page(cx, bucket, row, begin).await?;
        from = next;
        // An age of zero also covers uploads that a wrong clock has dated in the future.
        let is_old = |upload: &&Upload| age.is_zero() || upload.id.stamp().wall() <= before;
        let closings = uploads.iter().filter(is_old).map(|upload| upload.close(cx)).collect();
        aborted += flow::try_join_bounded(closings).await?.into_iter().map(u64::from).sum::<u64>();
    }
    Ok(aborted)
}
