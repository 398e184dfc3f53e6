//! What a handler can do: read the task's view, time and randomness, and issue effects.

use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use mews_base::{
    id::{Hash, NodeId, RequestId, Tenant, VersionId},
    time::{Now, Stamp},
};
use mews_http::{
    ResponseHead,
    decode::{BodyDecoder, BodyError},
};
use mews_store::{
    Answer, Batch, Outcome, Read,
    block::{
        LoadForm, Payload,
        chore::{BlockChore, ChoreReport},
        pieces::{LoadedRange, PieceRange},
    },
};

use super::{
    ChangeProgress, CommandWait, PendingEffect, Reason, Timer, TransferredBytes, Wait, with_context,
};
use crate::{
    acme::{AcmeCommand, AcmeError, AcmeReport},
    alert::{Delivery, Receipt},
    effect::{
        ClientEffect, ClientGone, Effect, EffectId, LocalEffect, PeerEffect, PeerError,
        PulledChunk, ResponseBody, SnapshotCommand, SnapshotId, SnapshotListing, Unsent,
    },
    lease::{Lease, LeasePurpose, LeaseRequest},
    node::{
        control::{AnyCommand, Command, Renew},
        pace::Operation,
    },
    rpc::AdminCall,
    view::{ExpiryTime, OwnTime, View},
};

/// The handlers' interface to the outside world: the view by which they decide, and their effects.
#[derive(Clone, Debug)]
pub struct Cx {
    pub(super) view: Arc<View>,
}

impl Cx {
    /// The cluster and the configuration, as they were when the task began.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// The same task, with another view.
    #[must_use]
    pub fn with_view(&self, view: View) -> Self {
        Self { view: Arc::new(view) }
    }

    /// See [`View::for_deletion`].
    #[must_use]
    pub fn for_deletion(&self) -> Self {
        self.with_view(self.view.for_deletion())
    }

    /// See [`View::for_stale_reads`].
    #[must_use]
    pub fn for_stale_reads(&self) -> Self {
        self.with_view(self.view.for_stale_reads())
    }

    /// For reads that must find each acknowledged write, if the writes have a quorum: those on
    /// which a write builds, and those that check whether an error came from a stale row.
    #[must_use]
    pub fn for_fresh_reads(&self) -> Self {
        if self.view.has_stale_reads() { self.for_deletion() } else { self.clone() }
    }

    pub(super) fn emit(&self, effect: Effect) -> EffectId {
        with_context(|a| {
            let id = a.new_id();
            a.outbox.push_back((id, effect));
            id
        })
    }

    pub(super) fn issue<T>(&self, effect: Effect) -> Wait<T> {
        let name = effect.name();
        let at = effect.at();
        let operation =
            if let Effect::At(_, effect) = &effect { Operation::of_effect(effect) } else { None };
        let id = self.emit(effect);
        with_context(|a| {
            let since = a.now.mono;
            a.pending.insert(id, PendingEffect { name, operation, at, since, completion: None });
        });
        Wait::new(id)
    }

    /// Both clocks, at the time of this step.
    pub fn now(&self) -> Now {
        with_context(|a| a.now)
    }

    /// This node's own clock. [`View`] has the other ways to ask for the time.
    pub fn own_time(&self) -> OwnTime {
        OwnTime::read(self.now())
    }

    /// The time by which access keys and signed links expire.
    pub fn expiry_time(&self) -> ExpiryTime {
        self.view.expiry_time(self.now())
    }

    /// The time since the task has started.
    pub fn age(&self) -> Duration {
        with_context(|a| a.now.mono.since(a.started_at))
    }

    /// Random bytes, derived from the task's seed.
    pub fn random<const N: usize>(&self) -> [u8; N] {
        with_context(|a| a.seed.bytes())
    }

    /// A new version id, later than the clock and than `seen`.
    pub fn new_version_after(&self, seen: Stamp) -> VersionId {
        VersionId::new(Stamp::later_than(self.now().wall, seen), self.random())
    }

    /// Records the credential that the client has proven.
    pub fn set_tenant(&self, tenant: Tenant) {
        with_context(|a| a.tenant = Some(tenant));
    }

    pub fn tenant(&self) -> Tenant {
        with_context(|a| a.tenant.unwrap_or_default())
    }

    /// Sets the request that the task serves. Its log lines name the request from now on.
    pub fn set_request(&self, request: RequestId) {
        with_context(|a| a.request = Some(request));
    }

    /// The id of the request that the task serves. Creates one if the task has none.
    pub fn request_id(&self) -> RequestId {
        with_context(|a| {
            let request = a.request.unwrap_or_else(|| RequestId(a.seed.bytes()));
            *a.request.insert(request)
        })
    }

    /// False for a background job.
    pub fn serves_request(&self) -> bool {
        with_context(|a| !a.origin.background)
    }

    /// Reports that the client got an internal error or a truncated answer because of the store.
    /// The node's health counts it.
    pub fn record_failure(&self) {
        with_context(|a| a.failed = true);
    }

    /// Bytes of bodies transferred so far.
    pub fn transferred(&self) -> TransferredBytes {
        with_context(|a| a.transferred)
    }

    /// See [`PeerEffect::Read`].
    pub fn read(&self, at: NodeId, read: Read) -> Wait<Result<Answer, PeerError>> {
        self.issue(Effect::At(at, PeerEffect::Read(read)))
    }

    /// See [`PeerEffect::ReadSnapshot`].
    pub fn read_snapshot(
        &self,
        at: NodeId,
        id: SnapshotId,
        read: Read,
    ) -> Wait<Result<Answer, PeerError>> {
        self.issue(Effect::At(at, PeerEffect::ReadSnapshot { id, read }))
    }

    /// See [`PeerEffect::Commit`].
    pub fn commit(&self, at: NodeId, batch: Batch) -> Wait<Result<Outcome, PeerError>> {
        self.note_progress(ChangeProgress::Sent);
        self.issue(Effect::At(at, PeerEffect::Commit(batch)))
    }

    /// See [`PeerEffect::StoreBlock`].
    pub fn store_block(
        &self,
        at: NodeId,
        block: Payload,
        then: Batch,
    ) -> Wait<Result<Outcome, PeerError>> {
        self.issue(Effect::At(at, PeerEffect::StoreBlock { block, then }))
    }

    /// [`Self::load_block_as`] in [`LoadForm::Plain`].
    pub fn load_block(&self, at: NodeId, hash: Hash) -> Wait<Result<Payload, PeerError>> {
        self.load_block_as(at, hash, LoadForm::Plain)
    }

    /// See [`PeerEffect::LoadBlock`].
    pub fn load_block_as(
        &self,
        at: NodeId,
        hash: Hash,
        form: LoadForm,
    ) -> Wait<Result<Payload, PeerError>> {
        self.issue(Effect::At(at, PeerEffect::LoadBlock { hash, form }))
    }

    /// See [`PeerEffect::LoadPieces`].
    pub fn load_pieces(
        &self,
        at: NodeId,
        range: PieceRange,
        form: LoadForm,
        fills_cache: bool,
    ) -> Wait<Result<LoadedRange, PeerError>> {
        self.issue(Effect::At(at, PeerEffect::LoadPieces { range, form, fills_cache }))
    }

    /// See [`PeerEffect::Holds`].
    pub fn has_blocks(&self, at: NodeId, blocks: Vec<Hash>) -> Wait<Result<Vec<bool>, PeerError>> {
        self.issue(Effect::At(at, PeerEffect::Holds(blocks)))
    }

    /// See [`LocalEffect::Chore`].
    pub fn run_chore(&self, chore: BlockChore) -> Wait<Result<ChoreReport, PeerError>> {
        self.issue(Effect::Local(LocalEffect::Chore(chore)))
    }

    /// See [`LocalEffect::Snapshot`].
    pub fn snapshot(&self, command: SnapshotCommand) -> Wait<Result<SnapshotListing, PeerError>> {
        self.issue(Effect::Local(LocalEffect::Snapshot(command)))
    }

    /// See [`LocalEffect::Acme`].
    pub fn acme(&self, command: AcmeCommand) -> Wait<Result<AcmeReport, AcmeError>> {
        self.issue(Effect::Local(LocalEffect::Acme(Box::new(command))))
    }

    /// See [`LocalEffect::Control`].
    pub fn ask<C: Command>(&self, command: C) -> CommandWait<C::Answer> {
        CommandWait::new(self.issue(Effect::Local(LocalEffect::Control(AnyCommand::new(command)))))
    }

    /// The same task with the node's newest view, for a request that from now on only reads an
    /// object's data: see [`Renew`].
    pub async fn renew_view(&self) -> Self {
        let origin = with_context(|a| a.origin);
        let (view, origin) = self.ask(Renew(origin)).await;
        with_context(|a| a.origin = origin);
        Self { view }
    }

    /// See [`PeerEffect::Ask`].
    pub fn call_admin(
        &self,
        at: NodeId,
        call: AdminCall,
    ) -> Wait<Result<Result<String, String>, PeerError>> {
        self.issue(Effect::At(at, PeerEffect::Ask(call)))
    }

    /// See [`LocalEffect::Notify`].
    pub fn notify_webhook(&self, webhook: &str, document: String) -> Wait<Result<u16, String>> {
        self.issue(Effect::Local(LocalEffect::Notify { webhook: webhook.to_owned(), document }))
    }

    /// See [`LocalEffect::Alert`].
    pub fn deliver_alert(&self, delivery: Delivery) -> Wait<Result<Receipt, String>> {
        self.issue(Effect::Local(LocalEffect::Alert(Box::new(delivery))))
    }

    /// See [`LocalEffect::InitializeDisk`].
    pub fn initialize_disk(&self, path: String) -> Wait<Result<(), String>> {
        self.issue(Effect::Local(LocalEffect::InitializeDisk(path)))
    }

    /// See [`ClientEffect::Open`].
    pub fn open_body(&self, body: impl BodyDecoder + 'static) {
        with_context(|a| {
            a.body_len = body.remaining().map(|len| len.saturating_add(a.transferred.received))
        });
        self.emit(Effect::Client(ClientEffect::Open(Box::new(body))));
    }

    /// The bytes of the request's body that are still to come, if the client has declared its
    /// length.
    pub fn count_unread(&self) -> Option<u64> {
        with_context(|a| Some(a.body_len?.saturating_sub(a.transferred.received)))
    }

    /// See [`ClientEffect::Pull`].
    pub fn pull_chunk(&self, block: u32, inline: u32) -> Wait<Result<PulledChunk, BodyError>> {
        self.issue(Effect::Client(ClientEffect::Pull { block, inline }))
    }

    /// See [`ClientEffect::Collect`].
    pub fn collect_body(&self, max: u32) -> Wait<Result<Bytes, BodyError>> {
        self.issue(Effect::Client(ClientEffect::Collect { max }))
    }

    /// See [`ClientEffect::Respond`].
    pub fn respond(&self, head: ResponseHead, body: ResponseBody) {
        if let ResponseBody::Full(bytes) = &body {
            with_context(|a| a.transferred.sent += bytes.len() as u64);
        }
        self.emit(Effect::Client(ClientEffect::Respond { head, body }));
    }

    /// Records that long work has just finished a block or a page.
    pub fn record_advance(&self) {
        with_context(|a| a.advanced_at = Some(a.now.mono));
    }

    /// Resolves when the last [advance](Cx::record_advance) is at most this old. Poll it after the
    /// future that advances.
    pub async fn wait_for_advance(&self, age_max: Duration) {
        let is_recent =
            || with_context(|a| a.advanced_at.is_some_and(|at| a.now.mono.since(at) <= age_max));
        poll_fn(|_| if is_recent() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Passes the head of a response whose result is still open to [`Cx::wait_for_early_head`].
    pub fn offer_early_head(&self, head: ResponseHead) {
        with_context(|a| a.early_head = Some(Box::new(head)));
    }

    /// Resolves when a head was offered; otherwise never. Poll it after the future that offers the
    /// head.
    pub async fn wait_for_early_head(&self) -> ResponseHead {
        *poll_fn(|_| with_context(|a| a.early_head.take()).map_or(Poll::Pending, Poll::Ready)).await
    }

    /// See [`ClientEffect::Reserve`].
    pub fn reserve_memory(&self, bytes: u32, spare: bool, public: bool) -> Wait<bool> {
        self.issue(Effect::Client(ClientEffect::Reserve { bytes, spare, public }))
    }

    /// See [`Effect::Lease`]. Tasks could deadlock if they waited while they hold a loaded block.
    pub async fn lease_memory(&self, bytes: u32, purpose: LeasePurpose) -> Lease {
        let request = LeaseRequest { bytes, purpose, is_spare: false };
        let leased = self.issue::<Option<Lease>>(Effect::Lease(request)).await;
        leased.expect("the host refuses only spare memory")
    }

    /// See [`LeaseRequest::is_spare`].
    pub fn lease_spare_memory(&self, bytes: u32, purpose: LeasePurpose) -> Wait<Option<Lease>> {
        self.issue(Effect::Lease(LeaseRequest { bytes, purpose, is_spare: true }))
    }

    /// See [`ClientEffect::AskShare`].
    pub fn ask_memory_share(&self) -> Wait<u32> {
        self.issue(Effect::Client(ClientEffect::AskShare))
    }

    /// See [`ClientEffect::Send`].
    pub fn send(
        &self,
        bytes: Bytes,
    ) -> impl Future<Output = Result<Option<Unsent>, ClientGone>> + use<> {
        with_context(|a| a.transferred.sent += bytes.len() as u64);
        let sent: Wait<Result<Option<Unsent>, ClientGone>> =
            self.issue(Effect::Client(ClientEffect::Send(bytes)));
        async {
            let unsent = sent.await?;
            if let Some(Unsent { kept, dropped }) = &unsent {
                with_context(|a| a.transferred.sent -= (kept.len() + dropped) as u64);
            }
            Ok(unsent)
        }
    }

    pub async fn sleep(&self, wait: Duration, reason: Reason) {
        Timer::start(wait, reason).await;
    }

    /// See [`Task::mark_body_begun`](super::Task::mark_body_begun).
    pub fn has_body_begun(&self) -> bool {
        with_context(|a| a.has_body_begun)
    }

    pub fn is_client_gone(&self) -> bool {
        with_context(|a| a.is_client_gone)
    }

    /// Resolves when the client has disconnected; otherwise never.
    pub async fn wait_for_disconnect(&self) {
        poll_fn(|_| if self.is_client_gone() { Poll::Ready(()) } else { Poll::Pending }).await;
    }
}
