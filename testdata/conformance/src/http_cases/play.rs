//! Runs a case against a daemon.

use std::{thread, time::Duration};

use super::table::{CaseStep, ConnectionState, ExpectedOutcome, HttpCase, expand_template};
use crate::{
    daemon::{BUCKET, Daemon},
    signed::{self, presign_target},
    wire::{NoResponse, RawConnection, Response},
};

/// The timeout of immediate answers. The build is unoptimised, and other tests run concurrently.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

struct CaseRunner<'a> {
    daemon: &'a Daemon,
    wire: RawConnection,
    /// The number of bytes per packet, if they are split.
    packet_size: Option<usize>,
    timeout: Duration,
    last_response: Option<Response>,
}

/// Runs the case. The error describes the unexpected result.
pub(super) fn run_case(daemon: &Daemon, case: &HttpCase) -> Result<(), String> {
    for step in &case.steps {
        if let CaseStep::PutObject { key, text } = step {
            let response = signed::put(daemon, key, text.as_bytes());
            expect_status(&response, 200, "storing the object beforehand")?;
        }
    }
    let conn = RawConnection::connect(daemon.s3());
    let mut player = CaseRunner {
        daemon,
        wire: conn,
        packet_size: None,
        timeout: RESPONSE_TIMEOUT,
        last_response: None,
    };
    case.steps.iter().try_for_each(|step| player.run_step(step))
}

impl CaseRunner<'_> {
    fn run_step(&mut self, step: &CaseStep) -> Result<(), String> {
        match step {
            CaseStep::PutObject { .. } => {}
            CaseStep::Send(text) => self.send(text),
            CaseStep::Split(size) => self.packet_size = Some(*size),
            CaseStep::Pause(wait) => thread::sleep(*wait),
            CaseStep::HalfClose => self.wire.half_close(),
            CaseStep::SetTimeout(timeout) => self.timeout = *timeout,
            CaseStep::Expect { head_only, any_of } => {
                return self.expect_response(*head_only, any_of);
            }
            CaseStep::ExpectBody(text) => {
                let body = self.last_response()?.body.as_slice();
                if body != text.as_bytes() {
                    return Err(format!("the body is {:?}", String::from_utf8_lossy(body)));
                }
            }
            CaseStep::ExpectHeader { name, value } => match self.last_response()?.header(name) {
                Some(found) if value == "*" || found.eq_ignore_ascii_case(value) => {}
                found => return Err(format!("{name} is {found:?}")),
            },
            CaseStep::ExpectNoHeader(name) => {
                if let Some(value) = self.last_response()?.header(name) {
                    return Err(format!("{name} is there: {value:?}"));
                }
            }
            CaseStep::ExpectStored { key, text } => {
                let response = signed::get(self.daemon, key);
                expect_status(&response, 200, &format!("reading {key}"))?;
                if response.body != text.as_bytes() {
                    let body = String::from_utf8_lossy(&response.body);
                    return Err(format!("{key} holds {body:?}"));
                }
            }
            CaseStep::ExpectAbsent(key) => {
                expect_status(&signed::get(self.daemon, key), 404, &format!("reading {key}"))?;
            }
        }
        Ok(())
    }

    fn last_response(&self) -> Result<&Response, String> {
        self.last_response.as_ref().ok_or_else(|| "there is no response to look at".to_owned())
    }

    fn send(&mut self, text: &str) {
        let daemon = self.daemon;
        let bytes = expand_template(text, &|name| {
            Some(match name.split_once(' ').unwrap_or((name, "")) {
                ("host", _) => daemon.s3().to_string(),
                ("bucket", _) => BUCKET.to_owned(),
                ("put", key) => presign_target(daemon, "PUT", key, &[]),
                ("get", key) => presign_target(daemon, "GET", key, &[]),
                ("head", key) => presign_target(daemon, "HEAD", key, &[]),
                ("delete", key) => presign_target(daemon, "DELETE", key, &[]),
                ("chunked", key_and_length) => {
                    let (key, length) = key_and_length.split_once(' ')?;
                    presign_target(daemon, "PUT", key, &[("x-amz-decoded-content-length", length)])
                }
                _ => return None,
            })
        });
        match self.packet_size {
            None => {
                self.wire.send(&bytes);
            }
            Some(size) => {
                for piece in bytes.chunks(size) {
                    self.wire.send(piece);
                    // Usually long enough for the daemon to receive them separately.
                    thread::sleep(Duration::from_micros(300));
                }
            }
        }
    }

    fn expect_response(
        &mut self,
        head_only: bool,
        any_of: &[ExpectedOutcome],
    ) -> Result<(), String> {
        let mut received = self.wire.response(head_only, self.timeout);
        if received.as_ref().is_ok_and(|response| response.status == 100)
            && !any_of.iter().any(|outcome| outcome.allows(100))
        {
            received = self.wire.response(head_only, self.timeout);
        }
        let response = match received {
            Err(NoResponse::Closed)
                if any_of.iter().any(|o| matches!(o, ExpectedOutcome::Closed)) =>
            {
                return Ok(());
            }
            Err(error) => return Err(format!("no response: {error:?}")),
            Ok(response) => response,
        };
        let status = response.status;
        if !response.complete {
            return Err(format!("the body of the {status} was cut short"));
        }
        let fates: Vec<ConnectionState> = any_of
            .iter()
            .filter(|outcome| outcome.allows(status))
            .filter_map(|outcome| match outcome {
                ExpectedOutcome::Response { connection, .. } => Some(*connection),
                ExpectedOutcome::Closed => None,
            })
            .collect();
        if fates.is_empty() {
            let body = String::from_utf8_lossy(&response.body).into_owned();
            return Err(format!("the status is {status}: {body}"));
        }
        let said_close = response.header("connection") == Some("close");
        self.last_response = Some(response);
        let mut problem = None;
        for connection in fates {
            match self.check_connection(connection, said_close) {
                Ok(()) => return Ok(()),
                Err(what) => problem = Some(format!("after the {status}: {what}")),
            }
        }
        problem.map_or(Ok(()), Err)
    }

    fn check_connection(&mut self, fate: ConnectionState, said_close: bool) -> Result<(), String> {
        match fate {
            ConnectionState::Open | ConnectionState::Any => Ok(()),
            ConnectionState::Close => self.expect_close(),
            ConnectionState::KeepAlive if said_close => {
                Err("it says `connection: close`".to_owned())
            }
            ConnectionState::KeepAlive => {
                self.wire.send(b"GET / HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n");
                let probe = self.wire.response(false, RESPONSE_TIMEOUT);
                let probe = probe.map_err(|error| format!("no second response: {error:?}"))?;
                expect_status(&probe, 403, "the next request on the connection")?;
                self.expect_close()
            }
        }
    }

    fn expect_close(&mut self) -> Result<(), String> {
        match self.wire.wait_for_close(RESPONSE_TIMEOUT) {
            Ok(true) => Ok(()),
            Ok(false) => Err("the connection stays open".to_owned()),
            Err(more) => {
                let more = &more[..more.len().min(100)];
                Err(format!("more bytes came: {:?}", String::from_utf8_lossy(more)))
            }
        }
    }
}

fn expect_status(response: &Response, status: u16, doing: &str) -> Result<(), String> {
    if response.status == status {
        return Ok(());
    }
    let body = String::from_utf8_lossy(&response.body);
    Err(format!("{doing}: {} instead of {status}: {body}", response.status))
}
