//! The problems of quotas, from the findings of the job `quotas`.

use mews_cluster::{
    node::{control, status::Status, turnover::QuotaHolder},
    task::Cx,
};
use mews_domain::quota::findings::{FINDINGS, parse_holder};

use crate::accepted::read_for_status;

pub(super) async fn add_problems(cx: &Cx, status: &mut Status) {
    for (name, finding) in read_for_status(cx, &FINDINGS).await {
        let problem = parse_holder(&name).and_then(|holder| finding.to_problem(&holder));
        status.quota_problems.extend(problem);
    }
}

/// Has a quota measured that the operator has just set.
pub(super) async fn note_change(cx: &Cx, holder: QuotaHolder) {
    cx.ask(control::NoteQuota { holder, refused_bytes: None }).await;
}
