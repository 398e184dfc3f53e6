//! The health in a sentence: what works, with how many copies, and a short cause. The problems have
//! the details.

use std::collections::BTreeMap;

use mews_admin_api::{
    api::{GetClusterHealthResponse, SurvivalResp},
    node_names::NodeNames,
};
use mews_base::{id::NodeId, plural::format_count, span::format_seconds};
use mews_cluster::{
    node::{
        copies::Availability,
        status::{NodeStatus, Status, survival::Survival},
    },
    placement::layout::Layout,
    problem::{Problem, Severity, Subject, code, disk::format_disk, format_ids, join_some},
};
use mews_store::block::status::DiskState;

use super::neighbours::find_neighbours;

const WORKING: &str = "Everything works";

/// A judged health, and the findings from which it follows.
pub(super) struct Findings<'a> {
    pub status: &'a Status,
    pub availability: Availability,
    pub problems: &'a [Problem],
    pub health: &'a GetClusterHealthResponse,
    /// Only of a healthy cluster.
    pub survival: Option<&'a Survival>,
}

impl Findings<'_> {
    pub(super) fn describe(&self) -> String {
        let split = match self.status.fork {
            Some(_) => "The cluster has split into groups that run separately. In this group: ",
            None => "",
        };
        let backups = match &self.list_overdue_backups()[..] {
            [] => String::new(),
            [name] => format!(" The backup {name} is overdue."),
            names => format!(" The backups {} are overdue.", join_some(names)),
        };
        let refusals = match &self.list_refusing_quotas()[..] {
            [] => String::new(),
            [name] => format!(" The quota of {name} refuses uploads."),
            names => format!(" The quotas of {} refuse uploads.", join_some(names)),
        };
        format!("{split}{}.{backups}{refusals}", self.describe_objects())
    }

    /// Includes accepted ones, because their uploads fail all the same.
    fn list_refusing_quotas(&self) -> Vec<String> {
        let refusing = self.status.quota_problems.iter().filter(|it| it.is(code::QUOTA_FULL));
        let subjects = refusing.map(|problem| problem.subject.describe());
        subjects.map(|(kind, name)| format!("the {kind} {}", name.unwrap_or_default())).collect()
    }

    fn describe_objects(&self) -> String {
        let Some(layout) = self.status.lineage.current() else {
            return "The cluster cannot store data yet".to_owned();
        };
        if let (Some(survival), Some(verdict)) = (self.survival, &self.health.survival) {
            let neighbours = find_neighbours(self.status, layout).filter(|_| verdict.zones > 1);
            let safe = match neighbours {
                Some(_) => "Everything is safe if the zones fail independently",
                None => "Everything is safe",
            };
            let mut text = describe_healthy(layout, survival, verdict, safe);
            if let Some(nodes) = neighbours {
                let names = format_ids(&nodes);
                text += &format!(
                    ". The nodes {names} seem to be in one place, so they may fail together"
                );
            }
            return NodeNames::from_status(self.status).replace_ids(&text);
        }
        let wanted = usize::from(self.status.lineage.wanted_copies());
        let (state, caveat) = match self.describe_outage() {
            Some(outage) => (outage, ""),
            None => {
                let (copies, caveat) = self.describe_copies(wanted);
                (format!("{}, {copies}", self.describe_service()), caveat)
            }
        };
        let causes = join_some(&self.list_causes());
        let sentence = match (self.describe_need(), causes.is_empty()) {
            (None, true) => state,
            (None, false) => format!("{state}: {causes}"),
            (Some(need), true) => format!("{state}: {need}"),
            (Some(need), false) => format!("{state}: {need}, but {causes}"),
        };
        sentence + caveat
    }

    /// `None` if all objects can be read and written.
    fn describe_outage(&self) -> Option<String> {
        let Availability { partitions: all, with_read_quorum, readable, writable, .. } =
            self.availability;
        if with_read_quorum == 0 {
            return Some("Nothing can be read or written".to_owned());
        }
        // No node that is away can have these blocks.
        let has_lost_blocks =
            self.health.blocks_failed > 0 && self.availability.fully_reached == all;
        let reads = if with_read_quorum < all || self.health.nodes_with_unreadable_data > 0 {
            Some("Some objects cannot be read")
        } else {
            (readable < all || has_lost_blocks).then_some("Some objects may be unreadable")
        };
        match (reads, writable) {
            (reads, _) if writable == all => reads.map(str::to_owned),
            (None, 0) => Some("Objects can be read, but not written".to_owned()),
            (None, _) => Some("Objects can be read, but some cannot be written".to_owned()),
            (Some(reads), 0) => Some(format!("{reads}, and none can be written")),
            (Some(reads), _) => Some(format!("{reads}, and some cannot be written")),
        }
    }

    /// For a cluster whose objects can be read and written.
    fn describe_service(&self) -> &'static str {
        if !self.availability.can_change_buckets {
            "Buckets and keys cannot be changed, but objects can be read and written"
        } else if self.health.failed_requests > 0 {
            "Objects can be read and written"
        } else {
            WORKING
        }
    }

    /// A part of the first sentence, and a further sentence if the number in that part is not
    /// proven.
    fn describe_copies(&self, wanted: usize) -> (String, &'static str) {
        let (proven, most) = self.availability.complete_copies;
        let expected = self.availability.expected_copies.min(wanted);
        let checking = "and the copies are being checked";
        let all = format_count(wanted, "copy", "copies");
        if proven >= wanted {
            let is_checking = self.health.nodes_catching_up > 0;
            return (if is_checking { checking.to_owned() } else { format!("with {all}") }, "");
        }
        let some = if most > proven { "some objects " } else { "" };
        match (proven, expected.saturating_sub(proven)) {
            (0, 0) => (checking.to_owned(), ""),
            (_, 0) => (format!("{some}with {proven} of {all}"), ""),
            // So low a number of proven copies would read as a loss.
            (0 | 1, _) if expected == wanted => (checking.to_owned(), ""),
            (0, 1) => (
                format!("with 1 of {all}"),
                ". The remaining copy is being checked and may lack recent writes",
            ),
            (0 | 1, _) => (
                format!("with {expected} of {all}"),
                ". The remaining copies are being checked and may lack recent writes",
            ),
            (_, more) => {
                (format!("{some}with {proven} of {all}, and {more} more being checked"), "")
            }
        }
    }

    /// The missing quorum. It is a number of the cluster's nodes only if each of them has a copy of
    /// everything.
    fn describe_need(&self) -> Option<String> {
        let lineage = &self.status.lineage;
        let layout = lineage.current().filter(|_| lineage.active().count() == 1)?;
        let nodes = lineage.storage(layout).count();
        let copies = usize::from(layout.parameters.replication);
        if self.availability.with_quorum > 0 || nodes < 2 || layout.storage.len() != copies {
            return None;
        }
        let quorums = self.status.consistency.quorums(nodes, copies);
        let can_read = self.availability.with_read_quorum > 0;
        let needed = if can_read { quorums.write } else { quorums.read };
        Some(format!("that needs {needed} of {nodes} nodes"))
    }

    /// The zones with several storage nodes, all of which are down.
    fn find_dead_zones(&self) -> BTreeMap<String, Vec<NodeId>> {
        let status = self.status;
        let mut zones: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for id in status.list_storage_nodes() {
            if let Some((_, role)) = status.lineage.find_last_role(id) {
                zones.entry(role.zone.clone()).or_default().push(id);
            }
        }
        let is_down = |id: &NodeId| {
            status.find_node(*id).is_none_or(|node| !node.up && !status.is_kept_apart(node))
        };
        zones.retain(|_, nodes| nodes.len() > 1 && nodes.iter().all(is_down));
        zones
    }

    /// At most one for each storage node, the absent ones first.
    fn list_causes(&self) -> Vec<String> {
        let status = self.status;
        let names = NodeNames::from_status(status);
        let mut down = Vec::new();
        let mut others = Vec::new();
        let dead_zones = self.find_dead_zones();
        for id in status.list_storage_nodes() {
            if dead_zones.values().any(|nodes| nodes.contains(&id)) {
                continue;
            }
            let name = names.get(&id.to_string());
            match status.nodes.iter().find(|node| node.id == id) {
                Some(node) if status.is_kept_apart(node) => {
                    others.push(format!("{name} is refused"));
                }
                Some(node) if node.up => others.extend(self.find_cause(node, &name)),
                absent => down.push((name, absent.and_then(|node| node.last_seen))),
            }
        }
        let down = match &down[..] {
            [] => None,
            [(name, None)] => Some(format!("{name} is down")),
            [(name, Some(seen))] => {
                let seconds = status.now.wall.0.saturating_sub(seen.0) / 1000;
                Some(format!("{name} has been down for {}", format_seconds(seconds)))
            }
            [(one, _), (other, _)] => Some(format!("{one} and {other} are down")),
            many if dead_zones.is_empty() => Some(format!("{} nodes are down", many.len())),
            many => Some(format!("{} other nodes are down", many.len())),
        };
        let zones = dead_zones
            .iter()
            .map(|(zone, nodes)| format!("the zone {zone} is down ({} nodes)", nodes.len()));
        let failed = self.health.failed_requests;
        let requests = format_count(failed, "recent request", "recent requests");
        let requests = (failed > 0).then(|| format!("{requests} failed"));
        zones.chain(down).chain(others).chain(requests).collect()
    }

    /// The worst trouble of a node that is up.
    fn find_cause(&self, node: &NodeStatus, name: &str) -> Option<String> {
        let missing = node.missing.unwrap_or_default();
        let is_serious = |it: &Problem| it.node == Some(node.id) && it.severity >= Severity::Error;
        if let Some(disk) = node.disks.iter().find(|disk| disk.state != DiskState::Ok) {
            Some(format!("the {} is {}", format_disk(name, disk), disk.state.name()))
        } else if node.has_used_up_space(false) || node.has_used_up_space(true) {
            Some(format!("a disk on {name} is full"))
        } else if missing.failed == 0 && (node.recovering || missing.queued > 0) {
            Some(format!("{name} is catching up"))
        } else {
            // Failed requests are counted for all nodes together.
            let mut problems = self.problems.iter().filter(|it| !it.is(code::FAILED_REQUESTS));
            problems.any(is_serious).then(|| format!("{name} has a problem"))
        }
    }

    fn list_overdue_backups(&self) -> Vec<String> {
        let own = self.status.nodes.iter().filter(|node| node.id == self.status.node);
        let problems = own.flat_map(|node| &node.problems);
        let overdue = problems.filter(|it| it.is(code::BACKUP_OVERDUE)).filter_map(|problem| {
            if let Subject::Backup(name) = &problem.subject { Some(name.clone()) } else { None }
        });
        overdue.collect()
    }
}

/// Says which failures a healthy cluster survives, and which it does not.
fn describe_healthy(
    layout: &Layout,
    survival: &Survival,
    verdict: &SurvivalResp,
    safe: &str,
) -> String {
    let copies = layout.parameters.replication;
    if copies == 1 {
        let place = match layout.storage.len() {
            1 => "1 node".to_owned(),
            nodes => format!("1 of {nodes} nodes"),
        };
        return format!("{WORKING}. Each object has 1 copy, on {place}");
    }
    let mut needed = survival.needed_for_objects.clone();
    let mut place = format!("in {}", format_count(verdict.zones, "zone", "zones"));
    if let [only] = Vec::from_iter(layout.list_storage_zones())[..] {
        place = format!("all in the zone {only}");
        needed.zones.retain(|zone| zone != only);
    }
    let state = if verdict.is_safe {
        safe.to_owned()
    } else if needed.is_empty() {
        WORKING.to_owned()
    } else {
        format!("{WORKING}, but not without {}", needed.format_alternatives())
    };
    let promise = if survival.needed_for_objects.is_empty() {
        ", and any one of them may fail"
    } else if needed.nodes.is_empty() {
        ", and any one node may fail"
    } else {
        ""
    };
    let mut text = format!("{state}. Each object has {copies} copies, {place}{promise}");
    if !survival.needed_for_buckets.is_empty() {
        let names = survival.needed_for_buckets.format_alternatives();
        text += &format!(". Without {names}, buckets and keys cannot be changed");
    }
    if !survival.cut_off_nodes.is_empty() {
        let names = format_ids(&survival.cut_off_nodes);
        text += &format!(". Requests to {names} fail for lack of connections to other nodes");
    }
    text
}
