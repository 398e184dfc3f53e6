//! Finds the problems that several nodes have in common, so that `mews status` states them once.

use mews_admin_api::{
    api::{GetClusterStatusResponse, NodeResp},
    node_names::NodeNames,
};

use super::{
    status::{Cause, list_causes},
    value::shorten_id,
};

pub(super) struct CauseGroup<'a> {
    pub first: Cause<'a>,
    /// The names of the further nodes with this problem.
    pub other_nodes: Vec<String>,
}

/// The worst group comes first. Within a group, the order is that of `nodes`.
pub(super) fn group_causes<'a>(
    status: &'a GetClusterStatusResponse,
    nodes: &[&NodeResp],
    names: &NodeNames,
) -> Vec<CauseGroup<'a>> {
    let mut groups: Vec<Vec<Cause<'a>>> = Vec::new();
    for cause in list_causes(status) {
        match groups.iter_mut().find(|group| differ_only_in_node(names, group[0], cause)) {
            Some(group) => group.push(cause),
            None => groups.push(vec![cause]),
        }
    }
    let finish_group = |mut group: Vec<Cause<'a>>| {
        group.sort_by_key(|cause| nodes.iter().position(|it| Some(&*it.id) == find_node(*cause)));
        let others = group[1..].iter().copied().filter_map(find_node);
        CauseGroup { first: group[0], other_nodes: others.map(|id| names.get(id)).collect() }
    };
    groups.into_iter().map(finish_group).collect()
}

fn find_node(cause: Cause<'_>) -> Option<&str> {
    cause.problem.subject.node.as_deref()
}

/// Compares the texts, because one code may stand for different disks, figures and steps.
fn differ_only_in_node(names: &NodeNames, a: Cause<'_>, b: Cause<'_>) -> bool {
    let Some((one, other)) = find_node(a).zip(find_node(b)) else { return false };
    if one == other || a.problem.code != b.problem.code {
        return false;
    }
    // Both names in both texts, because a name may also be an ordinary word.
    let labels = [names.get(one), names.get(other), shorten_id(one), shorten_id(other)];
    let reduce_text = |text: &str| {
        labels.iter().fold(remove_downtime(text), |text, label| remove_word(&text, label))
    };
    reduce_text(&a.remedy.summary) == reduce_text(&b.remedy.summary)
        && reduce_text(&a.remedy.step) == reduce_text(&b.remedy.step)
}

/// Nodes that fail together were last seen at different times. The table of nodes has these.
fn remove_downtime(text: &str) -> String {
    let Some((node, rest)) = text.split_once(" has been unreachable for ") else {
        return text.to_owned();
    };
    format!("{node} is unreachable{}", rest.trim_start_matches(|it| it != '.'))
}

/// Leaves the word where it is a part of a longer word or of a path.
fn remove_word(text: &str, word: &str) -> String {
    let continues_word = |it: char| it.is_alphanumeric() || "-_/".contains(it);
    let mut rest = text.to_owned();
    for (start, _) in text.rmatch_indices(word) {
        let end = start + word.len();
        if !text[..start].ends_with(continues_word) && !text[end..].starts_with(continues_word) {
            rest.replace_range(start..end, "");
        }
    }
    rest
}
