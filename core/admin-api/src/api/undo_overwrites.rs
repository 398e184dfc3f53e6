//! The overwrites that an undo leaves in place, by the hour. A nightly sync looks just like an
//! attack, so a plan only shows their times, and the operator decides.

use std::{cmp::Reverse, collections::BTreeMap};

use mews_base::{date, sort, time::Timestamp};
use mews_domain::bucket::name::append_suffix;
use serde::{Deserialize, Serialize, Serializer};

use super::{UndoPage, UndoRequest, UndoTarget, UndoTargetState};

const HOUR_SECONDS: u64 = 3600;

/// The number of busiest hours that a plan lists, unless it is a dry run.
const BUSIEST_HOURS: usize = 5;

/// The objects whose contents after the undo replaced other contents within one hour of UTC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OverwriteHour {
    pub objects: u64,
    /// The earliest of these overwrites. An undo with this `since`, `overwrite` and `keepRestored`
    /// reverts them.
    #[cfg_attr(test, schemars(extend("format" = "date-time")))]
    pub first: String,
    /// One of these objects.
    pub key: String,
}

/// The write that gave a key the contents that it has after the undo.
#[derive(Clone, Debug)]
pub struct Overwrite {
    pub time: Timestamp,
    pub key: String,
}

fn find_hour(time: Timestamp) -> u64 {
    time.seconds() / HOUR_SECONDS
}

impl OverwriteHour {
    /// Groups the overwrites of one page, oldest first.
    ///
    /// An hour gets the key of its median overwrite. The first one is often an edit before the
    /// attack, and the last one a log, and either would make the hour look harmless.
    pub fn group_overwrites(mut overwrites: Vec<Overwrite>) -> Vec<Self> {
        sort::by_key(&mut overwrites, |overwrite| overwrite.time);
        let hours = overwrites.chunk_by(|one, next| find_hour(one.time) == find_hour(next.time));
        let summarize = |hour: &[Overwrite]| Self {
            objects: hour.len() as u64,
            first: date::to_iso8601(hour[0].time),
            key: hour[hour.len() / 2].key.clone(),
        };
        hours.map(summarize).collect()
    }

    /// The undo that reverts this hour and all later changes. `shown` is the request whose pages
    /// had this hour, and `target` is from the last of these pages.
    ///
    /// The time has no margin, because an object may have been created just before its overwrite.
    pub fn build_undo(&self, shown: &UndoRequest, target: &UndoTarget) -> UndoRequest {
        // An undo replaces no object in another bucket, or in one that it has created again.
        let may_be_occupied = target.state != UndoTargetState::Same && target.id.is_some();
        let to = if may_be_occupied {
            Some(self.name_new_bucket(shown.bucket.as_deref().unwrap_or(&target.name)))
        } else {
            shown.to.clone()
        };
        UndoRequest {
            bucket: shown.bucket.clone(),
            bucket_id: shown.bucket_id.clone(),
            since: self.first.clone(),
            prefix: shown.prefix.clone(),
            to,
            overwrite: true,
            keep_restored: true,
            dry_run: true,
            ..UndoRequest::default()
        }
    }

    /// A name such as `photos-20260131-120000-250`. It includes the milliseconds, because a fast
    /// attack may need several undos with times within one second, and each needs an empty bucket.
    fn name_new_bucket(&self, source: &str) -> String {
        let (day, time) = self.first.split_once('T').unwrap_or_default();
        let (time, fraction) = time.split_once('.').unwrap_or((time, "000"));
        let list_digits = |text: &str, length: usize| -> String {
            text.chars().filter(char::is_ascii_digit).take(length).collect()
        };
        let parts = [list_digits(day, 8), list_digits(time, 6), list_digits(fraction, 3)];
        append_suffix(source, &format!("-{}", parts.join("-")))
    }
}

/// The sum of [`UndoPage::kept_overwrites`] over all pages. Serialized like that field.
#[derive(Clone, Debug, Default)]
pub struct KeptOverwrites {
    /// By the date and the hour, such as `2026-01-31T12`.
    pub(super) hours: BTreeMap<String, HourSum>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct HourSum {
    hour: OverwriteHour,
    /// The number of objects in this hour on the page that has supplied the example key. A page
    /// with more objects replaces that key.
    key_weight: u64,
}

impl KeptOverwrites {
    pub fn add_page(&mut self, page: &UndoPage) {
        page.kept_overwrites.iter().flatten().for_each(|hour| self.add_hour(hour));
    }

    fn add_hour(&mut self, added: &OverwriteHour) {
        let date_and_hour = added.first.split(':').next().unwrap_or_default();
        let sum = self.hours.entry(date_and_hour.to_owned()).or_insert_with(|| HourSum {
            hour: OverwriteHour { objects: 0, ..added.clone() },
            key_weight: 0,
        });
        sum.hour.objects = sum.hour.objects.saturating_add(added.objects);
        // The times have one format, so their texts sort like them.
        if added.first < sum.hour.first {
            sum.hour.first.clone_from(&added.first);
        }
        if added.objects > sum.key_weight {
            sum.hour.key.clone_from(&added.key);
            sum.key_weight = added.objects;
        }
    }

    pub fn count_objects(&self) -> u64 {
        self.hours.values().map(|sum| sum.hour.objects).fold(0, u64::saturating_add)
    }

    /// The lines of a dry run: all hours, oldest first.
    pub fn list_hours(&self) -> Vec<&OverwriteHour> {
        self.hours.values().map(|sum| &sum.hour).collect()
    }

    /// The lines of any other plan, oldest first: the busiest hours, and the last one that begins
    /// before `since`, because an attack may have begun with a few objects in that hour.
    pub fn select_hours(&self, since: &str) -> Vec<&OverwriteHour> {
        let mut hours = self.list_hours();
        let mut busiest = hours.clone();
        sort::by_key(&mut busiest, |hour| (Reverse(hour.objects), hour.first.clone()));
        busiest.truncate(BUSIEST_HOURS);
        let parse = |text: &str| date::parse_iso8601(text.as_bytes());
        let last_earlier = hours.iter().copied().rfind(|hour| parse(&hour.first) < parse(since));
        hours.retain(|hour| busiest.contains(hour) || last_earlier == Some(*hour));
        hours
    }
}

impl Serialize for KeptOverwrites {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.list_hours().serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_time(minute: u64) -> Timestamp {
        Timestamp(minute * 60_000 + 250)
    }

    /// Each key is the minute of its overwrite.
    fn build_page(minutes: &[u64]) -> UndoPage {
        let to_overwrite = |&minute| Overwrite { time: to_time(minute), key: format!("{minute}") };
        let hours = OverwriteHour::group_overwrites(minutes.iter().map(to_overwrite).collect());
        UndoPage { kept_overwrites: Some(hours), ..UndoPage::default() }
    }

    fn build_hour(objects: u64, first_minute: u64, key: &str) -> OverwriteHour {
        let first = date::to_iso8601(to_time(first_minute));
        OverwriteHour { objects, first, key: key.to_owned() }
    }

    #[test]
    fn hours_have_the_earliest_time_of_all_pages_and_a_typical_key() {
        let mut kept = KeptOverwrites::default();
        for minutes in [&[59, 61][..], &[32, 30, 31], &[], &[5]] {
            kept.add_page(&build_page(minutes));
        }
        assert_eq!(kept.count_objects(), 6);
        assert_eq!(kept.list_hours(), [&build_hour(5, 5, "31"), &build_hour(1, 61, "61")]);
    }

    #[test]
    fn plan_lists_the_five_busiest_hours_and_the_last_before_its_period() {
        let mut kept = KeptOverwrites::default();
        for (hour, objects) in (0..).zip([1, 3, 1, 1, 9, 2, 2, 1, 2, 2]) {
            kept.add_page(&build_page(&vec![hour * 60; objects]));
        }
        let selected = kept.select_hours(&date::to_iso8601(to_time(200)));
        let keys: Vec<&str> = selected.iter().map(|hour| hour.key.as_str()).collect();
        assert_eq!(keys, ["60", "180", "240", "300", "360", "480"]);
    }

    #[test]
    fn command_names_a_new_bucket_only_if_the_target_may_be_occupied() {
        let long_name = "a".repeat(42) + ".photos";
        let shortened = "a".repeat(42) + "-19700101-010500-250";
        for (bucket, state, id, expected) in [
            ("docs", UndoTargetState::Same, Some("ab"), "rescue"),
            ("docs", UndoTargetState::New, None, "rescue"),
            ("docs", UndoTargetState::New, Some("ab"), "docs-19700101-010500-250"),
            (long_name.as_str(), UndoTargetState::Existing, Some("ab"), shortened.as_str()),
        ] {
            let [bucket, to] = [bucket, "rescue"].map(|name| Some(name.to_owned()));
            let shown = UndoRequest { bucket, to, ..UndoRequest::default() };
            let target = UndoTarget { name: "rescue".to_owned(), id: id.map(str::to_owned), state };
            let undo = build_hour(1, 65, "key").build_undo(&shown, &target);
            assert_eq!(undo.to.as_deref(), Some(expected));
        }
    }
}
