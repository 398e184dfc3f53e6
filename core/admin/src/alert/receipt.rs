//! Decides whether a service has accepted a message.

use mews_cluster::alert::Receipt;
use mews_domain::alert::{AlertFormat, AlertTarget};

use super::message::clip_text;

/// Healthchecks answers a ping that it ignores with status 200, and `OK (not found)` or
/// `OK (rate limited)`.
const IGNORED_PING: &str = "OK (";

const QUOTED_MAX: usize = 200;

/// A shorter word of a URL is no secret.
const SECRET_LEN_MIN: usize = 4;

pub(super) fn check_receipt(target: &AlertTarget, receipt: &Receipt) -> Result<(), String> {
    let Receipt { status, text } = receipt;
    let advice = match status {
        200..300 if text.starts_with(IGNORED_PING) => {
            "the service has ignored it; compare the URL with that of the check"
        }
        200..300 => return Ok(()),
        300..400 => "redirects are not followed, so add the final URL",
        429 | 500.. => "the service is unavailable",
        400 | 413 if target.format == AlertFormat::Json => {
            "the service refuses plain JSON of this size; add the URL again with its format, such \
             as --format ntfy"
        }
        _ => "check the URL, its token and its format",
    };
    let text = text.trim();
    if text.is_empty() || repeats_secret(target, text) {
        return Err(format!("status {status}; {advice}"));
    }
    Err(format!("status {status}, {:?}; {advice}", clip_text(text, QUOTED_MAX)))
}

/// Error pages often repeat the path, and a failure goes to the log and the status.
fn repeats_secret(target: &AlertTarget, text: &str) -> bool {
    let path = target.url.splitn(4, ['/', '?']).nth(3);
    let mut secrets = path.into_iter().chain(target.authorization.as_deref());
    let is_repeated = |secret: &str| {
        let words = secret.split(|letter: char| !letter.is_ascii_alphanumeric());
        words.chain([secret]).any(|word| word.len() >= SECRET_LEN_MIN && text.contains(word))
    };
    secrets.any(is_repeated)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_answer(status: u16, text: &str) -> Result<(), String> {
        let target = AlertTarget {
            id: String::new(),
            format: AlertFormat::Heartbeat,
            url: "https://a.test/ping/5bf66975".to_owned(),
            authorization: Some("Bearer tk_0123".to_owned()),
        };
        check_receipt(&target, &Receipt { status, text: text.to_owned() })
    }

    #[test]
    fn heartbeat_to_an_unknown_check_fails() {
        assert_eq!(check_answer(200, "OK"), Ok(()));
        for text in ["OK (not found)", "OK (rate limited)"] {
            assert!(check_answer(200, text).is_err_and(|error| error.contains(text)), "{text}");
        }
    }

    #[test]
    fn answer_that_repeats_a_secret_is_not_quoted() {
        for text in ["Cannot GET %2F5bf66975", "unknown token tk_0123"] {
            let expected = "status 404; check the URL, its token and its format";
            assert_eq!(check_answer(404, text), Err(expected.to_owned()));
        }
    }
}
