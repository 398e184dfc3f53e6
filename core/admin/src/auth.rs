//! Tokens in the configuration, and the `Authorization` header.

use ring::digest::{SHA256, digest};

/// The tokens of the configuration. Stored as hashes, so that they can be neither printed nor sent.
#[derive(Clone, Default)]
pub struct Tokens {
    admin: Option<[u8; 32]>,
    metrics: Option<[u8; 32]>,
    metrics_need_token: bool,
}

impl std::fmt::Debug for Tokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tokens")
            .field("admin", &self.admin.is_some())
            .field("metrics", &self.metrics.is_some())
            .field("metrics_need_token", &self.metrics_need_token)
            .finish()
    }
}

impl Tokens {
    /// `admin` permits everything except reading metrics, and `metrics` permits nothing else. Takes
    /// them as they are in their files or in the configuration. An empty one is none.
    pub fn new(admin: Option<&str>, metrics: Option<&str>) -> Self {
        let hash = |token: Option<&str>| {
            let token = token.map(str::trim).filter(|token| !token.is_empty());
            token.map(|token| hash_token(token.as_bytes()))
        };
        Self { admin: hash(admin), metrics: hash(metrics), metrics_need_token: false }
    }

    /// Whether metrics need a token even if none is configured for them.
    #[must_use]
    pub fn metrics_need_token(mut self, needed: bool) -> Self {
        self.metrics_need_token = needed;
        self
    }

    pub fn has_admin(&self) -> bool {
        self.admin.is_some()
    }

    /// Identifies the admin token in the row of a session.
    pub(super) fn hash_admin(&self, salt: &[u8; 32]) -> Option<[u8; 32]> {
        self.admin.map(|hash| hash_token(&[hash, *salt].concat()))
    }

    pub fn has_metrics(&self) -> bool {
        self.metrics.is_some()
    }

    /// Whether an `Authorization` header contains the admin token. Constant time.
    pub fn is_admin(&self, authorization: Option<&[u8]>) -> bool {
        matches_token(authorization, self.admin)
    }

    /// Whether a request with this `Authorization` header may read metrics. Every request may,
    /// unless a token for them is configured or required.
    pub fn allows_metrics(&self, authorization: Option<&[u8]>) -> bool {
        let open = self.metrics.is_none() && !self.metrics_need_token;
        open || matches_token(authorization, self.metrics)
    }
}

/// Whether an `Authorization` header contains the token with this hash.
fn matches_token(authorization: Option<&[u8]>, expected: Option<[u8; 32]>) -> bool {
    let (Some(token), Some(expected)) = (authorization.and_then(parse_bearer), expected) else {
        return false;
    };
    constant_time_eq(&expected, &hash_token(token))
}

/// Compares two hashes in constant time, which `blake3::Hash` guarantees for `==`.
pub(super) fn constant_time_eq(a: &[u8; 32], b: &[u8; 32]) -> bool {
    blake3::Hash::from_bytes(*a) == blake3::Hash::from_bytes(*b)
}

/// SHA-256, as tokens are stored.
pub(super) fn hash_token(token: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, token).as_ref());
    hash
}

/// The token of `Bearer TOKEN` (RFC 6750 §2.1). The name of the scheme is case-insensitive (RFC
/// 9110 §11.1).
pub(super) fn parse_bearer(header: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = header.split_at_checked(7)?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_admin_token_is_accepted() {
        let tokens = Tokens::new(Some("s3cret\n"), Some("other"));
        assert!(
            tokens.is_admin(Some(b"Bearer s3cret")) && tokens.is_admin(Some(b"bearer  s3cret"))
        );
        for wrong in [
            "",
            "Bearer",
            "Bearer ",
            "Bearer s3cre",
            "Bearer s3cret2",
            "Basic s3cret",
            "Bearer other",
        ] {
            assert!(!tokens.is_admin(Some(wrong.as_bytes())), "{wrong}");
        }
        assert!(!tokens.is_admin(None));
        for none in [Tokens::new(None, None), Tokens::new(Some("  \n"), Some("other"))] {
            assert!(!none.has_admin() && !none.is_admin(Some(b"Bearer ")));
        }
    }

    #[test]
    fn metrics_are_open_until_a_token_is_configured_or_needed() {
        let open = Tokens::new(Some("s3cret"), None);
        assert!(open.allows_metrics(None) && open.allows_metrics(Some(b"Bearer x")));
        let needed = open.metrics_need_token(true);
        assert!(!needed.allows_metrics(None) && !needed.allows_metrics(Some(b"Bearer ")));
        for tokens in [Tokens::new(None, Some("m")), Tokens::new(Some("s3cret"), Some("m\n"))] {
            assert!(tokens.allows_metrics(Some(b"Bearer m")));
            for wrong in [None, Some(&b"Bearer "[..]), Some(b"Bearer s3cret"), Some(b"m")] {
                assert!(!tokens.allows_metrics(wrong), "{wrong:?}");
            }
        }
    }

    #[test]
    fn debug_output_hides_tokens() {
        let text = format!("{:?}", Tokens::new(Some("s3cret"), Some("other")));
        assert_eq!(text, "Tokens { admin: true, metrics: true, metrics_need_token: false }");
    }
}
