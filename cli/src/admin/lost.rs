//! `mews lost`. It prints each page as it arrives, because millions of objects may be lost.

use std::{collections::BTreeSet, io, time::Duration};

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{LostListRequest, LostObject, UndoOffers},
    call,
};
use serde_json::json;

use super::{Client, Failure, Output, follow_pages, wait::ProgressPrinter};
use crate::terminal;

/// A page may have objects of terabytes.
pub const PAGE_TIMEOUT: Duration = Duration::from_hours(1);

/// List the objects and versions whose data is not on any reachable node.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "lost",
    note = "Checks every object in the cluster without changing anything, and prints the bucket, \
            key and version of each lost one, separated by tabs. The exit code is 0 only if all \
            objects could be checked and none is lost."
)]
pub struct LostArgs {}

/// The sum of all pages.
#[derive(Default)]
struct Summary {
    lost: u64,
    /// The lost objects whose bucket has no metadata.
    without_bucket: u64,
    checked: u64,
    unreachable_nodes: BTreeSet<String>,
    doubts: BTreeSet<String>,
    undo: UndoOffers,
}

/// `mews lost`.
pub fn run_lost(client: Client, as_json: bool) -> Result<Output, Failure> {
    let client = client.with_timeout(PAGE_TIMEOUT);
    let mut summary = Summary::default();
    let mut progress = ProgressPrinter::new();
    follow_pages(|after| {
        let request = LostListRequest { after, ..LostListRequest::default() };
        let page = client.post(call::ListLostObjects, &request)?.parse()?;
        let mut text = String::new();
        if as_json && request.after.is_none() {
            text.push_str("{\"objects\": [");
        }
        for object in &page.objects {
            text.push_str(&format_object(object, as_json, summary.lost == 0));
            summary.lost += 1;
            summary.without_bucket += u64::from(object.lacks_bucket());
        }
        terminal::clear_status_line();
        print(&text)?;
        summary.checked += page.checked;
        summary.unreachable_nodes.extend(page.unreachable_nodes);
        summary.doubts.extend(page.doubts);
        summary.undo.add_page(page.undo);
        if page.next.is_some() {
            let percent = page.thousandths / 10;
            progress
                .print(&format!("{percent} %: {} checked, {} lost", summary.checked, summary.lost));
        }
        Ok(page.next)
    })?;
    let mut lines = vec![client.name_nodes(&summary.describe())];
    lines.extend(summary.undo.describe().iter().map(|line| terminal::escape(line)));
    let verdict = lines.join("\n");
    let is_proven = summary.lost == 0 && summary.doubts.is_empty();
    if as_json {
        print(&summary.format_json_end())?;
    } else if is_proven {
        return Ok(Output::text(format!("{verdict}\n")));
    }
    Ok(Output::text(String::new()).with_failure((!is_proven).then_some(verdict)))
}

fn print(text: &str) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::Failed(format!("cannot print the list: {error}"));
    terminal::print_escaped(text).map_err(failed)
}

fn format_object(object: &LostObject, as_json: bool, is_first: bool) -> String {
    if as_json {
        let separator = if is_first { "" } else { "," };
        return terminal::escape_json(&format!("{separator}\n  {}", json!(object)));
    }
    let fields = [&*object.bucket, &object.key, object.version_id.as_deref().unwrap_or("-")];
    fields.map(terminal::escape).join("\t") + "\n"
}

impl Summary {
    /// The rest of the document, after its objects.
    fn format_json_end(&self) -> String {
        terminal::escape_json(&format!(
            "\n], \"checked\": {}, \"unreachableNodes\": {}, \"doubts\": {}, \"undo\": {}}}\n",
            self.checked,
            json!(self.unreachable_nodes),
            json!(self.doubts),
            json!(self.undo)
        ))
    }

    fn describe(&self) -> String {
        let Self { lost, checked, .. } = self;
        let mut lines = vec![match (lost, self.doubts.is_empty()) {
            (0, true) => format!("No object is lost. Objects and versions checked: {checked}."),
            (0, false) => {
                format!("none of {checked} objects and versions is lost, but others may be")
            }
            (_, true) => format!("{lost} of {checked} objects and versions cannot be read"),
            (_, false) => format!(
                "{lost} of {checked} objects and versions cannot be read, and others may be lost"
            ),
        }];
        lines.extend(LostObject::describe_missing_buckets(self.without_bucket));
        lines.extend(self.doubts.iter().cloned());
        let nodes: Vec<&str> = self.unreachable_nodes.iter().map(String::as_str).collect();
        if !nodes.is_empty() {
            let hope = if *lost > 0 {
                " They may have the missing data, so keep their disks."
            } else {
                ""
            };
            lines.push(format!("Nodes that could not be asked: {}.{hope}", nodes.join(", ")));
        }
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn summary_explains_objects_without_a_bucket() {
        let describe = |without_bucket| {
            Summary { lost: 3, checked: 3, without_bucket, ..Summary::default() }.describe()
        };
        assert!(describe(2).contains("\nObjects whose bucket has lost its metadata: 2. "));
        assert_eq!(describe(0), "3 of 3 objects and versions cannot be read");
    }

    #[test]
    fn the_streamed_pieces_form_one_json_document() {
        let object = |key: &str| LostObject {
            bucket: "b".to_owned(),
            key: key.to_owned(),
            version_id: None,
            missing: "blocks".to_owned(),
        };
        let pieces =
            [format_object(&object("a\n"), true, true), format_object(&object("b"), true, false)];
        let text =
            format!("{{\"objects\": [{}{}", pieces.concat(), Summary::default().format_json_end());
        let document: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(
            (&document["objects"][0]["key"], &document["doubts"]),
            (&json!("a\n"), &json!([]))
        );
        assert_eq!(format_object(&object("a\tb\n"), false, true).matches(['\t', '\n']).count(), 3);
    }
}
