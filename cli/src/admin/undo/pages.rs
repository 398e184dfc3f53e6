//! Reads the pages of an undo, and prints the objects that it omits, or that may have been deleted
//! after `--until`.

use std::{
    thread,
    time::{Duration, Instant},
};

use mews_admin_api::{
    api::{UndoPage, UndoRequest, UndoSums},
    call,
};

use crate::{
    admin::{Client, Failure, follow_pages},
    page::{Page, Screen},
    terminal,
};

/// How long a page is repeated after a 503. A node restarts within that time.
const RETRY_TIMEOUT: Duration = Duration::from_mins(1);

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Visits each page of a plan, or of the work.
pub(super) fn read_pages(
    client: &Client,
    request: &UndoRequest,
    mut visit: impl FnMut(UndoPage) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut request = request.clone();
    let result = follow_pages(|cursor: Option<String>| {
        request.cursor = cursor;
        let mut page = fetch_page(client, &request)?;
        // Another bucket may take the name between two pages.
        request.bucket = None;
        request.bucket_id = Some(page.bucket_id.clone());
        let next = page.next.take();
        visit(page)?;
        Ok(next)
    });
    terminal::clear_status_line();
    result
}

/// A page may be repeated: the objects that are back by then stay as they are.
fn fetch_page(client: &Client, request: &UndoRequest) -> Result<UndoPage, Failure> {
    let until = Instant::now() + RETRY_TIMEOUT;
    let mut has_warned = false;
    loop {
        match client.post(call::UndoDeletions, request) {
            Err(Failure::Api { status: 503, message, .. }) if Instant::now() < until => {
                if !has_warned {
                    terminal::clear_status_line();
                    terminal::print_warning(&format!("retrying for up to a minute: {message}"));
                    has_warned = true;
                }
                thread::sleep(RETRY_DELAY);
            }
            answer => return answer?.parse(),
        }
    }
}

/// Prints lines while the command runs. With `--json`, stdout is only for the document.
#[derive(Clone, Copy, Debug)]
pub(super) struct Printer {
    pub as_json: bool,
}

impl Printer {
    pub fn print(self, page: &Page) -> Result<(), Failure> {
        terminal::clear_status_line();
        if self.as_json {
            terminal::print_to_stderr(page);
            return Ok(());
        }
        terminal::print_escaped(&page.render(Screen::of_stdout()))
            .map_err(|error| Failure::Failed(format!("cannot write the output: {error}")))
    }

    /// Names the omitted and the undated objects of a page, except those in `printed`.
    pub fn print_exceptions(self, page: &UndoPage, printed: &UndoSums) -> Result<(), Failure> {
        let mut lines = Vec::new();
        for omission in page.omitted.iter().filter(|it| !printed.omitted.contains(it)) {
            lines.push(format!("! {}: {}", omission.key, omission.message));
        }
        for key in page.undated.iter().filter(|key| !printed.undated.contains(key)) {
            lines.push(format!(
                "? {key}: included, but may have been deleted or overwritten after --until"
            ));
        }
        for object in page.returning.iter().filter(|it| it.may_be_deleted_later) {
            lines.push(format!(
                "? {}: included because it was modified in this period, but may have been deleted \
                 after --until",
                object.key
            ));
        }
        if lines.is_empty() {
            return Ok(());
        }
        self.print(&Page::new().lines(lines))
    }
}
