//! The web console: static files, which use this API like any other client. They contain no secret,
//! so they need no token.

use mews_domain::cors::EXPOSED_HEADERS;
use mews_http::{RequestHead, ResponseHead};

/// The console uses relative URLs, so it works behind a proxy and below any path.
const PATH: &str = "/console/";

/// Nothing but the console's own scripts runs, and no text becomes markup: the names and contents
/// of objects are chosen by their writers, and the page holds the operator's token.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
     img-src 'self' blob:; media-src 'self'; connect-src 'self'; base-uri 'none'; form-action \
     'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

struct StaticFile {
    name: &'static str,
    content_type: &'static str,
    content: &'static str,
}

macro_rules! files {
    ($($name:literal $kind:expr),* $(,)?) => {
        const FILES: &[StaticFile] = &[
            $(StaticFile { name: $name, content_type: $kind, content: include_str!(concat!("../console/", $name)) },)*
            StaticFile { name: "exposed-headers.txt", content_type: "text/plain", content: EXPOSED_HEADERS },
        ];
    };
}

files! {
    "index.html" HTML,
    "style.css" STYLE,
    "icon.svg" "image/svg+xml",
    "activity.js" SCRIPT,
    "alerts.js" SCRIPT,
    "api.js" SCRIPT,
    "app.js" SCRIPT,
    "bucket.js" SCRIPT,
    "buckets.js" SCRIPT,
    "connection.js" SCRIPT,
    "deletions.js" SCRIPT,
    "drop.js" SCRIPT,
    "editing.js" SCRIPT,
    "files.js" SCRIPT,
    "format.js" SCRIPT,
    "grants.js" SCRIPT,
    "history.js" SCRIPT,
    "icons.js" SCRIPT,
    "keys.js" SCRIPT,
    "layout.js" SCRIPT,
    "lifecycle.js" SCRIPT,
    "live.js" SCRIPT,
    "map.js" SCRIPT,
    "metrics.js" SCRIPT,
    "nodes.js" SCRIPT,
    "object.js" SCRIPT,
    "operations.js" SCRIPT,
    "overview.js" SCRIPT,
    "overwrites.js" SCRIPT,
    "plan.js" SCRIPT,
    "plot.js" SCRIPT,
    "prefixes.js" SCRIPT,
    "preview.js" SCRIPT,
    "protection.js" SCRIPT,
    "quota.js" SCRIPT,
    "remedy.js" SCRIPT,
    "restore.js" SCRIPT,
    "rules.js" SCRIPT,
    "sentences.js" SCRIPT,
    "sign.js" SCRIPT,
    "step.js" SCRIPT,
    "tabs.js" SCRIPT,
    "trace.js" SCRIPT,
    "ui.js" SCRIPT,
    "undo.js" SCRIPT,
    "upload.js" SCRIPT,
    "zip.js" SCRIPT,
}

/// Answers requests for the console's files, and those for `/` and `/console`, which people type.
/// `None` for all others.
pub(super) fn serve_file(head: &RequestHead) -> Option<(ResponseHead, &'static str)> {
    if !matches!(head.method.as_str(), "GET" | "HEAD") {
        return None;
    }
    let path = std::str::from_utf8(head.path_and_query().0).ok()?;
    if matches!(path, "/" | "/console") {
        let response = ResponseHead::new(302, 0).header("location", "console/");
        return Some((response.header("cache-control", "no-store"), ""));
    }
    let name = path.strip_prefix(PATH)?;
    let name = if name.is_empty() { "index.html" } else { name };
    let file = FILES.iter().find(|file| file.name == name)?;
    let etag = format!("\"{}\"", &blake3::hash(file.content.as_bytes()).to_hex()[..16]);
    let is_cached = head.get("if-none-match").is_some_and(|known| known == etag.as_bytes());
    let (status, content) = if is_cached { (304, "") } else { (200, file.content) };
    let response = ResponseHead::new(status, content.len() as u64)
        .header("content-type", file.content_type)
        .header("etag", &etag)
        // The next release has other files of the same names.
        .header("cache-control", "no-cache")
        .header("content-security-policy", CONTENT_SECURITY_POLICY)
        .header("cross-origin-opener-policy", "same-origin")
        .header("x-content-type-options", "nosniff")
        .header("referrer-policy", "no-referrer");
    Some((response, content))
}

#[cfg(test)]
mod tests {
    use mews_admin_api::call::{Call, Effect};
    use mews_cluster::job::Job;
    use mews_s3::request::{Requirement, operations};

    use super::*;

    #[test]
    fn every_change_has_a_sentence_in_the_history() {
        let sentences = include_str!("../console/sentences.js");
        let calls = Call::ALL.iter().filter(|call| call.effect() != Effect::Reads);
        let of_buckets = operations()
            .filter(|it| matches!(it.needs(), Requirement::Owner | Requirement::CreateBucket))
            .map(|operation| operation.name())
            .filter(|name| !name.starts_with("Get") && !name.starts_with("List"));
        for name in calls.map(|call| call.name()).chain(of_buckets) {
            assert!(sentences.contains(&format!("\n  {name}: ")), "add {name} to sentences.js");
        }
    }

    #[test]
    fn console_describes_each_job_and_no_other() {
        let script = include_str!("../console/activity.js");
        let (_, rest) = script.split_once("const JOBS = {\n").unwrap();
        let (list, _) = rest.split_once("};").unwrap();
        let mut described: Vec<&str> =
            list.lines().map(|line| line.trim().split_once(':').unwrap().0).collect();
        let mut names = Job::ALL.map(Job::name);
        described.sort_unstable();
        names.sort_unstable();
        assert_eq!(described, names, "update JOBS in activity.js");
    }

    #[test]
    fn console_tells_plans_from_changes() {
        let sentences = include_str!("../console/sentences.js");
        for (effect, field) in
            [(Effect::ChangesWithVersion, "version"), (Effect::ChangesAfterPlan, "state")]
        {
            for call in Call::ALL.iter().filter(|call| call.effect() == effect) {
                let line = format!("\n  {}: \"{field}\",", call.name());
                assert!(sentences.contains(&line), "add {call:?} to PLANNED in sentences.js");
            }
        }
    }

    /// A file that the page needs and that is not embedded would only be missed in a browser.
    #[test]
    fn every_import_is_embedded() {
        let is_known = |name: &str| FILES.iter().any(|file| file.name == name);
        for StaticFile { name, content, .. } in FILES {
            let imports =
                content.split("from \"./").skip(1).chain(content.split("import(\"./").skip(1));
            for import in imports {
                let import = import.split('"').next().unwrap_or_default();
                assert!(is_known(import), "{name} imports {import}");
            }
        }
        let page = FILES[0].content;
        for link in page.split("src=\"").chain(page.split("href=\"")).skip(1) {
            let link = link.split('"').next().unwrap_or_default();
            assert!(link.starts_with('<') || link.starts_with('#') || is_known(link), "{link}");
        }
    }
}
