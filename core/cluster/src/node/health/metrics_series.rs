//! A day of a node's metrics, in memory: one sample for each minute. It is for people who look at a
//! node without monitoring.

use std::{collections::VecDeque, time::Duration};

use mews_base::{
    metrics::{Metrics, value::Histogram},
    time::{Instant, Now, Timestamp},
};

/// The time that a sample covers.
pub const INTERVAL: Duration = Duration::from_mins(1);

/// A day. At 72 bytes each, these are 100 KiB.
const SAMPLES_MAX: usize = 24 * 60;

/// The requests to the S3 API and the websites in one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct MetricsSample {
    /// The end of the interval.
    pub at: Timestamp,
    pub requests: u64,
    /// Responses with status 5xx.
    pub errors: u64,
    pub received: u64,
    pub sent: u64,
    /// Seconds within which half of the requests were answered; `None` without requests.
    pub median: Option<f64>,
    /// The 99th percentile.
    pub slow: Option<f64>,
    /// The mean seconds of a commit to the metadata disk.
    pub commit: Option<f64>,
}

#[derive(Debug, Default)]
pub(in crate::node) struct MetricsSeries {
    next_sample_at: Instant,
    samples: VecDeque<MetricsSample>,
    last: Totals,
}

/// The counters at the end of an interval.
#[derive(Clone, Debug, Default)]
struct Totals {
    errors: u64,
    received: u64,
    sent: u64,
    /// The number of requests up to each limit of the histograms.
    durations: Vec<(&'static str, u64)>,
    commits: u64,
    commit_seconds: f64,
}

impl Totals {
    fn from_metrics(metrics: &Metrics) -> Self {
        let mut totals = Self {
            received: metrics.s3.received.get() + metrics.web.received.get(),
            sent: metrics.s3.sent.get() + metrics.web.sent.get(),
            commits: count_observations(&metrics.commits.duration),
            commit_seconds: metrics.commits.duration.sum(),
            ..Self::default()
        };
        let operations = metrics.s3.operations.iter().chain(metrics.web.operations.iter());
        for (_, requests) in operations {
            let failed =
                requests.errors.iter().filter(|(status, _)| status.is_none_or(|s| s >= 500));
            totals.errors += failed.map(|(_, count)| count.get()).sum::<u64>();
            let durations = requests.duration.cumulative();
            if totals.durations.is_empty() {
                totals.durations = durations.collect();
            } else {
                totals.durations.iter_mut().zip(durations).for_each(|(sum, (_, n))| sum.1 += n);
            }
        }
        totals
    }

    fn requests(&self) -> u64 {
        self.durations.last().map_or(0, |(_, all)| *all)
    }

    #[allow(clippy::cast_precision_loss, reason = "a mean for people")]
    fn sample_since(&self, last: &Self, at: Timestamp) -> MetricsSample {
        let commits = self.commits.saturating_sub(last.commits);
        MetricsSample {
            at,
            requests: self.requests().saturating_sub(last.requests()),
            errors: self.errors.saturating_sub(last.errors),
            received: self.received.saturating_sub(last.received),
            sent: self.sent.saturating_sub(last.sent),
            median: self.percentile_since(last, 50),
            slow: self.percentile_since(last, 99),
            commit: (commits > 0)
                .then(|| (self.commit_seconds - last.commit_seconds) / commits as f64),
        }
    }

    /// The seconds within which this share of the interval's requests was answered: a limit of the
    /// histogram.
    fn percentile_since(&self, last: &Self, percent: u64) -> Option<f64> {
        let before = |at: usize| last.durations.get(at).map_or(0, |(_, count)| *count);
        let mut counts =
            self.durations.iter().enumerate().map(|(at, (limit, n))| (*limit, n - before(at)));
        let all = self.requests().saturating_sub(last.requests());
        let (limit, _) = counts.find(|(_, count)| all > 0 && count * 100 >= all * percent)?;
        // The last limit is infinite, so report the greatest finite one.
        limit.parse().ok().filter(|limit: &f64| limit.is_finite()).or(Some(100.0))
    }
}

fn count_observations<S: mews_base::metrics::value::Scale>(histogram: &Histogram<S>) -> u64 {
    histogram.cumulative().last().map_or(0, |(_, all)| all)
}

impl MetricsSeries {
    pub(in crate::node) fn new(now: Instant) -> Self {
        Self { next_sample_at: now.after(INTERVAL), ..Self::default() }
    }

    pub(in crate::node) fn next_timeout(&self) -> Instant {
        self.next_sample_at
    }

    pub(in crate::node) fn handle_timeout(&mut self, now: Now, metrics: &Metrics) {
        if now.mono < self.next_sample_at {
            return;
        }
        self.next_sample_at = now.mono.after(INTERVAL);
        let totals = Totals::from_metrics(metrics);
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back(totals.sample_since(&self.last, now.wall));
        self.last = totals;
    }

    pub(in crate::node) fn samples(&self) -> Vec<MetricsSample> {
        self.samples.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sample_covers_its_own_minute() {
        let metrics = Metrics::default();
        let at = |minutes: u64| {
            let time = INTERVAL * u32::try_from(minutes).expect("few");
            let start = Instant::default();
            Now { mono: start.after(time), wall: Timestamp(minutes) }
        };
        let mut series = MetricsSeries::new(at(0).mono);
        for _ in 0..98 {
            metrics.s3.record_response("GetObject", 200, Duration::from_millis(2));
        }
        metrics.s3.record_response("PutObject", 404, Duration::from_millis(2));
        metrics.web.record_response("GET", 503, Duration::from_millis(400));
        metrics.s3.sent.add(7);
        series.handle_timeout(at(0), &metrics);
        assert!(series.samples().is_empty());
        series.handle_timeout(at(1), &metrics);
        metrics.s3.record_response("GetObject", 200, Duration::from_mins(5));
        series.handle_timeout(at(2), &metrics);
        series.handle_timeout(at(3), &metrics);
        let [first, second, third] = series.samples()[..] else { panic!("three minutes") };
        assert_eq!((first.requests, first.errors, first.sent), (100, 1, 7));
        assert_eq!((first.median, first.slow), (Some(0.0025), Some(0.0025)));
        assert_eq!((second.requests, second.sent, second.median), (1, 0, Some(100.0)));
        assert_eq!((third.requests, third.median, third.commit), (0, None, None));
    }

    #[test]
    fn series_keeps_one_day_of_samples() {
        let metrics = Metrics::default();
        let mut now = Now::default();
        let mut series = MetricsSeries::new(now.mono);
        for _ in 0..2000 {
            now.mono = now.mono.after(INTERVAL);
            series.handle_timeout(now, &metrics);
        }
        assert_eq!(series.samples().len(), SAMPLES_MAX);
    }
}
