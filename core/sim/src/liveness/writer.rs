//! A client that updates one object with `If-Match`, and repeats a failed write as an SDK does.

use crate::host::HttpResponse;

/// Longer than `inline_max`, so that the object needs a block.
const LONG_PADDING: usize = 200;

pub(super) struct Writer {
    pub host: usize,
    pub key: &'static str,
    /// Makes its bodies and its requests differ from those of other writers.
    name: usize,
    has_long_bodies: bool,
    write_count: u64,
    /// The entity tag that the current write demands. `None` while the writer reads.
    base: Option<String>,
}

/// What an answer means for the checker.
pub(super) enum Progress {
    /// A write has replaced the object with this entity tag.
    Replaced(String),
    /// A write was refused for good.
    Lost,
    None,
}

impl Writer {
    pub fn new(name: usize, host: usize, key: &'static str, has_long_bodies: bool) -> Self {
        Self { host, key, name, has_long_bodies, write_count: 0, base: None }
    }

    pub fn is_writing(&self) -> bool {
        self.base.is_some()
    }

    /// The next request, in the syntax of the table of round trips, and its headers.
    pub fn describe_request(&self) -> (String, Vec<(&'static str, String)>) {
        let Some(base) = &self.base else { return (format!("HEAD {}", self.key), Vec::new()) };
        let id = format!("{}-{}", self.name, self.write_count);
        let padding = ".".repeat(if self.has_long_bodies { LONG_PADDING } else { 0 });
        let text = format!("PUT {} {id}{padding}", self.key);
        (text, vec![("if-match", base.clone()), ("amz-sdk-invocation-id", id)])
    }

    /// `None` is a broken connection.
    pub fn handle_response(&mut self, response: Option<HttpResponse>) -> Result<Progress, String> {
        let Some(response) = response.filter(|response| response.head.status < 500) else {
            return Ok(Progress::None);
        };
        match (self.base.take(), response.head.status) {
            (None, 200) => {
                self.base = response.header("etag");
                self.write_count += 1;
                Ok(Progress::None)
            }
            (Some(base), 200) => Ok(Progress::Replaced(base)),
            (Some(_), 412) => Ok(Progress::Lost),
            (_, status) => Err(format!("a writer of {} was answered {status}", self.key)),
        }
    }
}
