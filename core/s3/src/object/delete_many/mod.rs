//! DeleteObjects.
//!
//! A node's writer never splits a batch, and joins those that arrive together. So the request works
//! in [pages](mews_domain::pages), one after the other, and other writes wait for one page at most.
//!
//! <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteObjects.html>

mod batches;
mod checks;
mod document;
mod individual;

use std::collections::BTreeMap;

use document::{DeleteEntry, DeleteRequest};
use mews_base::id::Position;
use mews_cluster::{
    flow, quorum,
    rpc::RPC_TIMEOUT,
    task::{Cx, PageKind},
};
use mews_domain::{data::Target, pages::split_into_pages};
use mews_store::row_limit::ROWS_MIN;

use crate::{
    call::{Response, S3Call},
    error::S3Error,
    history, quota, resharding,
};

/// A delete marker that was removed or made, with its ID if the response has it.
type MarkerId = Option<Option<String>>;

type EntryResult = Result<MarkerId, S3Error>;

/// The deletion of an object or a version.
struct Deletion<'a> {
    entry: &'a DeleteEntry,
    target: Target,
    /// The entries of the request that get its result. A key that is named twice gets one delete
    /// marker.
    indices: Vec<usize>,
}

#[derive(Clone, Copy)]
enum Method {
    Individual,
    /// Without room for tombstones, absent objects get none.
    Batches {
        has_room: bool,
    },
}

/// Deletes up to 1000 objects. Each entry has its own result, unless a whole page fails.
pub(crate) async fn delete_objects(cx: &Cx, call: &S3Call) -> Result<Response, S3Error> {
    let request = DeleteRequest::read(cx, call).await?;
    let refusals = checks::check_entries(cx, call, &request.objects).await;
    let is_moving = resharding::is_moving(cx, call.bucket()).await?;
    let (individual, plain) = plan_deletions(call, &request.objects, &refusals, is_moving);
    let results = refusals.into_iter().map(|refusal| refusal.map(Err)).collect();
    let mut run = DeletionRun { cx, call, is_moving, results, timed_out: Vec::new() };
    // Such a page is no single commit, so a smaller one would only add round trips.
    for page in individual.chunks(flow::CONCURRENT_CALLS) {
        run.delete_unless_timed_out(page, Method::Individual).await?;
    }
    if !plain.is_empty() {
        let weight = plain.iter().map(|deletion| quota::weigh_tombstone(&deletion.target)).sum();
        let has_room = quota::admit_tombstones(cx, call, weight).await;
        let rtts = plain.iter().map(|it| quorum::write_rtt(cx.view(), it.target.position));
        let pages = split_into_pages(cx, PageKind::at_quorum("delete keys"), &plain);
        for page in pages.with_network_time(rtts.max().unwrap_or_default()) {
            run.delete_unless_timed_out(page, Method::Batches { has_room }).await?;
        }
    }
    if individual.is_empty() {
        run.fail_if_all(&plain, |status| status >= 500)?;
    }
    let results = run.results.into_iter().map(|it| it.expect("it is refused, or was in a page"));
    document::build_response(cx, call, request, results)
}

/// The individual deletions, and those of distinct plain keys. Both keep the order of the request,
/// which spreads each page over the replica sets.
fn plan_deletions<'a>(
    call: &S3Call,
    entries: &'a [DeleteEntry],
    refusals: &[Option<S3Error>],
    is_moving: bool,
) -> (Vec<Deletion<'a>>, Vec<Deletion<'a>>) {
    let mut individual = Vec::new();
    let mut plain: Vec<Deletion<'a>> = Vec::new();
    let mut plain_by_key = BTreeMap::new();
    for (at, entry) in entries.iter().enumerate().filter(|(at, _)| refusals[*at].is_none()) {
        let target = call.bucket().target(entry.key.as_bytes());
        if is_moving || individual::needs_own_request(&target, entry) {
            individual.push(Deletion { entry, target, indices: vec![at] });
            continue;
        }
        let first = *plain_by_key.entry(&entry.key).or_insert(plain.len());
        match plain.get_mut(first) {
            Some(deletion) => deletion.indices.push(at),
            None => plain.push(Deletion { entry, target, indices: vec![at] }),
        }
    }
    (individual, plain)
}

/// A request in progress.
struct DeletionRun<'a> {
    cx: &'a Cx,
    call: &'a S3Call,
    /// Whether the bucket moves to more shards.
    is_moving: bool,
    /// By the index of the entry.
    results: Vec<Option<EntryResult>>,
    /// A position of each replica set that has failed in a page with a timeout, and its error. Its
    /// further keys are not sent, because each page would wait as long.
    timed_out: Vec<(Position, S3Error)>,
}

impl DeletionRun<'_> {
    /// Fails if all entries of the page get 503. Clients retry a failed request, but not the
    /// entries that a response lists as errors.
    async fn delete_unless_timed_out(
        &mut self,
        page: &[Deletion<'_>],
        method: Method,
    ) -> Result<(), S3Error> {
        let mut sent = Vec::new();
        for deletion in page {
            match self.find_timeout(deletion.target.position).cloned() {
                Some(error) => self.set_result(deletion, &Err(error)),
                None => sent.push(deletion),
            }
        }
        self.run_page(&sent, method).await?;
        // A few entries may fail for reasons of their own, and again in each retry. They must not
        // keep the rest of the request from being sent.
        if page.len() >= ROWS_MIN || self.results.iter().all(Option::is_some) {
            self.fail_if_all(page, |status| status == 503)?;
        }
        Ok(())
    }

    /// Deletes a page, and records it in the history at once, so that an undo finds it even if the
    /// request takes minutes, or never ends.
    async fn run_page(&mut self, page: &[&Deletion<'_>], method: Method) -> Result<(), S3Error> {
        let Self { cx, call, .. } = *self;
        let record = |Deletion { entry, .. }: &Deletion<'_>, error: Option<&S3Error>| {
            history::record_deletion(cx, call, &entry.key, entry.version_id.as_deref(), error);
        };
        let began = cx.now().mono;
        let results = match Box::pin(self.delete_page(page, method)).await {
            Ok(results) => results,
            Err(error) => {
                // Record all keys of the page, because any of them may be deleted despite the
                // error.
                page.iter().for_each(|deletion| record(deletion, Some(&error)));
                return Err(error);
            }
        };
        let has_timed_out = cx.now().mono.since(began) >= RPC_TIMEOUT;
        for (deletion, result) in page.iter().zip(results) {
            record(deletion, result.as_ref().err());
            self.set_result(deletion, &result);
            let position = deletion.target.position;
            if let Err(error) = result
                && has_timed_out
                && error.code.status() == 503
                && self.find_timeout(position).is_none()
            {
                self.timed_out.push((position, error));
            }
        }
        Ok(())
    }

    async fn delete_page(
        &self,
        page: &[&Deletion<'_>],
        method: Method,
    ) -> Result<Vec<EntryResult>, S3Error> {
        let Self { cx, call, is_moving, .. } = *self;
        let results = match method {
            Method::Individual => individual::delete_each(cx, call, page, is_moving).await?,
            Method::Batches { has_room } => batches::delete_in_batches(cx, page, has_room).await,
        };
        if !is_moving && resharding::is_moving(cx, call.bucket()).await? {
            return Err(resharding::in_transit_error());
        }
        Ok(results)
    }

    fn set_result(&mut self, deletion: &Deletion<'_>, result: &EntryResult) {
        for at in &deletion.indices {
            self.results[*at] = Some(result.clone());
        }
    }

    fn find_timeout(&self, position: Position) -> Option<&S3Error> {
        let mut sets = self.timed_out.iter();
        let found =
            sets.find(|(set, _)| quorum::have_same_replicas(self.cx.view(), *set, position));
        found.map(|(_, error)| error)
    }

    /// Fails with the first error of these deletions, if each of them has one with such a status.
    fn fail_if_all(
        &self,
        deletions: &[Deletion<'_>],
        has_status: fn(u16) -> bool,
    ) -> Result<(), S3Error> {
        let find_error = |deletion: &Deletion<'_>| {
            let result = self.results[deletion.indices[0]].as_ref()?;
            result.as_ref().err().filter(|error| has_status(error.code.status()))
        };
        match deletions.first().and_then(find_error) {
            Some(error) if deletions.iter().all(|it| find_error(it).is_some()) => {
                Err(error.clone())
            }
            Some(_) | None => Ok(()),
        }
    }
}
