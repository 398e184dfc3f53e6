//! `mews key delete` and `mews key delete-expired`.

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{api::ListKeysResponseItem, call};
use mews_base::{plural::format_count, shell};
use mews_cluster::problem::code;
use serde_json::json;

use crate::{
    admin::{
        Client, Failure, LIST_PAGE_SIZE, Output,
        confirm::require_confirmation,
        find::{self, NamedItem},
        saved_key,
        value::format_time,
    },
    page::Page,
    terminal,
};

/// Delete a key. Its ID cannot be reused.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "delete",
    note = "Keys named KEY/NAME, such as the imported service accounts of a MinIO user, are listed \
            but not deleted."
)]
pub(super) struct KeyDelete {
    /// key ID or name
    #[argh(positional)]
    key: String,
    /// skip the confirmation
    #[argh(switch)]
    yes: bool,
}

/// Delete all expired keys. Their IDs cannot be reused.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "delete-expired",
    note = "This includes keys that you have suspended by letting them expire. The command deletes \
            nothing while `mews status` reports a wrong clock. A limited token needs the scopes \
            ListKeys, GetClusterStatus and DeleteKey."
)]
pub(super) struct KeyDeleteExpired {
    /// skip the confirmation
    #[argh(switch)]
    yes: bool,
}

pub(super) fn run_delete(client: &Client, args: KeyDelete) -> Result<Output, Failure> {
    let key = &find::search_key(client, &args.key)?;
    let mut output = find::delete_item(client, find::KEYS, call::DeleteKey, key, args.yes)?;
    saved_key::remove_key(client, &key.id);
    output.page = output.page.append(show_accounts(client, std::slice::from_ref(key)));
    Ok(output)
}

/// Lists the remaining keys that are named `USER/NAME` after one of these deleted users. Names are
/// free text, so such a name is no proof that the key must go too.
fn show_accounts(client: &Client, users: &[NamedItem]) -> Page {
    let keys = match list_keys(client) {
        Ok(keys) => keys,
        // The deletion has succeeded all the same.
        Err(failure) => {
            terminal::print_warning(&format!("cannot look for service accounts: {failure}"));
            return Page::new();
        }
    };
    // An imported user's ID is its name in MinIO, even after a renaming.
    let names = users.iter().flat_map(|user| user.names.iter().chain([&user.id]));
    let prefixes = Vec::from_iter(names.map(|name| format!("{name}/")));
    let mut commands = Vec::new();
    for key in keys.iter().filter(|key| prefixes.iter().any(|it| key.name.starts_with(it))) {
        // An imported ID may look like an option.
        let separator = if key.id.starts_with('-') { "-- " } else { "" };
        let id = shell::quote(&key.id);
        commands.push(format!("  mews key delete {separator}{id}    # {}", key.name));
    }
    if commands.is_empty() {
        return Page::new();
    }
    Page::new()
        .line("These keys are named after a deleted key, and remain. To delete them too:")
        .lines(commands)
}

fn list_keys(client: &Client) -> Result<Vec<ListKeysResponseItem>, Failure> {
    client.get_all(call::ListKeys, LIST_PAGE_SIZE)?.parse()
}

fn list_expired_keys(client: &Client) -> Result<Vec<ListKeysResponseItem>, Failure> {
    let mut keys = list_keys(client)?;
    keys.retain(|key| key.expired);
    Ok(keys)
}

pub(super) fn run_delete_expired(
    client: &Client,
    args: KeyDeleteExpired,
) -> Result<Output, Failure> {
    let mut keys = list_expired_keys(client)?;
    if !keys.is_empty() {
        check_clocks(client)?;
        require_confirmation(args.yes, &describe_deletion(&keys))?;
        // The question may have waited long. Spare the keys that were renewed meanwhile, and those
        // that it has not named.
        let still_expired = list_expired_keys(client)?;
        keys.retain(|key| still_expired.iter().any(|it| it.id == key.id));
    }
    let mut deleted = Vec::new();
    let mut page = Page::new();
    let mut failure = None;
    for key in keys {
        let shown = format!("{} ({})", key.id, key.name);
        if let Err(error) = client.call(call::DeleteKey, &[("id", &key.id)]) {
            failure = Some(terminal::escape(&format!("stopped at the key {shown}: {error}")));
            break;
        }
        saved_key::remove_key(client, &key.id);
        page = page.line(format!("Deleted {shown}."));
        deleted.push(NamedItem::new(key.id, Some(key.name)));
    }
    if !deleted.is_empty() {
        page = page.append(show_accounts(client, &deleted));
    } else if failure.is_none() {
        page = page.line("No access key has expired.");
    }
    let ids = Vec::from_iter(deleted.iter().map(|key| &key.id));
    Ok(Output::with_page(json!({ "deleted": ids }), page).with_failure(failure))
}

/// A node whose clock is ahead calls valid keys expired. That ends with the fault, but a deletion
/// does not.
fn check_clocks(client: &Client) -> Result<(), Failure> {
    let status = find::fetch_status(client)?;
    let codes = [code::CLOCK_SKEW.name, code::CLOCK_JUMP.name];
    match status.problems.iter().find(|problem| codes.contains(&&*problem.code)) {
        Some(problem) => Err(Failure::Failed(format!(
            "a clock may be wrong ({}), so valid keys may seem expired. Nothing was deleted; see \
             `mews status`",
            problem.code
        ))),
        None => Ok(()),
    }
}

fn describe_deletion(keys: &[ListKeysResponseItem]) -> String {
    let describe_key = |key: &ListKeysResponseItem| {
        let end = key.expiration.as_deref().map_or_default(format_time);
        terminal::escape(&format!("  {} ({}), expired at {end}", key.id, key.name)) + "\n"
    };
    let lines = String::from_iter(keys.iter().map(describe_key));
    let count = format_count(keys.len() as u64, "access key", "access keys");
    format!("expired keys:\n{lines}this permanently deletes {count}")
}

#[cfg(test)]
mod tests {
    use std::{
        io::{BufRead, BufReader, Write},
        net::TcpListener,
        sync::mpsc,
        thread,
    };

    use mews_admin_api::api::GetClusterStatusResponse;
    use serde_json::Value;

    use super::*;
    use crate::admin::{AdminOptions, value::sample};

    /// Runs `mews key delete-expired --yes` against a server with these answers, in their order.
    /// Also returns the IDs of the calls of `DeleteKey`.
    fn delete_expired(answers: Vec<(u16, Value)>) -> (Result<Output, Failure>, Vec<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = Some(format!("http://{}", listener.local_addr().unwrap()));
        let (sender, ids) = mpsc::channel();
        thread::spawn(move || {
            for (status, answer) in answers {
                let (mut stream, _) = listener.accept().unwrap();
                let lines = BufReader::new(&stream).lines().map(Result::unwrap);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
                if let Some(rest) = head[0].strip_prefix("POST /v2/DeleteKey?id=") {
                    sender.send(rest.trim_end_matches(" HTTP/1.1").to_owned()).unwrap();
                }
                let body = answer.to_string();
                let fields = format!("connection: close\r\ncontent-length: {}", body.len());
                write!(stream, "HTTP/1.1 {status} X\r\n{fields}\r\n\r\n{body}").unwrap();
            }
        });
        let options = AdminOptions { url, token: Some("t0ken".to_owned()), ..Default::default() };
        let client = Client::new(options).unwrap();
        let result = run_delete_expired(&client, KeyDeleteExpired { yes: true });
        (result, ids.try_iter().collect())
    }

    fn answer_keys(expired: &[&str]) -> (u16, Value) {
        let keys = ["a", "b", "c"].map(|id| {
            sample::<ListKeysResponseItem>(&json!({ "id": id, "expired": expired.contains(&id) }))
        });
        (200, json!(keys))
    }

    fn answer_status(code: &str) -> (u16, Value) {
        let status = json!({ "problems": [{ "code": code }] });
        (200, json!(sample::<GetClusterStatusResponse>(&status)))
    }

    #[test]
    fn no_key_is_deleted_while_a_clock_may_be_wrong() {
        for code in ["clock-skew", "clock-jump"] {
            let (result, ids) = delete_expired(vec![answer_keys(&["a"]), answer_status(code)]);
            let message = result.expect_err("a failure").to_string();
            assert!(message.contains(code) && ids.is_empty(), "{message}: {ids:?}");
        }
    }

    #[test]
    fn only_keys_that_are_expired_before_and_after_the_question_are_deleted() {
        let (result, ids) = delete_expired(vec![
            answer_keys(&["a", "b"]),
            answer_status("nearly-full"),
            answer_keys(&["b", "c"]),
            (200, Value::Null),
            answer_keys(&[]),
        ]);
        assert_eq!(ids, ["b"]);
        assert_eq!(result.unwrap().json, Some(json!({ "deleted": ["b"] })));
    }

    #[test]
    fn a_failed_deletion_fails_the_command_and_keeps_the_list_of_earlier_ones() {
        let (result, ids) = delete_expired(vec![
            answer_keys(&["a", "b", "c"]),
            answer_status("nearly-full"),
            answer_keys(&["a", "b", "c"]),
            (200, Value::Null),
            (403, json!({ "code": "AccessDenied", "message": "no", "region": "", "path": "" })),
            answer_keys(&[]),
        ]);
        assert_eq!(ids, ["a", "b"]);
        let output = result.unwrap();
        assert_eq!(output.json, Some(json!({ "deleted": ["a"] })));
        assert!(output.failure.is_some_and(|text| text.starts_with("stopped at the key b")));
    }
}
