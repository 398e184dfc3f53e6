//! Tells why deleted data is kept for longer than the setting `undo` says.

use mews_admin_api::{
    api::{GetClusterStatusResponse, UndoPauseResp},
    node_names::NodeNames,
};

use crate::admin::value::format_time;

/// The sentences for the status, and for the plan of a shorter undo. `None` while data expires.
pub fn describe_pause(status: &GetClusterStatusResponse) -> Option<String> {
    let undo = status.undo.as_ref()?;
    let pause = undo.pause.as_ref().map(|pause| describe_doubt(status, pause));
    if undo.recovering_nodes.is_empty() {
        return pause;
    }
    let names = NodeNames::from_answer(status);
    let nodes: Vec<String> = undo.recovering_nodes.iter().map(|id| names.get(id)).collect();
    let end = format!("until the recovery of {} has ended", nodes.join(", "));
    Some(match pause {
        Some(pause) => format!("{pause} It is also kept {end}."),
        None => format!("Deleted data is kept {end}."),
    })
}

fn describe_doubt(status: &GetClusterStatusResponse, pause: &UndoPauseResp) -> String {
    let end = match &pause.until {
        Some(until) => format!("until {}", format_time(until)),
        None => "for now".to_owned(),
    };
    let period = match &pause.problem {
        None => {
            "until a day after data has been checked, following a loss or a recovery".to_owned()
        }
        Some(code) if status.problems.iter().any(|problem| problem.code == *code) => {
            format!("while data is in doubt ({code}), and for a day afterwards")
        }
        Some(code) => format!("{end} because data was in doubt ({code})"),
    };
    format!("Deleted data is kept {period}.")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::value::sample;

    #[test]
    fn status_says_until_when_deleted_data_is_kept_and_why() {
        let until = "2026-03-02T03:00:00.000Z";
        for (undo, line) in [
            (
                json!({ "pause": { "until": until, "problem": "data-loss" } }),
                "while data is in doubt (data-loss), and for a day afterwards.",
            ),
            (
                json!({ "pause": { "until": until, "problem": "held-rows" } }),
                "until 2026-03-02T03:00:00Z because data was in doubt (held-rows).",
            ),
            (
                json!({ "pause": { "problem": "held-rows" } }),
                "for now because data was in doubt (held-rows).",
            ),
            (json!({ "recoveringNodes": ["aa"] }), "until the recovery of attic has ended."),
            (
                json!({ "pause": { "until": until }, "recoveringNodes": ["aa"] }),
                "until a day after data has been checked, following a loss or a recovery. It is \
                 also kept until the recovery of attic has ended.",
            ),
        ] {
            let nodes = json!([{ "id": "aa", "hostname": "attic", "displayName": "attic" }]);
            let problems = json!([{ "code": "data-loss" }]);
            let status = sample(&json!({ "nodes": nodes, "problems": problems, "undo": undo }));
            assert_eq!(describe_pause(&status), Some(format!("Deleted data is kept {line}")));
        }
        assert_eq!(describe_pause(&sample(&json!({ "undo": {} }))), None);
    }
}
