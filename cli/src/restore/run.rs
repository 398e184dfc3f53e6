//! Chooses the *run* that a restore uses: the state of the store after one execution of
//! `mews backup`.
//!
//! By default, that is the last run. `--at` names another one by its number or by a time. A run
//! copies until its end, so only a run that had ended by that time has nothing later. If the file
//! of the chosen run is damaged, its objects can still be restored, but not its settings and
//! permissions.

use std::{collections::BTreeSet, path::Path};

use mews_backup::{BucketState, Folder, RunRecord};
use mews_base::{plural::format_count, time::Timestamp};
use mews_daemon::moment::TIME_EXAMPLES;

use super::args::RestoreArgs;
use crate::{backup::format_run_end, failure::Failure, times, transfer::model::notes::Notes};

pub struct SelectedRun {
    pub record: RunRecord,
    /// Whether the run's file is damaged, so that `record` was rebuilt from the backup's index of
    /// objects.
    pub is_rebuilt: bool,
    /// Whether `--at` has the number of this run.
    is_named_by_number: bool,
}

/// The run that `--at` names.
#[derive(Debug)]
enum RunChoice {
    Number(u64),
    /// The last run that has ended at or before this time.
    Before(Timestamp),
}

/// Parses `--at`: the number of a run, a time, or an age.
fn parse_choice(text: &str) -> Option<RunChoice> {
    match text.trim().parse() {
        Ok(number) => Some(RunChoice::Number(number)),
        Err(_) => times::parse_until(text).ok().map(RunChoice::Before),
    }
}

/// Reads the run that `at` names, or else the last one. The notes tell the user which run that is.
pub fn select_run(
    folder: &Folder,
    at: Option<&str>,
    notes: &mut Notes,
) -> Result<SelectedRun, Failure> {
    let invalid =
        || Failure::Usage(format!("--at: invalid run or time; examples: 12, {TIME_EXAMPLES}"));
    let choice = at.map(|text| parse_choice(text).ok_or_else(invalid)).transpose()?;
    read_chosen_run(folder, choice, notes)
}

/// The number of the last run that had ended by this time. `None` if the backup has none.
pub fn find_run_before(folder: &Folder, time: Timestamp) -> Option<u64> {
    let run = read_chosen_run(folder, Some(RunChoice::Before(time)), &mut Notes::default());
    run.ok().map(|run| run.record.number)
}

fn read_chosen_run(
    folder: &Folder,
    choice: Option<RunChoice>,
    notes: &mut Notes,
) -> Result<SelectedRun, Failure> {
    let mut numbers = folder.list_runs().map_err(Failure::failed)?;
    if numbers.is_empty() {
        // The files of all runs are lost, but the objects of the last one can still be restored.
        numbers.extend(folder.find_last_run().map_err(Failure::failed)?);
    }
    let advice = if choice.is_none() && numbers.len() > 1 {
        "; --at selects an earlier one, and `mews backup find` shows the runs of a file"
    } else {
        ""
    };
    let is_named_by_number = matches!(choice, Some(RunChoice::Number(_)));
    let mut next_start = None;
    let mut next_end = None;
    let mut oldest_later_run = None;
    for number in numbers.into_iter().rev() {
        let is_candidate = !matches!(choice, Some(RunChoice::Number(wanted)) if wanted != number);
        let read = folder.read_run(number).or_else(|error| {
            let Some(spare) = folder.read_spare_run(number) else { return Err(error) };
            notes.hint(format!("{error}, but its second copy is sound. Check the disk"));
            Ok(spare)
        });
        let record = match (read, &choice) {
            (Ok(record), _) => record,
            (Err(_), _) if !is_candidate => continue,
            // The time of a damaged run is unknown, so the search by time goes on with the run
            // before.
            (Err(error), Some(RunChoice::Before(_))) => {
                notes.report_omission(format!("{error}; --at {number} restores its objects"));
                continue;
            }
            (Err(error), _) => {
                notes.report_omission(format!(
                    "{error}, so the settings and permissions of run {number} are unknown. No key \
                     can use a new bucket before `mews bucket allow`{advice}"
                ));
                let record = folder.rebuild_run(number).map_err(Failure::failed)?;
                return Ok(SelectedRun { record, is_rebuilt: true, is_named_by_number });
            }
        };
        let end = record.find_end(next_start);
        let description = match end {
            Some(end) => format!("run {number}, which ended at {}", format_run_end(end, next_end)),
            None => format!("run {number}, which was interrupted"),
        };
        (next_start, next_end) = (Some(record.start_time()), end);
        match choice {
            Some(RunChoice::Before(time)) if end.is_none_or(|end| end > time) => {
                oldest_later_run = Some((number, description));
                continue;
            }
            // An age such as `2d` may select another run tomorrow.
            Some(RunChoice::Before(_)) => {
                notes.hint(format!("as of {description}; to repeat this, use --at {number}"));
            }
            _ if is_candidate => notes.hint(format!("as of {description}{advice}")),
            _ => continue,
        }
        return Ok(SelectedRun { record, is_rebuilt: false, is_named_by_number });
    }
    let damage = notes.omissions.iter().map(|reason| format!("{reason}. ")).collect::<String>();
    let reason = match oldest_later_run {
        Some((number, description)) => format!(
            "no run had ended by that time. The oldest one is {description}; --at {number} \
             selects it"
        ),
        None => "the backup has no such run".to_owned(),
    };
    Err(Failure::Failed(format!("{damage}{reason}. {}", advise_runs(folder.path()))))
}

/// The runs before the one with this number, the newest first. A damaged one is `None`.
pub fn read_earlier_runs(
    folder: &Folder,
    run: u64,
) -> Result<impl Iterator<Item = Option<RunRecord>>, Failure> {
    let numbers = folder.list_runs().map_err(Failure::failed)?.into_iter().rev();
    Ok(numbers.filter(move |number| *number < run).map(|number| folder.read_run_or_spare(number)))
}

/// Refuses `--overwrite` from a run that has copied one of these buckets during an unfinished
/// restore, unless the user has named the run by its number. Such a run has the contents that were
/// yet to be replaced, so the repeated restore would copy nothing, and report success.
pub fn check_overwrite(
    folder: &Folder,
    run: &SelectedRun,
    states: &[&BucketState],
    args: &RestoreArgs,
) -> Result<(), Failure> {
    let mut affected = states.to_vec();
    affected.retain(|state| state.during_restore);
    if affected.is_empty() || !args.overwrite || run.is_named_by_number {
        return Ok(());
    }
    let number = run.record.number;
    let is_unaffected = |earlier: &RunRecord| {
        let mut restored = earlier.buckets.iter().filter(|state| state.during_restore);
        !restored.any(|state| affected.iter().any(|it| it.folder == state.folder))
    };
    let advice = match read_earlier_runs(folder, number)?.flatten().find(is_unaffected) {
        Some(earlier) => {
            format!(
                "To use the last run before that restore: {}",
                args.format_command(earlier.number)
            )
        }
        None => advise_runs(&args.dir),
    };
    let names = Vec::from_iter(affected.iter().map(|state| state.folder.as_str())).join(", ");
    Err(Failure::Failed(format!(
        "run {number} was made during an unfinished restore of {names}, so it may have the \
         contents that --overwrite is to replace. To use it anyway, name it with --at {number}. \
         {advice}"
    )))
}

/// Adds each of the buckets with these `names` that the run's file lacks, although the backup has
/// objects of that bucket for this run.
pub fn add_stranded_buckets(
    folder: &Folder,
    run: &mut RunRecord,
    names: &[String],
    notes: &mut Notes,
) -> Result<(), Failure> {
    for name in names {
        if let Some(state) = folder.rebuild_stranded_bucket(run, name).map_err(Failure::failed)? {
            notes.report_omission(format!(
                "bucket {name}: run {} has its objects, but not its settings and permissions. No \
                 key can use a new bucket before `mews bucket allow`",
                run.number
            ));
            run.buckets.push(state);
        }
    }
    Ok(())
}

/// Notes what the runs that have copied these buckets had to leave out, such as the objects of a
/// missing node. No note is needed if the backup knows exactly which versions a run has left out.
/// The comparison of the objects then reports those versions, if the user has selected them.
pub fn note_omissions(folder: &Folder, states: &[&BucketState], notes: &mut Notes) {
    let numbers: BTreeSet<u64> = states.iter().map(|state| state.copied_in_run).collect();
    // If later runs have left a bucket out, the run that has copied the bucket may have expired.
    // Such a run is skipped.
    for run in numbers.into_iter().filter_map(|number| folder.read_run_or_spare(number)) {
        if folder.locates_all_omissions(&run).is_ok_and(|is_located| is_located) {
            continue;
        }
        let gaps = format_count(run.omissions, "gap", "gaps");
        notes.report_omission(format!("run {} is incomplete: it has {gaps}", run.number));
        for text in &run.omission_texts {
            notes.report_omission(format!("run {}: {text}", run.number));
        }
    }
}

/// The sentence with the command for the run in which the bucket `name` was largest. `None` if no
/// run has counted its objects. The last run with that bucket may have none, because S3 deletes
/// only empty buckets.
pub fn advise_largest_run(folder: &Folder, name: &String, args: &RestoreArgs) -> Option<String> {
    let runs = folder.list_runs().ok()?.into_iter();
    let sizes = runs.filter_map(|number| {
        let run = folder.read_run_or_spare(number)?;
        Some((run.buckets.iter().find(|state| state.is_named(name))?.objects?, number))
    });
    let (objects, number) = sizes.max()?;
    let objects = format_count(objects, "object", "objects");
    Some(format!("It was largest in run {number}, with {objects}: {}", args.format_command(number)))
}

/// The sentence that tells the user how to list the runs of the backup in `dir`.
pub fn advise_runs(dir: &Path) -> String {
    format!(
        "See its runs with: mews backup runs {}",
        mews_base::shell::quote(&dir.to_string_lossy())
    )
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use mews_base::date;

    use super::*;

    #[test]
    fn a_run_is_chosen_by_number_time_or_age() {
        let parse = |text| match parse_choice(text) {
            Some(RunChoice::Number(number)) => number.to_string(),
            Some(RunChoice::Before(time)) => date::to_iso8601(time),
            None => "invalid".to_owned(),
        };
        for (text, expected) in [
            ("12", "12"),
            ("2026-12-24", "2026-12-24T23:59:59.999Z"),
            ("2026-12-24 18:00", "2026-12-24T18:00:59.999Z"),
            ("2026-12-24T18:00:05Z", "2026-12-24T18:00:05.999Z"),
            ("2026-12-24T18:00:05+01:00", "2026-12-24T17:00:05.999Z"),
            ("2026-12-24T18:00:05.250Z", "2026-12-24T18:00:05.250Z"),
            ("24.12.2026", "invalid"),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
        assert_matches!(parse_choice("2 days ago"), Some(RunChoice::Before(_)));
    }
}
