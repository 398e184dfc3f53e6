//! The IDs and names by which metrics identify nodes, buckets and access keys.

use mews_base::id::NodeId;
use mews_cluster::{
    node::{status::Status, turnover::QuotaHolder},
    problem::Problem,
};
use mews_domain::quota::findings::{QuotaFindings, parse_holder};

#[derive(Debug, Default)]
pub(super) struct Labels {
    /// Only readers with a token may learn names.
    pub shows_names: bool,
    /// They supply the ID of the bucket or key that a quota problem is about.
    pub quota_findings: QuotaFindings,
}

impl Labels {
    pub(super) fn show_name<'a>(&self, name: &'a str) -> &'a str {
        if self.shows_names { name } else { "" }
    }

    pub(super) fn identify_node(&self, status: &Status, id: NodeId) -> [String; 2] {
        let name = status.find_node(id).and_then(|node| node.hostname.as_deref());
        [id.to_string(), self.show_name(name.unwrap_or_default()).to_owned()]
    }

    /// The ID and the name of the problem's node, or of the bucket or key whose quota it concerns.
    /// Both are empty for other problems, whose subjects could create any number of series.
    pub(super) fn identify_problem(&self, status: &Status, problem: &Problem) -> [String; 2] {
        if let Some(id) = problem.node {
            return self.identify_node(status, id);
        }
        let found = self.quota_findings.iter().find_map(|(holder, finding)| {
            let holder = parse_holder(holder)?;
            let own = finding.to_problem(&holder)?;
            (own.code == problem.code && own.subject == problem.subject)
                .then_some((holder, finding))
        });
        found.map_or_default(|(holder, finding)| {
            let id = match holder {
                QuotaHolder::Bucket(id) => id.to_string(),
                QuotaHolder::Key(id) => id,
            };
            [id, self.show_name(&finding.name).to_owned()]
        })
    }
}
