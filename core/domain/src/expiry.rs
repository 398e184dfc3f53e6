//! Warns of access keys and admin tokens that are about to expire. No use of them is recorded, so
//! the operator decides.

use std::time::Duration;

use mews_base::{date, time::Timestamp};
use mews_cluster::{
    effect::PeerError,
    problem::{self, Code, Problem, Subject, code},
    quorum,
    task::Cx,
};
use mews_store::{
    Stored, Table,
    table::{
        self,
        access::{AccessKeyRow, Lww},
        key,
        token::AdminTokenRow,
    },
};

use crate::pager::Pager;

/// A credential that was issued for this time or less is meant to end.
const SHORT_TERM: Duration = Duration::from_hours(30 * 24);

/// Clients compute the date by their own clocks, so one of exactly 30 days may be a little later.
const CLIENT_CLOCK_LEAD: Duration = Duration::from_hours(1);

/// The warning lasts this long before the expiry. It lasts as long after it, so that no alert calls
/// the expiry a cure.
const WARNING_TIME: Duration = Duration::from_hours(14 * 24);

/// A key or a token in a sentence. The console offers text in backticks as a command, so a name
/// must have none.
pub fn label_credential(id: &str, name: &str) -> String {
    if name.is_empty() { id.to_owned() } else { name.replace('`', "'") }
}

/// Reports the keys and tokens that expire. Reads this node's copy only.
pub async fn report_expiries(cx: &Cx) {
    for (table, code) in
        [(Table::AccessKey, code::KEY_EXPIRY), (Table::AdminToken, code::TOKEN_EXPIRY)]
    {
        match list_expiries(cx, table, code).await {
            Ok(problems) => problem::report(cx, code, problems).await,
            // The status is needed most when the database fails, which is a problem of its own.
            Err(error) => log::warn!("cannot check when keys and tokens expire: {error}"),
        }
    }
}

/// The name and the expiry of a live credential. The status reports damaged rows by themselves.
fn decode_credential(table: Table, value: &Stored) -> Option<(String, Lww<Option<Timestamp>>)> {
    if table == Table::AccessKey {
        let row = table::decode::<AccessKeyRow>(table, value).ok().filter(|row| !row.deleted)?;
        return Some((row.name.value, row.expiration));
    }
    let is_live = |row: &AdminTokenRow| !row.deleted && row.parent.is_none();
    let row = table::decode::<AdminTokenRow>(table, value).ok().filter(is_live)?;
    Some((row.name.value, row.expires))
}

/// The next expiries come first, and past ones last.
async fn list_expiries(cx: &Cx, table: Table, code: Code) -> Result<Vec<Problem>, PeerError> {
    let now = cx.now().wall;
    let mut found = Vec::new();
    let mut pager = Pager::local(cx, table, key::ALL).limit(quorum::FULL_COPY_PAGE);
    while let Some((id, value)) = pager.next_row().await? {
        let Some((name, Lww { at: issued, value: Some(end) })) = decode_credential(table, &value)
        else {
            continue;
        };
        let begin = end.before(WARNING_TIME);
        let is_long_term = end > issued.wall().after(SHORT_TERM + CLIENT_CLOCK_LEAD);
        if !is_long_term || now < begin || now >= end.after(WARNING_TIME) {
            continue;
        }
        let id = String::from_utf8_lossy(&id).into_owned();
        let label = label_credential(&id, &name);
        let (kind, subject) = match table == Table::AccessKey {
            true => ("key", Subject::Key(id)),
            false => ("token", Subject::Token(id)),
        };
        let verb = if now < end { "expires" } else { "has expired" };
        let end_text = date::to_iso8601(end);
        let day = end_text.split('T').next().unwrap_or_default();
        let problem = code.report(subject, format!("The {kind} {label} {verb} on {day}."));
        let problem = Problem { is_local: true, ..problem.since(begin).acceptable(end_text) };
        found.push(((now >= end, end), problem));
        mews_base::sort::by_key(&mut found, |(order, _)| *order);
        found.truncate(problem::REPORTED_MAX);
    }
    Ok(found.into_iter().map(|(_, problem)| problem).collect())
}
