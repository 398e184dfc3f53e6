//! A host answers most commands of tasks itself. The others go to a `Node` that knows no cluster.

use std::{sync::Arc, time::Duration};

use super::Host;
use crate::{
    job::{facts::offload_progress::ResumePoint, keep::KeepMemory},
    node::{Node, Setup, control::*, uplink::Admission},
    rpc::Origin,
    service::Service,
    view::{AccessRows, Config},
};

/// Returns the answer of the first closure that takes the command's type. Without one, its value is
/// the command.
macro_rules! answer_by_type {
    ($command:ident, $($answer:expr),* $(,)?) => {{
        $(let $command = match $command.answer_with($answer) {
            Ok(answer) => return answer,
            Err(other) => other,
        };)*
        $command
    }};
}

impl Host {
    pub(super) fn answer_command(&mut self, command: AnyCommand) -> AnyAnswer {
        let now = self.now.mono;
        let other = answer_by_type!(
            command,
            |LookUp(key)| self.lookups.admit_lookup(now, key.as_deref().map(str::as_bytes)),
            |RecordAbsent(key)| self.lookups.record_absent(now, key.as_bytes()),
            |Charge(charges)| self.turnover.charge(now, charges),
            |NoteQuota { holder, refused_bytes }| self.quotas.note(now, holder, refused_bytes),
            |TakeActiveQuotas(samples)| self.quotas.take_active(now, samples),
            |MarkQuotasScanned(mark)| std::mem::replace(&mut self.quotas.has_scanned, mark),
            |Rest(query)| self.pacer.compute_rest(now, self.view.config.tuning.pace, query),
            |ChooseSource(query)| self.load_scheduler.choose_source(
                now,
                &self.view,
                |_| None,
                &query
            ),
            |EndLoad { target, from, has_arrived }| self.load_scheduler.end_load(
                now,
                target,
                from,
                has_arrived
            ),
            |Deliver(_)| Vec::new(),
            |AdmitUpload(_)| match self.faults.is_uplink_busy {
                true => Admission::After(Duration::from_secs(1)),
                false => Admission::Now,
            },
            |TakeTurn(_)| Admission::Now,
            |EndTurn(_)| (),
            |TakeEditTurn(row, number)| self.edit_turns.take_turn(now, row, number),
            |EndEditTurn(row, number)| self.edit_turns.end_turn(&row, number),
            |FindRequests(filter)| self.requests.find_requests(&filter),
            |ReadKeyTraffic| self.requests.traffic.clone(),
            |ReadView| Arc::clone(&self.view),
            |Renew(Origin { request, .. })| {
                (Arc::clone(&self.view), Origin { request, ..Origin::from_ring(&self.view.ring) })
            },
            |ListWantedCertificates| self.authority.wanted_domains.clone(),
            |WantCertificate(name)| {
                self.authority.wanted_domains.push(name);
                true
            },
            |SettleCertificate(name)| self.authority.wanted_domains.retain(|it| *it != name),
            |ReportCertificate(info)| self.authority.reported = info,
            |ReportWatch(report)| {
                self.view_mut().trusted_clock = Some(report.trusted_clock);
                self.watch_report = Some(report);
            },
            |ReportProblems(code, problems)| {
                self.problems.retain(|problem| !problem.is(code));
                self.problems.extend(problems);
            },
            |MergeDiskErrors(stored)| stored,
            |MeasureMetadataRoom| self.faults.metadata_room,
            |ListDiskStates| self.faults.disk_states.clone(),
            |MeasureShortage| self.faults.shortage,
            |ReportFreed(bytes)| {
                self.faults.shortage.is_outdated = true;
                self.faults.shortage.bytes = self.faults.shortage.bytes.saturating_sub(bytes);
                if let Some(available) = &mut self.faults.shortage.available {
                    *available += bytes;
                }
            },
            |ReportUndo| self.faults.shortage.is_undo_running = true,
            |ReportRefusedSnapshot| self.faults.shortage.bytes = self.faults.shortage.bytes.max(1),
            |ReadStatus| self.status.clone().unwrap_or_else(|| self.create_node().status(self.now)),
            |Tune(tuning)| self.view_mut().config.tuning = tuning,
            |Remember::<KeepMemory>(memory)| self.keep_memory = memory,
            |_: Recall<KeepMemory>| self.keep_memory,
            |Remember::<ResumePoint>(point)| self.resume_point = point,
            |_: Recall<ResumePoint>| self.resume_point.clone(),
            |HasCurrentRows| !self.view.recovering,
            |MayLackWrites| self.faults.has_missed_writes,
            |ReportQuorumSync| self.faults.has_missed_writes = false,
            |ReportForgottenDrops| self.view_mut().must_forget_drops = false,
            |ReportMissing(_)| (),
            |ReportWithheldRow| (),
            |StartJob(_)| (),
            |AskPeersToSync| (),
            |DistrustFullCopies| self.view_mut().access_rows = AccessRows::Unconfirmed,
        );
        let mut node = self.node.take().unwrap_or_else(|| Box::new(self.create_node()));
        let answer = other.execute(&mut node, self.now);
        self.node = Some(node);
        answer
    }

    /// A new single node with the ID of this host.
    fn create_node(&mut self) -> Node {
        let setup = Setup::single_node(self.view.node, 1, Config::default(), self.seed.child());
        Node::new(setup, Arc::new(Service::default()), self.now).expect("nothing is saved")
    }
}
