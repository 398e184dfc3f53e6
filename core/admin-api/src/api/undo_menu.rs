//! The decisions after a choice from the menu of an undo. They need all pages of the plan, which
//! only a client has.

use mews_base::{date, time::Timestamp};
use mews_cluster::history::search::Grouping;
use serde::{Deserialize, Serialize};

use super::DeletionBurst;

/// If more objects were changed before their deletion, ransomware is likely, and the operator must
/// choose their contents.
pub const HARMLESS_CHANGES_MAX: u64 = 10;

/// Spans lie over a minute apart, so the newest ones of this number cover a week.
const SPANS_MAX: usize = 7 * 24 * 60;

/// Deletions without a pause of a minute between them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeletionSpan {
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub first: String,
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub last: String,
}

/// The deletions before the period of a plan. Unlike the history, the plan dates each deleted
/// object.
#[derive(Clone, Debug, Default)]
pub struct EarlierDeletions {
    /// The first and the last time of each span, oldest first.
    spans: Vec<(Timestamp, Timestamp)>,
}

impl EarlierDeletions {
    pub fn add_time(&mut self, time: Timestamp) {
        self.join_span(time, time);
    }

    pub fn add_spans(&mut self, spans: &[DeletionSpan]) {
        let parse = |text: &str| date::parse_iso8601(text.as_bytes());
        for (first, last) in spans.iter().filter_map(|it| parse(&it.first).zip(parse(&it.last))) {
            self.join_span(first, last.max(first));
        }
    }

    fn join_span(&mut self, mut first: Timestamp, mut last: Timestamp) {
        let pause = Grouping::Bursts.pause_max();
        let from = self.spans.partition_point(|(_, end)| end.after(pause) < first);
        let to = self.spans.partition_point(|(start, _)| *start <= last.after(pause));
        for (start, end) in self.spans.drain(from..to) {
            first = first.min(start);
            last = last.max(end);
        }
        self.spans.insert(from, (first, last));
        if self.spans.len() > SPANS_MAX {
            self.spans.remove(0);
        }
    }

    pub fn to_spans(&self) -> Vec<DeletionSpan> {
        let to_span = |&(first, last)| DeletionSpan {
            first: date::to_iso8601(first),
            last: date::to_iso8601(last),
        };
        self.spans.iter().map(to_span).collect()
    }

    /// The `since` after the answer `earlier`; `None` if that answer is not offered.
    ///
    /// An unknown start stays if a pause precedes it, because the operator wants the rest of one
    /// burst, and not another one.
    pub fn find_earlier_start(&self, since: &str, is_start_unknown: bool) -> Option<String> {
        let since = date::parse_iso8601(since.as_bytes())?;
        let is_adjacent = |last: Timestamp| last.after(Grouping::Bursts.pause_max()) >= since;
        let start = match self.spans.last() {
            Some(&(first, last)) if !is_start_unknown || is_adjacent(last) => {
                first.before(DeletionBurst::MARGIN)
            }
            None if !is_start_unknown => return None,
            Some(_) | None => since,
        };
        Some(date::to_iso8601(start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_start_is_the_previous_pause_over_all_pages() {
        let format_second = |second: u64| date::to_iso8601(Timestamp(second * 1000));
        let mut plan = EarlierDeletions::default();
        assert_eq!(plan.find_earlier_start(&format_second(500), false), None);
        for seconds in [[420, 239, 300], [100, 480, 360]] {
            let mut page = EarlierDeletions::default();
            seconds.into_iter().for_each(|second| page.add_time(Timestamp(second * 1000)));
            plan.add_spans(&page.to_spans());
        }
        for (since, is_start_unknown, expected) in
            [(540, true, 240), (541, true, 541), (900, false, 240)]
        {
            let start = plan.find_earlier_start(&format_second(since), is_start_unknown);
            assert_eq!(start, Some(format_second(expected)), "{since}");
        }
    }
}
