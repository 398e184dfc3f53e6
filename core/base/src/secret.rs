//! Recognises secrets by their form, because people paste them where a name or an ID belongs.

/// The beginning of the token of an invitation.
pub const INVITATION_PREFIX: &str = "mews1-";

const HIDDEN: &str = "(hidden)";

/// The IDs of buckets and versions have this many digits. Generated secrets have more.
const ID_LEN_MAX: usize = 32;

/// Nodes and blocks have IDs of the same form as secrets. This many digits tell them apart.
const SHOWN_DIGITS: usize = 8;

/// The hexadecimal ID of an admin token, and the secret after its dot.
const TOKEN_ID_LEN: usize = 24;
const TOKEN_SECRET_LEN: usize = 43;

/// The endings of the names of fields that authenticate a request.
const SIGNATURE_FIELDS: [&str; 5] =
    ["x-amz-algorithm", "x-amz-security-token", "awsaccesskeyid", "credential", "signature"];

fn is_base64(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "+/-_".contains(letter)
}

fn is_url_safe(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "-_".contains(letter)
}

/// Replaces each long run of some letters. `replace` also gets the text before it.
fn replace_runs(
    text: &str,
    is_part: fn(char) -> bool,
    replace: impl Fn(&str, &str) -> Option<String>,
) -> String {
    let mut result = String::with_capacity(text.len());
    for piece in text.split_inclusive(|letter| !is_part(letter)) {
        let run = piece.trim_end_matches(|letter| !is_part(letter));
        let replacement = if run.len() > ID_LEN_MAX { replace(&result, run) } else { None };
        result.push_str(replacement.as_deref().unwrap_or(run));
        result.push_str(&piece[run.len()..]);
    }
    result
}

fn ends_with_token_id(text: &str) -> bool {
    let digits = text.strip_suffix('.').unwrap_or_default().bytes().rev();
    digits.take(TOKEN_ID_LEN).filter(u8::is_ascii_hexdigit).count() == TOKEN_ID_LEN
}

/// Hides invitations and admin tokens. Nothing else has their forms, so this suits any line of the
/// log.
pub fn hide_tokens(text: &str) -> String {
    replace_runs(text, is_url_safe, |before, run| {
        if run.len() == TOKEN_SECRET_LEN && ends_with_token_id(before) {
            return Some(HIDDEN.to_owned());
        }
        let (start, rest) = run.split_once(INVITATION_PREFIX)?;
        (rest.len() > ID_LEN_MAX && looks_random(rest)).then(|| format!("{start}{HIDDEN}"))
    })
}

/// Names and paths have few capitals, and base64 has many.
fn looks_random(run: &str) -> bool {
    let counts = [u8::is_ascii_uppercase, u8::is_ascii_lowercase]
        .map(|has_case| run.bytes().filter(has_case).count());
    counts.iter().all(|count| count * 6 > run.len())
}

/// Also hides all else that looks like a generated secret: long base64, and long hexadecimal
/// numbers but the known IDs.
pub fn hide_secrets(text: &str, is_known_id: impl Fn(&str) -> bool) -> String {
    let hide_base64 = |_: &str, run: &str| looks_random(run).then(|| HIDDEN.to_owned());
    let shorten_number =
        |_: &str, run: &str| (!is_known_id(run)).then(|| format!("{}...", &run[..SHOWN_DIGITS]));
    let text =
        replace_runs(&hide_tokens(text), |letter| letter.is_ascii_hexdigit(), shorten_number);
    replace_runs(&text, is_base64, hide_base64)
}

/// Cuts a text at the value of the first field of a signature.
pub fn hide_signature(text: &str) -> String {
    for (at, _) in text.match_indices(['=', '%']) {
        let (before, rest) = text.split_at(at);
        let is_assignment = ["=", "%3D", "%3d", "%25"].iter().any(|sign| rest.starts_with(sign));
        let is_field = |name: &&str| {
            let start = before.len().saturating_sub(name.len());
            before.as_bytes()[start..].eq_ignore_ascii_case(name.as_bytes())
        };
        if is_assignment && SIGNATURE_FIELDS.iter().any(is_field) {
            return format!("{before}={HIDDEN}");
        }
    }
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_is_hidden_in_each_encoding() {
        for sign in ["=", "%3D", "%253D"] {
            assert_eq!(hide_signature(&format!("/é?Signature{sign}abc")), "/é?Signature=(hidden)");
        }
        assert_eq!(hide_signature("/day=1/signature%20a.png"), "/day=1/signature%20a.png");
    }

    #[test]
    fn secrets_are_hidden_by_their_form_and_names_stay() {
        let random = "aB3-".repeat(11);
        let id = "0f".repeat(12);
        let node = "11".repeat(32);
        for (text, shown) in [
            (format!("at mews1-{random}:3901"), "at (hidden):3901".to_owned()),
            (format!("é{id}.{}", &random[..43]), format!("é{id}.(hidden)")),
        ] {
            assert_eq!(hide_tokens(&text), shown);
        }
        let hide = |text: &str| hide_secrets(text, |id| id == node);
        assert_eq!(hide(&format!("{}@{node}", "ab".repeat(32))), format!("abababab...@{node}"));
        assert_eq!(hide("wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"), HIDDEN);
        for name in ["/Volumes/Data2/mews/the-second-disk/data", "/v2/ReplaceCertificateKeys"] {
            assert_eq!(hide(name), name);
        }
    }
}
