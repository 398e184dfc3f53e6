//! Finds denials that have no effect, because they name no access key of this store.

use std::collections::BTreeSet;

use mews_cluster::{
    effect::PeerError,
    problem::{self, Problem, Subject, code::BUCKET_POLICY},
    quorum,
    task::Cx,
};
use mews_store::{
    Table,
    table::{self, access::BucketRow, key},
};

use super::{BucketPolicy, ConditionKey, Effect, Principals, key::access_key_arn};
use crate::{bucket::find::RowSource, key::OPERATOR_ID, pager::Pager};

const REMEDY: &str = "name an access key by its ID, as arn:aws:iam:::user/ID";

#[derive(Default)]
struct DeniedPrincipals {
    /// Names that may be IDs of access keys.
    keys: BTreeSet<String>,
    /// Names that cannot be IDs of access keys.
    foreign: Vec<String>,
}

fn list_denied(policy: &BucketPolicy) -> DeniedPrincipals {
    let mut denied = DeniedPrincipals::default();
    for statement in &policy.statements {
        let is_denial = statement.effect == Effect::Deny;
        if is_denial && let (false, Principals::Named { keys, foreign }) = &statement.principals {
            denied.keys.extend(keys.iter().cloned());
            denied.foreign.extend(foreign.iter().cloned());
            if keys.is_empty() && foreign.is_empty() {
                denied.foreign.push("an empty list".to_owned());
            }
        }
        for condition in &statement.conditions {
            for name in condition.list_senders(is_denial) {
                if *condition.key() == ConditionKey::Username {
                    denied.keys.insert(name);
                } else if let Some(key) = name.strip_prefix(&access_key_arn("")) {
                    denied.keys.insert(key.to_owned());
                } else {
                    denied.foreign.push(name);
                }
            }
        }
    }
    denied
}

/// Describes a denial of an unknown principal, if any. A deleted key counts as known: its ID is
/// never used again.
pub async fn find_ineffective_deny(
    cx: &Cx,
    policy: &BucketPolicy,
    source: RowSource,
) -> Result<Option<String>, PeerError> {
    let DeniedPrincipals { mut keys, mut foreign } = list_denied(policy);
    keys.remove(OPERATOR_ID);
    if foreign.is_empty() && !keys.is_empty() {
        let row_keys = keys.iter().map(|id| (Table::AccessKey, id.as_bytes().to_vec())).collect();
        let rows = source.get_all(cx, row_keys).await?;
        foreign
            .extend(keys.into_iter().zip(rows).filter(|(_, row)| row.is_none()).map(|(id, _)| id));
    }
    Ok(foreign
        .first()
        .map(|name| format!("it denies access to {name}, which matches no access key; {REMEDY}")))
}

/// Reports each bucket whose policy is unreadable or has an ineffective denial. Reads this node's
/// copy only.
pub async fn report_policy_problems(cx: &Cx) {
    // The status is needed most when the database fails.
    let problems = list_policy_problems(cx).await.unwrap_or_else(|error| {
        let seen = format!("Cannot check bucket policies: {error}.");
        vec![BUCKET_POLICY.report(Subject::Node, seen)]
    });
    let problems = problems.into_iter().map(|problem| Problem { is_local: true, ..problem });
    problem::report(cx, BUCKET_POLICY, problems).await;
}

async fn list_policy_problems(cx: &Cx) -> Result<Vec<Problem>, PeerError> {
    let mut problems = Vec::new();
    let mut more = 0;
    let mut pager = Pager::local(cx, Table::Bucket, key::ALL).limit(quorum::FULL_COPY_PAGE);
    while let Some(rows) = pager.next_page().await? {
        for (id, value) in &rows {
            // The status reports damaged rows by themselves.
            let Ok(row) = table::decode::<BucketRow>(Table::Bucket, value) else { continue };
            let Some(text) = row.policy.value.as_ref().filter(|_| !row.deleted) else { continue };
            let fault = match BucketPolicy::parse(text, |_| true) {
                Ok(policy) => find_ineffective_deny(cx, &policy, RowSource::Local).await?,
                Err(error) => Some(format!("it cannot be read, so it denies everything: {error}")),
            };
            let Some(fault) = fault else { continue };
            if problems.len() + 1 == problem::REPORTED_MAX {
                more += 1;
                continue;
            }
            let name = row.global_aliases().next().map_or_else(|| hex::encode(id), str::to_owned);
            let seen = format!("Check the policy of bucket {name}: {fault}.");
            let problem = BUCKET_POLICY.report(Subject::Bucket(name), seen);
            problems.push(problem.since(row.policy.at.wall()));
        }
    }
    if more > 0 {
        let seen = format!("Further buckets with such a policy: {more}.");
        problems.push(BUCKET_POLICY.report(Subject::Cluster, seen));
    }
    Ok(problems)
}
