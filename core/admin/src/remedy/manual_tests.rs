//! Checks the texts of the table of problems, and makes its page of the manual.

use mews_cluster::problem::{Code, Question, Way, code};

use super::question::list_texts;

const HEAD: &str = "\
# Problems

`mews status` shows each problem with its next step. If the step depends on facts that only you know, `mews fix` asks you a [question](#questions).

| severity | effect |
|---|---|
| warning | The cluster stays healthy. |
| error | The cluster is degraded. |
| critical | Data is lost, or may be out of reach. |

For scripts, `mews status --json` lists the problems under `problems`, each with its code, severity, subject, remedy and the time when it began.
If Mews has not stored that time, it gives the time when a running node first saw the problem. The metric `mews_problems` counts the problems.

A weakness that you accept in `mews fix` moves to `acceptedProblems`, and causes no alert until it gets worse.

## Codes

A code never changes, but later releases add more.

| code | severity | meaning | next step |
|---|---|---|---|
";

const QUESTIONS_HEAD: &str = "
## Questions

`mews fix` offers only the answers that are possible at the moment.
";

/// A question of `mews fix` with its answers. Several problems may share one.
#[derive(PartialEq)]
struct Dialogue {
    question: &'static str,
    answers: Vec<&'static str>,
}

fn find_dialogue(code: &Code) -> Option<Dialogue> {
    let Way::Ask(question, _) = code.way else { return None };
    let (question, answers) = list_texts(question);
    let answers = answers.into_iter().map(|(_, label)| label).collect();
    Some(Dialogue { question, answers })
}

/// Each dialogue once, in the order of the table.
fn list_dialogues() -> Vec<Dialogue> {
    let mut dialogues = Vec::new();
    for dialogue in code::ALL.iter().filter_map(find_dialogue) {
        if !dialogues.contains(&dialogue) {
            dialogues.push(dialogue);
        }
    }
    dialogues
}

fn fill_placeholders(text: &str) -> String {
    text.replace("{node}", "NODE").replace("{name}", "ID").replace("{copies}", "N copies")
}

/// The number keeps two questions with the same words apart.
fn format_title(number: usize, dialogue: &Dialogue) -> String {
    format!("{number}. {}", fill_placeholders(dialogue.question))
}

fn format_link(dialogue: &Dialogue, dialogues: &[Dialogue]) -> String {
    let number = 1 + dialogues.iter().position(|it| it == dialogue).expect("a listed dialogue");
    let mut anchor = format_title(number, dialogue).to_lowercase().replace(' ', "-");
    anchor.retain(|letter| letter.is_alphanumeric() || letter == '-');
    format!("[question {number}](#{anchor})")
}

fn format_row(code: &Code, dialogues: &[Dialogue]) -> String {
    let link = find_dialogue(code).map(|it| format_link(&it, dialogues)).unwrap_or_default();
    let step = match code.way {
        Way::Wait(step) => format!("Wait. {step}"),
        Way::Outside(step) | Way::Restart(step) | Way::ByFinder(step) => step.to_owned(),
        Way::Ask(Question::MachineOrWait, step) => format!("{step} If a node is down, see {link}."),
        Way::Ask(_, step) => format!("{step} See {link}."),
    };
    let step = fill_placeholders(&step);
    format!("| `{}` | {} | {} | {step} |\n", code.name, code.severity.name(), code.meaning)
}

fn format_section(number: usize, dialogue: &Dialogue) -> String {
    let asking = code::ALL.iter().filter(|code| find_dialogue(code).as_ref() == Some(dialogue));
    let names: Vec<String> = asking.map(|code| format!("`{}`", code.name)).collect();
    let title = format_title(number, dialogue);
    let answers = fill_placeholders(&dialogue.answers.join("\n* "));
    format!("\n### {title}\n\nAsked for {}. The answers are:\n\n* {answers}\n", names.join(", "))
}

#[test]
fn the_manual_has_the_remedy_of_each_code() {
    let dialogues = list_dialogues();
    let mut page = HEAD.to_owned();
    for code in code::ALL {
        page.push_str(&format_row(code, &dialogues));
    }
    page.push_str(QUESTIONS_HEAD);
    for (index, dialogue) in dialogues.iter().enumerate() {
        page.push_str(&format_section(index + 1, dialogue));
    }
    mews_golden::check("core/docs/problems.md", &page);
}

#[test]
fn remedies_use_no_term_of_the_architecture() {
    let terms = "layout role staged partition shard replica quorum drain row block fork level \
                 worker held keyring";
    for code in code::ALL {
        let mut texts = vec![code.summary.unwrap_or_default(), code.way.step()];
        if let Some(dialogue) = find_dialogue(code) {
            texts.push(dialogue.question);
            texts.extend(dialogue.answers);
        }
        let text = texts.join(" ").to_lowercase();
        let mut words = text.split(|c: char| !c.is_alphabetic());
        let found = words.find(|word| terms.split(' ').any(|term| word.starts_with(term)));
        assert_eq!(found, None, "{}: {text}", code.name);
    }
}
