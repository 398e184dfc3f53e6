use super::{search::*, *};

const SECTION: Section = Section { kind: EntryKind::Deletion, actor: ActorKind::Client };

fn encode_line(at: u64, key: &str) -> String {
    let action = Action { kind: SECTION.kind, operation: "Delete", key, detail: "d", failure: "" };
    Record::encode(Timestamp(at), None, &RequestFacts::default(), action).line
}

fn search_text(text: &str, filter: Filter) -> SearchResult {
    let mut search = Search::new(Filter { limit: 2, ..filter });
    text.split_terminator('\n').for_each(|line| search.add_line(SECTION, true, line.as_bytes()));
    search.finish()
}

proptest::proptest! {
    #[test]
    fn any_key_round_trips(key in "[\\\\tn\t\n\ré]{0,12}") {
        let filter = Filter { key: Some(key.clone()), ..Filter::default() };
        let found = search_text(&(encode_line(1, &key) + &encode_line(2, "x")), filter);
        let keys: Vec<_> = found.entries.into_iter().map(|entry| entry.key).collect();
        assert_eq!((keys, found.damaged_lines), (vec![key], 0));
    }
}

#[test]
fn a_search_returns_the_newest_matches_and_names_its_limits() {
    let text = [2, 5, 3, 4, 9].map(|at| encode_line(at, "k")).concat();
    let search = |since, until| {
        let since = Some(Timestamp(since));
        let until = Some(Timestamp(until));
        let found = search_text(&text, Filter { since, until, ..Filter::default() });
        let times: Vec<_> = found.entries.iter().map(|entry| entry.at.0).collect();
        (times, found.has_more, found.beginnings.get(&SECTION).map(|at| at.0))
    };
    assert_eq!(search(0, 5), (vec![4, 5], true, Some(2)));
    assert_eq!(search(5, 9), (vec![5, 9], false, None));
}

#[test]
fn a_torn_line_counts_as_damaged() {
    let line = encode_line(1, "key");
    for len in 1..line.len() - 1 {
        assert_eq!(search_text(&line[..len], Filter::default()).damaged_lines, 1, "{len}");
    }
}

#[test]
fn every_search_shows_the_entries_that_a_full_backlog_has_lost() {
    let mut backlog = Backlog::default();
    let line = encode_line(7, &"k".repeat(1000));
    (0..Backlog::BYTES_MAX / line.len() + 3).for_each(|_| backlog.push(&line));
    let filter = Filter { key: Some("other".to_owned()), ..Filter::default() };
    let gap = &search_text(&backlog.into_text(), filter).entries[0];
    assert!(gap.at.0 == 7 && gap.detail.starts_with("3 entries are lost"), "{gap:?}");
}

#[test]
fn a_large_body_may_take_longer() {
    let cases = [(999, 0), (1000, 100), (10_999, 10 << 20), (11_000, 10 << 20)];
    let slow = cases.map(|(millis, bytes)| is_slow(Duration::from_millis(millis), bytes));
    assert_eq!(slow, [false, true, false, true]);
}

#[test]
fn a_grouped_search_joins_deletions_until_a_pause() {
    let pause = 300_001;
    let times = [10, 30, 20, 40, 40 + pause, 50 + pause];
    let text = times.map(|at| encode_line(at, &at.to_string())).concat();
    let found =
        search_text(&text, Filter { grouping: Some(Grouping::Overview), ..Filter::default() });
    let groups: Vec<_> =
        found.entries.iter().map(|it| (it.first_at.0, it.at.0, it.count)).collect();
    assert_eq!(groups, [(10, 40, 4), (40 + pause, 50 + pause, 2)]);
    assert_eq!((found.entries[0].key.as_str(), found.has_more), ("40", false));
}

#[test]
fn a_full_result_keeps_the_largest_burst_and_the_newest() {
    // Three deletions in the third minute, and then one every two minutes.
    let minutes = [1, 3, 3, 3, 5, 7, 9];
    let text = minutes.map(|minute| encode_line(minute * 60_000, "key")).concat();
    let found =
        search_text(&text, Filter { grouping: Some(Grouping::Bursts), ..Filter::default() });
    let bursts: Vec<_> = found.entries.iter().map(|it| (it.at.0 / 60_000, it.count)).collect();
    assert_eq!(bursts, [(3, 3), (9, 1)]);
}
