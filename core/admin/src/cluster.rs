//! Calls about the cluster and its nodes.

use std::time::Duration;

use mews_admin_api::{
    advice,
    api::{self, NodeRequest},
    node_names::NodeNames,
};
use mews_base::secret::hide_secrets;
use mews_base::{date, id::NodeId, level::Level};
use mews_cluster::{
    node::{
        Contact, control,
        copies::Availability,
        gossip::Space,
        status::{ContactStatus, CopyProgress, NodeStatus, Status},
    },
    placement::layout::Role,
    problem::{Problem, Severity, code},
    task::{ChangeProgress, Cx, Reason},
    view::Consistency,
};
use mews_domain::policy::denials;
use mews_job::snapshot::wants_daily_holds;

use crate::{backup, disk, error::AdminError, layout::describe_wait, remedy, replaced, zones};

/// How long a change may take to reach the disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long ConnectClusterNodes waits for answers of nodes. Known failures are reported at once.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn read_status(cx: &Cx) -> Status {
    let mut status = cx.ask(control::ReadStatus).await;
    replaced::hide_replaced_nodes(&mut status);
    status
}

/// The status once all changes until now are on disk, so that a crash after the response does not
/// lose them.
pub(super) async fn wait_for_save(cx: &Cx) -> Result<Status, AdminError> {
    cx.note_progress(ChangeProgress::Applied);
    let begun = cx.now().mono;
    let mut wanted = None;
    loop {
        let status = read_status(cx).await;
        if status.last_save >= *wanted.get_or_insert(status.pending_save) {
            return Ok(status);
        }
        if cx.now().mono.since(begun) > SAVE_TIMEOUT {
            let message =
                "the change is applied, but cannot be saved on the disk of this node; see its log";
            return Err(AdminError::internal(message));
        }
        cx.sleep(Duration::from_millis(5), Reason("the layout is being saved")).await;
    }
}

pub(super) fn parse_node_id(text: &str) -> Result<NodeId, AdminError> {
    let id = NodeId::from_hex(text);
    id.ok_or_else(|| {
        AdminError::invalid(format!("invalid node ID `{text}`: expected 64 hexadecimal digits"))
    })
}

/// The answer of GetClusterStatus, after a check of the bucket policies, keys and tokens: one may
/// just have been corrected.
pub(super) async fn get_status_with_policies(
    cx: &Cx,
) -> Result<api::GetClusterStatusResponse, AdminError> {
    denials::report_policy_problems(cx).await;
    mews_domain::expiry::report_expiries(cx).await;
    let (status, reports) = backup::read_status_with_backups(cx).await?;
    let backups = backup::describe_backups(&reports, status.now.wall);
    let has_alert_target = crate::alert::has_target(cx, &status).await;
    let mut answer =
        api::GetClusterStatusResponse { backups, has_alert_target, ..get_status(&status) };
    if let Some(undo) = &mut answer.undo {
        let has_reach = undo.since.is_some() || undo.trash_since.is_some();
        let tuning = cx.view().config.tuning;
        undo.is_off = !has_reach && !wants_daily_holds(tuning);
        if let Some(lifetime) = tuning.trash_lifetime() {
            undo.former_holders = crate::undo::date_former_holders(&status, lifetime);
            answer.advice = advice::describe_status(&answer);
        }
    }
    remedy::offer_restores(&mut answer);
    Ok(answer)
}

/// The `kind` of a node's problem in the API. It is the code, except for these four documented
/// names.
fn name_problem_kind(problem: &Problem) -> &str {
    let names = [
        (code::DATA_LOSS, "loss"),
        (code::UNREADABLE_OBJECTS, "unreadable"),
        (code::CLOCK_JUMP, "clock"),
        (code::NO_INODES, "inodes"),
    ];
    let named = names.into_iter().find(|(code, _)| problem.is(*code));
    named.map_or(&problem.code, |(_, name)| name)
}

pub(super) fn get_status(status: &Status) -> api::GetClusterStatusResponse {
    let names = NodeNames::from_status(status);
    let nodes = status.nodes.iter().map(|node| describe_node(status, &names, node));
    let obstacles = status.obstacles.iter().map(|obstacle| api::LevelObstacle {
        node: obstacle.node.to_string(),
        reason: obstacle.reason.clone(),
    });
    let jobs = status.jobs.iter().map(|job| api::JobResp {
        name: job.job.name().to_owned(),
        running: job.due.is_none(),
        due_in_secs: job.due.map(|due| due.since(status.now.mono).as_secs()),
        failures: job.failures.into(),
        stall: job.stall.map(str::to_owned),
    });
    let mode = match status.consistency {
        Consistency::Consistent => "consistent",
        Consistency::Degraded => "degraded",
        Consistency::Dangerous => "dangerous",
    };
    let staged = status.lineage.staged();
    let availability = status.lineage.current().map(|_| status.assess());
    let (accepted, open) =
        status.list_all_problems().into_iter().partition(|it| status.is_accepted(it));
    let mut answer = api::GetClusterStatusResponse {
        has_alert_target: None,
        layout_version: status.lineage.version(),
        cluster_id: status.lineage.cluster().map(|id| id.to_string()),
        node: status.node.to_string(),
        waiting_for: status.lineage.waiting_for().iter().map(describe_wait).collect(),
        consistency_mode: api::ConsistencyMode(mode.to_owned()),
        copying: describe_copying(&status.copy_progress()),
        level: api::ClusterLevel {
            current: status.lineage.usable_level().0.into(),
            supported: Level::CURRENT.0.into(),
            release: status.lineage.usable_level().release().to_owned(),
            waiting_for: obstacles.collect(),
        },
        copies: status.lineage.current().map(|layout| layout.parameters.replication.into()),
        wanted_copies: status.lineage.current().map(|_| status.lineage.wanted_copies().into()),
        gone_nodes: describe_gone_nodes(status, &names),
        complete_copies: availability.map(|it| it.complete_copies.0 as u64),
        copies_being_checked: availability.map(|it| it.count_copies_being_checked() as u64),
        reachable_copies: availability.map(|it| count_reachable_copies(status, it) as u64),
        staged: (!staged.is_empty()).then(|| api::StagedLayout {
            nodes: staged.roles().map(|(node, _)| node.to_string()).collect(),
            copies: staged.parameters().as_ref().map(|it| it.replication.into()),
        }),
        zones: zones::describe_zones(status),
        lines: zones::describe_lines(status),
        relayed: zones::describe_relayed(status),
        nodes: nodes.collect(),
        lost_nodes: crate::unclaimed::list_lost_nodes(status),
        jobs: jobs.collect(),
        backups: Vec::new(),
        undo: Some(crate::undo::describe_reach(status)),
        advice: Vec::new(),
        problems: describe_problems(status, &names, open),
        accepted_problems: describe_problems(status, &names, accepted),
    };
    answer.advice = advice::describe_status(&answer);
    answer
}

/// [`Availability`] counts no copy without a read quorum. In the degraded mode, one node is such a
/// quorum.
fn count_reachable_copies(status: &Status, availability: Availability) -> usize {
    if availability.with_read_quorum == availability.partitions {
        return availability.expected_copies;
    }
    Status { consistency: Consistency::Degraded, ..status.clone() }.assess().expected_copies
}

fn describe_problems(
    status: &Status,
    names: &NodeNames,
    all: Vec<Problem>,
) -> Vec<api::ProblemResp> {
    all.iter().map(|it| describe_problem(status, names, it, &all)).collect()
}

pub(super) fn describe_problem(
    status: &Status,
    names: &NodeNames,
    problem: &Problem,
    all: &[Problem],
) -> api::ProblemResp {
    let (kind, name) = problem.subject.describe();
    let remedy = remedy::describe_remedy(status, names, problem, all);
    api::ProblemResp {
        severity: problem.severity.into(),
        subject: api::ProblemSubject {
            kind: kind.to_owned(),
            node: problem.node.map(|node| node.to_string()),
            name: name.map(str::to_owned),
        },
        since: date::to_iso8601(problem.since.unwrap_or(status.now.wall)),
        seen: names.replace_ids(&problem.seen),
        advice: remedy.step.clone(),
        code: problem.code.clone(),
        remedy: Some(remedy),
    }
}

fn describe_gone_nodes(status: &Status, names: &NodeNames) -> Vec<api::GoneNodeResp> {
    let lineage = &status.lineage;
    // The successors of earlier nodes may stand in other zones, so only the latest places count.
    let mut vacancies = lineage.list_vacancies(&[]);
    vacancies.truncate(lineage.wanted_copies().saturating_sub(lineage.copies()).max(1).into());
    let describe = |node: &NodeStatus| api::GoneNodeResp {
        id: node.id.to_string(),
        hostname: node.hostname.clone(),
        display_name: names.get(&node.id.to_string()),
        vacant: vacancies.iter().any(|(id, _)| *id == node.id),
    };
    status.gone_nodes.iter().map(describe).collect()
}

fn describe_node(status: &Status, names: &NodeNames, node: &NodeStatus) -> api::NodeResp {
    let may_be_switched_off = status.may_be_switched_off(node);
    let last_keys = may_be_switched_off.map_or_default(|_| status.list_unshared_keys(node));
    let lineage = &status.lineage;
    let role = lineage.role(node.id);
    let space =
        |space: Space| api::FreeSpaceResp { available: space.available, total: space.total };
    let seen = node.last_seen.map(|seen| status.now.wall.0.saturating_sub(seen.0) / 1000);
    let errors = node.problems.iter().filter(|problem| problem.severity >= Severity::Error);
    let problems = errors.map(|problem| api::NodeProblem {
        kind: name_problem_kind(problem).to_owned(),
        text: problem.text(),
    });
    let now = status.now.wall;
    api::NodeResp {
        id: node.id.to_string(),
        garage_version: node.version.clone(),
        commit: node.commit.clone(),
        is_unoptimised: node.is_unoptimised,
        refusal: node.refusal.clone().or_else(|| {
            if status.is_locked_out(node.id) {
                return Some("a ban has locked it out".to_owned());
            }
            let reason = "it is on another side of a fork, or two machines run with its ID";
            status.is_kept_apart(node).then(|| reason.to_owned())
        }),
        addr: node.address.clone(),
        hostname: node.hostname.clone(),
        display_name: names.get(&node.id.to_string()),
        is_up: node.up,
        last_seen_secs_ago: seen,
        role: role.map(describe_role),
        draining: role.is_none() && lineage.members().contains(&node.id),
        data_partition: node.disk.map(space),
        metadata_partition: node.condition.metadata.map(space),
        disks: node.disks.iter().map(|it| disk::describe_disk(it, node.up)).collect(),
        rtt_millis: node.rtt.map(|rtt| rtt.as_secs_f64() * 1000.0),
        clock_skew_millis: node.clock_skew,
        recovering: node.recovering,
        unconfirmed_rows: node.unconfirmed_rows,
        damaged_rows: node.damaged_rows,
        unwritable_directories: node.condition.unwritable,
        failed_requests: node.condition.failed,
        lacks_encryption_key: status.lacks_key(node),
        encryption_keys: api::NodeEncryptionKeys {
            only_here: format_key_ids(&last_keys),
            configured: format_key_ids(&node.encryption_keys),
            in_use: format_key_ids(&node.notices.keys_in_use),
            is_counted: node.notices.are_keys_counted,
            missing: format_key_ids(&status.list_missing_keys(node)),
        },
        may_lack_writes: node.notices.may_lack_writes,
        may_be_switched_off,
        is_needed_as_relay: may_be_switched_off == Some(false)
            && status.has_finished_leaving(node) == Some(true),
        may_be_away_secs: status.away_times.get(&node.id).map(Duration::as_secs),
        is_away_on_purpose: crate::absence::find_time_left(status, node.id).is_some(),
        lag_bytes: status.count_lag_bytes(node),
        catch_up_secs: node.network.fetch_seconds.filter(|_| node.up),
        problems: problems.collect(),
        certificate: node.certificate.as_ref().map(|certificate| api::CertificateResp {
            name: certificate.name.clone(),
            expires_in_secs: certificate
                .valid
                .map(|valid| valid.until.seconds().saturating_sub(now.seconds())),
            warning: certificate.needs_attention(now).then(|| certificate.describe(now)),
        }),
        missing_blocks: node.missing.map(|missing| api::MissingBlocksResp {
            blocks: missing.blocks(),
            failed: missing.failed,
            bytes: missing.bytes,
        }),
    }
}

fn format_key_ids<'a>(ids: impl IntoIterator<Item = &'a u64>) -> Vec<String> {
    ids.into_iter().map(|id| format!("{id:016x}")).collect()
}

/// The copies that the nodes of the newest layout still lack.
pub(super) fn describe_copying(copying: &CopyProgress) -> api::CopyingResp {
    api::CopyingResp {
        complete: copying.is_complete(),
        blocks: copying.blocks,
        failed: copying.failed,
        bytes: copying.bytes,
        unknown: copying.unknown.iter().map(ToString::to_string).collect(),
    }
}

pub(super) fn describe_role(role: &Role) -> api::NodeAssignedRole {
    api::NodeAssignedRole {
        zone: role.zone.clone(),
        capacity: role.capacity,
        tags: role.tags.clone(),
    }
}

pub(super) async fn connect_nodes(
    cx: &Cx,
    addresses: Vec<String>,
) -> Result<Vec<api::ConnectNodeResponse>, AdminError> {
    let parsed: Vec<ParsedContact> = addresses.iter().map(|place| parse_contact(place)).collect();
    let contacts = parsed.iter().filter_map(|contact| contact.clone().ok()).collect();
    cx.ask(control::Connect(contacts)).await;
    let begun = cx.now().mono;
    loop {
        let status = read_status(cx).await;
        let waits = parsed.iter().any(|place| is_pending(place, &status));
        if !waits || cx.now().mono.since(begun) > CONNECT_TIMEOUT {
            let results = parsed.iter().map(|place| connect_result(place, &status));
            return Ok(results.map(describe_connection).collect());
        }
        cx.sleep(Duration::from_millis(50), Reason("nodes are being looked for")).await;
    }
}

/// A parsed contact, or why it is invalid.
type ParsedContact = Result<Contact, String>;

/// The node would send a secret to the DNS as a host name, and log its failures.
fn parse_contact(text: &str) -> ParsedContact {
    let address = text.split_once('@').map_or(text, |(_, address)| address);
    if hide_secrets(address, |_| false) != address {
        return Err("this is a secret or an ID, not HOST:PORT. To use an invitation, run `mewsd \
                    join` with it on the new machine"
            .to_owned());
    }
    text.parse()
}

fn find_contact_status<'a>(contact: &Contact, status: &'a Status) -> Option<&'a ContactStatus> {
    status.contacts.iter().find(|place| place.contact == *contact)
}

/// Whether the contact has neither been reached nor failed yet.
fn is_pending(place: &ParsedContact, status: &Status) -> bool {
    let place = place.as_ref().ok().and_then(|contact| find_contact_status(contact, status));
    place.is_some_and(|place| place.peer.is_none() && place.error.is_none())
}

/// The node that was reached at a contact, or why none was.
pub(super) fn connect_result(place: &ParsedContact, status: &Status) -> Result<NodeId, String> {
    let contact = place.clone()?;
    let place = find_contact_status(&contact, status);
    place.and_then(|place| place.peer).ok_or_else(|| {
        let error = place.and_then(|place| place.error.as_deref());
        let error = error.unwrap_or("no response yet");
        format!("cannot connect to {contact}: {error}. This node keeps retrying")
    })
}

fn describe_connection(result: Result<NodeId, String>) -> api::ConnectNodeResponse {
    let node = result.as_ref().ok().map(ToString::to_string);
    api::ConnectNodeResponse { success: result.is_ok(), error: result.err(), node }
}

pub(super) async fn forget_node(cx: &Cx, request: NodeRequest) -> Result<api::Done, AdminError> {
    cx.ask(control::Forget(parse_node_id(&request.node)?)).await?;
    wait_for_save(cx).await?;
    Ok(api::Done {})
}
