//! Measures quotas, and records those that are nearly or wholly used up.
//!
//! A quota is measured only after a sign of change, so an idle cluster sends nothing, and other
//! buckets cost nothing:
//!
//! * A write under the quota, or a change of it, is noted by the node that serves the request.
//! * A quota with a finding is measured by each node whose own counters change. That covers every
//!   kind of deletion.
//! * Each process looks at all quotas once, because notes do not survive a restart.

use std::collections::BTreeMap;

use mews_base::id::BucketId;
use mews_cluster::{
    effect::PeerError,
    node::{control, quota_watch::QuotaSample, turnover::QuotaHolder},
    quorum,
    task::Cx,
};
use mews_domain::{
    bucket::find::RowSource,
    pager::Pager,
    quota::{
        findings::{
            FINDINGS, Measurement, QuotaFinding, QuotaFindings, format_holder, parse_holder,
        },
        list_owned, sum_usage,
    },
};
use mews_store::{
    Table,
    table::{
        self,
        access::{AccessKeyRow, BucketRow, Quotas, SettingRow},
        key,
    },
};

use crate::{JobOutcome, rows::get_row};

/// Bounds the row of findings, and the reads of an idle run.
const FINDINGS_MAX: usize = 100;

/// A quota by this node's rows. That of a deleted bucket or key has no limits.
#[derive(Default)]
struct Quota {
    name: String,
    limits: Quotas,
    /// With their index shards.
    buckets: Vec<(BucketId, Vec<u16>)>,
}

pub(super) async fn run(cx: &Cx) -> Result<JobOutcome, PeerError> {
    let view = cx.view();
    if !view.has_role() || view.recovering {
        return Ok(JobOutcome::Done);
    }
    if !cx.ask(control::MarkQuotasScanned(true)).await
        && let Err(error) = note_all_quotas(cx).await
    {
        cx.ask(control::MarkQuotasScanned(false)).await;
        return Err(error);
    }
    let findings = FINDINGS.get(cx, RowSource::Local, "").await?.unwrap_or_default();
    let mut samples = BTreeMap::new();
    for (name, finding) in &findings {
        let Some(holder) = parse_holder(name) else { continue };
        if finding.refusal.is_some_and(|refusal| refusal.is_outdated(cx.own_time().date())) {
            cx.ask(control::NoteQuota { holder: holder.clone(), refused_bytes: None }).await;
        }
        let sample = take_sample(cx, &holder).await?;
        samples.insert(holder, sample);
    }
    let mut failure = None;
    for (holder, refused_bytes) in cx.ask(control::TakeActiveQuotas(samples)).await {
        let before = findings.get(&format_holder(&holder));
        if let Err(error) = review_quota(cx, &holder, refused_bytes, before).await {
            // The next run tries again.
            cx.ask(control::NoteQuota { holder, refused_bytes }).await;
            failure = Some(error);
        }
    }
    failure.map_or(Ok(JobOutcome::Done), Err)
}

/// Skips damaged rows, which the status reports by themselves.
async fn note_all_quotas(cx: &Cx) -> Result<(), PeerError> {
    for table in [Table::Bucket, Table::AccessKey] {
        let mut pager = Pager::local(cx, table, key::ALL).limit(quorum::FULL_COPY_PAGE);
        while let Some((id, value)) = pager.next_row().await? {
            let (holder, limits) = if table == Table::Bucket {
                let row = table::decode::<BucketRow>(table, &value);
                (BucketId::from_slice(&id).map(QuotaHolder::Bucket), row.map(|it| it.quotas.value))
            } else {
                let row = table::decode::<AccessKeyRow>(table, &value);
                (String::from_utf8(id).ok().map(QuotaHolder::Key), row.map(|it| it.quotas.value))
            };
            if let Some(holder) = holder
                && limits.is_ok_and(|limits| limits != Quotas::default())
            {
                cx.ask(control::NoteQuota { holder, refused_bytes: None }).await;
            }
        }
    }
    Ok(())
}

async fn read_quota(cx: &Cx, holder: &QuotaHolder) -> Result<Quota, PeerError> {
    match holder {
        QuotaHolder::Bucket(id) => {
            let row: Option<BucketRow> = get_row(cx, Table::Bucket, &id.0).await?;
            let Some(row) = row.filter(|row| !row.deleted) else { return Ok(Quota::default()) };
            let name = row.global_aliases().next().map_or_else(|| id.to_string(), str::to_owned);
            Ok(Quota { name, limits: row.quotas.value, buckets: vec![(*id, row.all_shards())] })
        }
        QuotaHolder::Key(id) => {
            let row: Option<AccessKeyRow> = get_row(cx, Table::AccessKey, id.as_bytes()).await?;
            let Some(row) = row.filter(|row| !row.deleted) else { return Ok(Quota::default()) };
            let name = mews_domain::expiry::label_credential(id, &row.name.value);
            Ok(Quota { name, limits: row.quotas.value, buckets: list_owned(cx, &row).await? })
        }
    }
}

async fn take_sample(cx: &Cx, holder: &QuotaHolder) -> Result<QuotaSample, PeerError> {
    let Quota { name, limits, buckets } = read_quota(cx, holder).await?;
    let keys = buckets.iter().map(|(id, _)| (Table::Counter, id.0.to_vec())).collect();
    let mut counters = Vec::new();
    for value in quorum::get_local(cx, keys).await? {
        counters.push(table::decode_optional(Table::Counter, value)?.unwrap_or_default());
    }
    Ok(QuotaSample { name, limits, counters })
}

async fn review_quota(
    cx: &Cx,
    holder: &QuotaHolder,
    refused_bytes: Option<u64>,
    before: Option<&QuotaFinding>,
) -> Result<(), PeerError> {
    let Quota { name, limits, buckets } = read_quota(cx, holder).await?;
    let usage = sum_usage(cx, &buckets, RowSource::Local).await?;
    let mut measurement =
        Measurement { name, limits, usage, refused_bytes, at: cx.own_time().date() };
    if measurement.judge(before).as_ref() == before {
        return Ok(());
    }
    // This node may lag behind the others, and must not undo their finding.
    measurement.usage = sum_usage(cx, &buckets, RowSource::Quorum).await?;
    let name = format_holder(holder);
    let change = |row: &mut SettingRow| -> Result<(), PeerError> {
        let stored = FINDINGS.parse(row)?.unwrap_or_default();
        let mut findings = stored.clone();
        let finding = measurement.judge(findings.remove(&name).as_ref());
        if let Some(finding) = finding {
            insert_finding(&mut findings, name.clone(), finding);
        }
        if findings != stored {
            FINDINGS.set(row, Some(&findings), measurement.at);
        }
        Ok(())
    };
    FINDINGS.edit(cx, "", change).await?.map(drop).ok_or(PeerError::Busy)
}

/// In a full row, a refusal displaces a mere warning.
fn insert_finding(findings: &mut QuotaFindings, name: String, finding: QuotaFinding) {
    if findings.len() >= FINDINGS_MAX && finding.refusal.is_some() {
        let warning = findings.iter().find(|(_, it)| it.refusal.is_none());
        if let Some(displaced) = warning.map(|(name, _)| name.clone()) {
            findings.remove(&displaced);
        }
    }
    if findings.len() < FINDINGS_MAX {
        findings.insert(name, finding);
    }
}
