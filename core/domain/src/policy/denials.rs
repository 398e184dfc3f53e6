//! Finds policies that do not work as written: denials that name no access key of this store, and
//! conditions on an address that this node does not know.

use std::collections::BTreeSet;

use mews_cluster::{
    effect::PeerError,
    problem::{
        self, Problem, Subject,
        code::{BUCKET_POLICY, UNKNOWN_CLIENT_ADDRESS},
        join_some,
    },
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

#[derive(Default)]
struct PolicyFindings {
    /// The policies that are unreadable or have an ineffective denial.
    problems: Vec<Problem>,
    /// The names of the buckets whose policies use `aws:SourceIp`.
    needing_address: Vec<String>,
}

/// Reports each bucket whose policy is unreadable or has an ineffective denial, and whether this
/// node lacks `trusted_proxies` for a policy. Reads this node's copy only.
pub async fn report_policy_problems(cx: &Cx) {
    // The status is needed most when the database fails.
    let findings = check_policies(cx).await.unwrap_or_else(|error| {
        let seen = format!("Cannot check bucket policies: {error}.");
        let problems = vec![BUCKET_POLICY.report(Subject::Node, seen)];
        PolicyFindings { problems, ..PolicyFindings::default() }
    });
    let PolicyFindings { problems, needing_address } = findings;
    let problems = problems.into_iter().map(|problem| Problem { is_local: true, ..problem });
    problem::report(cx, BUCKET_POLICY, problems).await;
    // Only this node knows its option, so the problem is gossiped.
    let lacks_address = cx.view().config.trusted_proxies.is_none() && !needing_address.is_empty();
    let problem = lacks_address.then(|| {
        let seen = format!(
            "Without trusted_proxies, this node refuses the requests that depend on aws:SourceIp \
             in these buckets: {}.",
            join_some(&needing_address)
        );
        UNKNOWN_CLIENT_ADDRESS.report(Subject::Node, seen)
    });
    problem::report(cx, UNKNOWN_CLIENT_ADDRESS, problem).await;
}

async fn check_policies(cx: &Cx) -> Result<PolicyFindings, PeerError> {
    let mut problems = Vec::new();
    let mut needing_address = Vec::new();
    let mut more = 0;
    let mut pager = Pager::local(cx, Table::Bucket, key::ALL).limit(quorum::FULL_COPY_PAGE);
    while let Some(rows) = pager.next_page().await? {
        for (id, value) in &rows {
            // The status reports damaged rows by themselves.
            let Ok(row) = table::decode::<BucketRow>(Table::Bucket, value) else { continue };
            let Some(text) = row.policy.value.as_ref().filter(|_| !row.deleted) else { continue };
            let name = row.global_aliases().next().map_or_else(|| hex::encode(id), str::to_owned);
            let parsed = BucketPolicy::parse(text, |_| true);
            if parsed.as_ref().is_ok_and(|policy| policy.refers_to(ConditionKey::is_source_ip)) {
                needing_address.push(name.clone());
            }
            let fault = match parsed {
                Ok(policy) => find_ineffective_deny(cx, &policy, RowSource::Local).await?,
                Err(error) => Some(format!("it cannot be read, so it denies everything: {error}")),
            };
            let Some(fault) = fault else { continue };
            if problems.len() + 1 == problem::REPORTED_MAX {
                more += 1;
                continue;
            }
            let seen = format!("Check the policy of bucket {name}: {fault}.");
            let problem = BUCKET_POLICY.report(Subject::Bucket(name), seen);
            problems.push(problem.since(row.policy.at.wall()));
        }
    }
    if more > 0 {
        let seen = format!("Further buckets with such a policy: {more}.");
        problems.push(BUCKET_POLICY.report(Subject::Cluster, seen));
    }
    Ok(PolicyFindings { problems, needing_address })
}
