//! Checks the texts of the table of problems, and makes its page of the manual.

use mews_cluster::problem::{Code, Question, Way, code};

use super::question::list_texts;

const HEAD: &str = "\
# Problems

`mews status` shows each problem with its next step, and `mews fix` asks the questions. `mews status --json` has the code, severity, subject, beginning
and remedy of each under `problems`, and the metric `mews_problems` counts them. Codes never change; later releases add more.

A `warning` leaves the cluster healthy. An `error` degrades it. With a `critical` problem, data is lost or may be out of reach.
A weakness that you accept in `mews fix` moves to `acceptedProblems`, and causes no alert until it gets worse.
The beginning is a stored time, or else when a running node first saw the problem.

| code | severity | meaning | remedy |
|---|---|---|---|
";

fn describe_way(way: Way) -> String {
    let text = match way {
        Way::Wait(step) => format!("It ends by itself. {step}"),
        Way::Outside(step) | Way::Restart(step) | Way::ByFinder(step) => step.to_owned(),
        Way::Ask(question, step) => {
            let (text, answers) = list_texts(question);
            let labels: Vec<&str> = answers.into_iter().map(|(_, label)| label).collect();
            let asks = match question {
                Question::MachineOrWait => "If a node is down, `mews fix` asks",
                _ => "The question is",
            };
            format!("{step} {asks}: *{text}* {}.", labels.join(" / "))
        }
    };
    text.replace("{node}", "NODE").replace("{name}", "ID").replace("{copies}", "N copies")
}

#[test]
fn the_manual_has_the_remedy_of_each_code() {
    let rows = code::ALL.iter().map(|Code { name, severity, meaning, way, .. }| {
        format!("| `{name}` | {} | {meaning} | {} |\n", severity.name(), describe_way(*way))
    });
    mews_golden::check("core/docs/problems.md", &(HEAD.to_owned() + &rows.collect::<String>()));
}

#[test]
fn remedies_use_no_term_of_the_architecture() {
    let terms = "layout role staged partition shard replica quorum drain row block fork level \
                 worker held keyring";
    for code in code::ALL {
        let text = format!("{} {}", code.summary.unwrap_or_default(), describe_way(code.way));
        let text = text.to_lowercase();
        let mut words = text.split(|c: char| !c.is_alphabetic());
        let found = words.find(|word| terms.split(' ').any(|term| word.starts_with(term)));
        assert_eq!(found, None, "{}: {text}", code.name);
    }
}
