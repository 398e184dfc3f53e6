//! Copies the objects of all buckets, several at a time.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use smol::{LocalExecutor, channel, future::FutureExt};

use super::{
    inventory::Access,
    listing::{Comparison, Counts, Item, Pair, Task},
    object::{Copier, Outcome},
    progress::Progress,
    store::Connection,
};

/// How many objects to remember from the comparison: at most 120 MB with the longest keys, usually a tenth. The buckets are
/// compared again for the rest.
const REMEMBERED: usize = 100_000;

const LISTED: usize = 1000;

/// Give up after this number of failures without a success.
const HOPELESS: u64 = 100;

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The number of objects copied at the same time.
    pub connections: usize,
    /// Whether objects that are newer in the cluster are replaced, too.
    pub overwrites: bool,
    pub ignores_etags: bool,
}

/// The differences between two buckets.
#[derive(Default)]
pub struct Survey {
    pub counts: Counts,
    items: Vec<Item>,
    /// Whether there are more after the last of `items`.
    has_more: bool,
}

/// A bucket of the source, and that of the cluster, if it has objects.
pub type Buckets<'a> = (&'a Access, Option<&'a Access>);

/// Compares buckets, several at a time. `None` stays `None`.
pub fn surveys(
    buckets: &[Option<Buckets<'_>>],
    options: Options,
) -> Result<Vec<Option<Survey>>, String> {
    let left = Cell::new(REMEMBERED);
    let mut surveys = Vec::new();
    for some in buckets.chunks(options.connections) {
        let executor = LocalExecutor::new();
        let each = some.iter().map(|it| it.map(|it| executor.spawn(survey(it, options, &left))));
        let tasks: Vec<_> = each.collect();
        smol::block_on(executor.run(async {
            for task in tasks {
                surveys.push(match task {
                    None => None,
                    Some(task) => Some(task.await?),
                });
            }
            Ok::<_, String>(())
        }))?;
    }
    Ok(surveys)
}

/// Compares two buckets. `left` is the number of objects that can still be remembered for all buckets.
async fn survey(
    (source, target): Buckets<'_>,
    options: Options,
    left: &Cell<usize>,
) -> Result<Survey, String> {
    let mut comparison = Comparison::new(source, target, None, options.overwrites);
    let mut survey = Survey::default();
    while let Some(item) = comparison.next().await? {
        // The cached items must have no gaps, because the second comparison resumes after the last one.
        survey.has_more |= left.get() == 0;
        if !survey.has_more {
            left.set(left.get() - 1);
            survey.items.push(item);
        }
    }
    survey.counts = comparison.counts;
    Ok(survey)
}

/// The number and size of the objects to copy; `None` if some buckets are compared later.
pub fn total<'a>(surveys: impl IntoIterator<Item = &'a Option<Survey>>) -> Option<(u64, u64)> {
    surveys.into_iter().try_fold((0, 0), |(objects, bytes), survey| {
        let counts = &survey.as_ref()?.counts;
        Some((objects + counts.copied, bytes + counts.bytes))
    })
}

/// The result of copying.
#[derive(Default)]
pub struct Summary {
    pub copied: u64,
    pub bytes: u64,
    /// Objects that somebody has written in the cluster meanwhile.
    pub kept: u64,
    pub failed: u64,
    /// The first failures.
    pub failures: Vec<String>,
    in_row: u64,
}

impl Summary {
    pub fn fail(&mut self, what: String) {
        self.failed += 1;
        self.in_row += 1;
        if self.failures.len() < LISTED {
            self.failures.push(what);
        }
    }
}

/// Copies the differences of these buckets. Buckets without a survey are compared now.
pub fn run(pairs: Vec<(Pair, Option<Survey>)>, options: Options) -> Summary {
    let progress = Progress::new(total(pairs.iter().map(|(_, survey)| survey)));
    let summary = RefCell::new(Summary::default());
    {
        // One ahead for each connection, so that none waits for a listing.
        let (sender, receiver) = channel::bounded::<Task>(options.connections);
        let executor = LocalExecutor::new();
        let workers: Vec<_> = (0..options.connections)
            .map(|_| executor.spawn(work(receiver.clone(), &progress, &summary, options)))
            .collect();
        drop(receiver);
        let feeder = executor.spawn(feed(pairs, sender, &summary, options));
        let work = async {
            feeder.await;
            for worker in workers {
                worker.await;
            }
        };
        smol::block_on(executor.run(work.or(progress.show())));
    }
    crate::terminal::clear_progress();
    let mut summary = summary.into_inner();
    summary.bytes = progress.bytes();
    summary
}

async fn feed(
    pairs: Vec<(Pair, Option<Survey>)>,
    sender: channel::Sender<Task>,
    summary: &RefCell<Summary>,
    options: Options,
) {
    for (pair, survey) in pairs {
        let pair = Rc::new(pair);
        let is_surveyed = survey.is_some();
        let survey = survey.unwrap_or_default();
        let last = survey.items.last().map(|item| item.entry.key.clone());
        for item in survey.items {
            if sender.send((pair.clone(), item)).await.is_err() {
                return;
            }
        }
        if is_surveyed && !survey.has_more {
            continue;
        }
        let (source, target) = (&pair.source, Some(&pair.target));
        let mut rest = Comparison::new(source, target, last.as_deref(), options.overwrites);
        loop {
            match rest.next().await {
                Ok(None) => break,
                Ok(Some(item)) => {
                    if sender.send((pair.clone(), item)).await.is_err() {
                        return;
                    }
                }
                Err(reason) => {
                    summary.borrow_mut().fail(reason);
                    break;
                }
            }
        }
    }
}

/// Copies one object after the other.
async fn work(
    tasks: channel::Receiver<Task>,
    progress: &Progress,
    summary: &RefCell<Summary>,
    options: Options,
) {
    let mut copier: Option<Copier<'_>> = None;
    while let Ok((pair, item)) = tasks.recv().await {
        let copier = copier.get_or_insert_with(|| Copier {
            source: Connection::new(&pair.source.store),
            aside: Connection::new(&pair.source.store),
            target: Connection::new(&pair.target.store),
            progress,
            counted: 0,
            ignores_etags: options.ignores_etags,
        });
        let result = copier.copy(&pair, &item).await;
        let mut summary = summary.borrow_mut();
        progress.finished(result.is_err());
        match result {
            Ok(outcome) => {
                summary.in_row = 0;
                summary.copied += u64::from(outcome == Outcome::Copied);
                summary.kept += u64::from(outcome == Outcome::Kept);
            }
            Err(reason) => {
                summary.fail(format!("{}/{}: {reason}", pair.name, item.entry.key));
                if summary.in_row == HOPELESS {
                    let reason = format!("gave up after {HOPELESS} failures without a success");
                    summary.fail(reason);
                    // The feeder and the other workers end, too.
                    tasks.close();
                }
            }
        }
    }
}
