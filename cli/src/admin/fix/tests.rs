use std::{assert_matches, time::Instant};

use super::{
    agenda::{Agenda, REPORT_TIME, SETTLE_TIMEOUT, Turn},
    *,
};
use crate::{admin::value::sample, page::Screen};

fn build_problem(id: &str, kind: &str, choices: &[&str]) -> Value {
    let choices = choices.iter().map(|id| {
        let command = format!("mews {id}");
        json!({ "id": id, "kind": id, "label": format!("Do {id}"), "command": command })
    });
    let remedy = json!({
        "problem": id, "kind": kind, "summary": format!("{id} is wrong."), "step": "Look.",
        "question": "What now?", "choices": Vec::from_iter(choices),
    });
    json!({ "code": id, "seen": "Seen.", "advice": "Advice.", "remedy": remedy })
}

fn render_ending(status: Value) -> (String, Option<String>) {
    let show_export = |node: &str| Ok(Output::with_line(Value::Null, format!("Export {node}.")));
    let output = report_problems(&Json::new(status), &show_export).expect("a status");
    output.render(false, Screen::default())
}

/// Presents what is due, and acts on each question. Returns the turns up to the first that presents
/// nothing.
fn take_turns(agenda: &mut Agenda, problems: &[Value], now: Instant) -> String {
    let status = sample(&json!({ "problems": problems }));
    let mut turns = String::new();
    loop {
        match agenda.choose_turn(&status, now) {
            Turn::Present(Cause { remedy, .. }) => {
                agenda.record(remedy, (remedy.kind == RemedyKind::Question).then_some(now));
                turns += &format!("{}, ", remedy.problem);
            }
            Turn::Wait(cause) => return format!("{turns}wait for {}", cause.remedy.problem),
            Turn::Settle => return turns + "settle",
            Turn::End => return turns + "end",
        }
    }
}

#[test]
fn all_questions_come_before_waiting_and_consequences_are_skipped() {
    let mut consequence = build_problem("requests", "wait", &[]);
    consequence["remedy"]["causedBy"] = json!("down");
    let problems = [
        consequence,
        build_problem("copying", "wait", &[]),
        build_problem("down", "question", &["replace"]),
        build_problem("no-fsync", "outside", &[]),
    ];
    let turns = take_turns(&mut Agenda::default(), &problems, Instant::now());
    assert_eq!(turns, "copying, down, wait for copying");
}

#[test]
fn an_answered_question_is_not_asked_again_unless_its_choices_change() {
    let agenda = &mut Agenda::default();
    let now = Instant::now();
    let asked = [build_problem("gap", "question", &["invite"])];
    assert_eq!(take_turns(agenda, &asked, now), "gap, wait for gap");
    assert_eq!(take_turns(agenda, &asked, now), "wait for gap");
    assert_eq!(take_turns(agenda, &asked, now + SETTLE_TIMEOUT), "end");
    let changed = [build_problem("gap", "question", &["grow"])];
    assert_eq!(take_turns(agenda, &changed, now), "gap, wait for gap");
    let invited = [build_problem("gap", "outside", &["invite"])];
    assert_eq!(take_turns(agenda, &invited, now), "gap, end");
}

#[test]
fn silent_daemon_may_be_restarting_only_for_a_minute_after_a_step() {
    let agenda = &mut Agenda::default();
    let now = Instant::now();
    assert!(!agenda.may_cause_restart(now));
    take_turns(agenda, &[build_problem("disk-missing", "question", &["newDisk"])], now);
    assert!(agenda.may_cause_restart(now + REPORT_TIME));
    assert!(!agenda.may_cause_restart(now + SETTLE_TIMEOUT));
}

#[test]
fn run_does_not_end_before_the_consequences_of_its_step_are_known() {
    let agenda = &mut Agenda::default();
    let now = Instant::now();
    assert_eq!(take_turns(agenda, &[], now), "end");
    take_turns(agenda, &[build_problem("fork", "question", &["continue"])], now);
    assert_eq!(take_turns(agenda, &[], now), "settle");
    assert_eq!(take_turns(agenda, &[], now + REPORT_TIME), "end");

    let changing = json!({ "waitingFor": [{ "version": 2 }] });
    let counting = json!({
        "layoutVersion": 2,
        "nodes": [{ "id": "aa", "isUp": true }], "copying": { "unknown": ["aa"] },
    });
    for status in [changing, counting] {
        let answer = sample(&status);
        assert_matches!(agenda.choose_turn(&answer, now + SETTLE_TIMEOUT), Turn::Settle);
        let (text, failure) = render_ending(status);
        assert!(text.starts_with("No problem is known, but a change is under way."), "{text}");
        assert_eq!(failure, None);
    }
}

#[test]
fn report_has_the_command_of_each_choice_and_fails() {
    let problems =
        [build_problem("down", "question", &["replace"]), build_problem("disk", "outside", &[])];
    let (text, failure) = render_ending(json!({ "problems": problems }));
    let expected = "\
down is wrong.
What now?
  - Do replace
      mews replace

disk is wrong.
Look.

Nothing was changed. Run one of these commands, or run `mews fix` in a terminal.
";
    assert_eq!(text, expected);
    assert_eq!(failure.as_deref(), Some("2 problems are left"));
}

#[test]
fn deliberate_problems_are_no_failure() {
    let problems = [build_problem("no-fsync", "outside", &[])];
    let (text, failure) = render_ending(json!({ "problems": problems }));
    assert_eq!(text, "No problem is left.\nBy your choice: no-fsync is wrong.\n");
    assert_eq!(failure, None);
}

#[test]
fn export_is_printed_at_once_if_no_restoration_is_offered() {
    let render_choices = |choices| {
        let mut problem = build_problem("held-rows", "question", choices);
        problem["remedy"]["choices"][0]["nodes"] = json!(["office"]);
        render_ending(json!({ "problems": [problem] })).0
    };
    assert!(render_choices(&["export", "discard"]).contains("Export office."));
    assert!(!render_choices(&["export", "restore"]).contains("Export office."));
}
