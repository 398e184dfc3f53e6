//! The requests that policies allow and deny for one action in one bucket, and how to combine them.
//!
//! A service account of MinIO may do only what two policies both allow. A bucket in Mews has one
//! policy, so such an intersection must be expressed by `Allow` and `Deny` statements. Where that
//! is impossible, the result allows less, and the caller is told that it is not exact.

use std::collections::BTreeSet;

/// A set of objects in a bucket.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyPatterns {
    /// Patterns for object keys, with `*` and `?`.
    pub patterns: BTreeSet<String>,
    /// Whether the set has the objects that match none of the patterns, as with `NotResource`.
    pub is_negated: bool,
}

impl KeyPatterns {
    pub fn all() -> Self {
        Self { patterns: ["*".to_owned()].into(), is_negated: false }
    }
}

/// The requests that one statement applies to: those for these objects, if the condition holds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Coverage {
    pub keys: KeyPatterns,
    /// The `Condition` as JSON; empty for none.
    pub condition: String,
}

impl Coverage {
    /// Every request.
    fn all() -> Self {
        Self { keys: KeyPatterns::all(), condition: String::new() }
    }
}

/// Decides about one action in one bucket. A request is allowed if something in `allows` covers it,
/// and nothing in `denies` does. The default allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActionRules {
    pub allows: BTreeSet<Coverage>,
    pub denies: BTreeSet<Coverage>,
}

impl ActionRules {
    /// Drops the parts that have no effect: everything if no request can be allowed, and all
    /// narrower allowances beside one that covers every request.
    pub fn simplify(mut self) -> Self {
        if self.allows.is_empty() || self.denies.contains(&Coverage::all()) {
            return Self::default();
        }
        if self.allows.contains(&Coverage::all()) {
            self.allows = [Coverage::all()].into();
        }
        self
    }

    /// Whether every request is allowed.
    pub fn is_unlimited(&self) -> bool {
        self.denies.is_empty() && self.allows.contains(&Coverage::all())
    }

    /// All requests that `allows` does not cover, if one statement can describe them. For `a/*` and
    /// `b/*`, that is "neither `a/*` nor `b/*`". A condition cannot be inverted.
    fn complement_allows(&self) -> Option<Coverage> {
        if self.allows.iter().any(|allow| !allow.condition.is_empty()) {
            return None;
        }
        let has_negation = self.allows.iter().any(|allow| allow.keys.is_negated);
        if has_negation && self.allows.len() > 1 {
            return None;
        }
        let patterns = self.allows.iter().flat_map(|allow| allow.keys.patterns.clone()).collect();
        let keys = KeyPatterns { patterns, is_negated: !has_negation };
        Some(Coverage { keys, condition: String::new() })
    }

    /// The rules that allow only what both `self` and `other` allow. If the result allows less than
    /// that, `is_exact` is set to false.
    pub fn intersect(self, other: Self, is_exact: &mut bool) -> Self {
        let mut denies = &self.denies | &other.denies;
        let is_within = |inner: &Self, outer: &Self| {
            outer.allows.contains(&Coverage::all()) || inner.allows.is_subset(&outer.allows)
        };
        let allows = if is_within(&self, &other) {
            self.allows
        } else if is_within(&other, &self) {
            other.allows
        } else if let Some(outside_self) = self.complement_allows() {
            // "A and B" is the same as "allow B, and deny all that is not A".
            denies.insert(outside_self);
            other.allows
        } else if let Some(outside_other) = other.complement_allows() {
            denies.insert(outside_other);
            self.allows
        } else {
            *is_exact = false;
            &self.allows & &other.allows
        };
        Self { allows, denies }.simplify()
    }

    /// The rules that allow what either `self` or `other` allows. A denial of one side then also
    /// limits the other side. So if their denials differ, `is_exact` is set to false.
    pub fn unite(self, other: Self, is_exact: &mut bool) -> Self {
        if other.allows.is_empty() || self.is_unlimited() {
            return self;
        }
        if self.allows.is_empty() || other.is_unlimited() {
            return other;
        }
        if self.denies != other.denies {
            *is_exact = false;
        }
        Self { allows: &self.allows | &other.allows, denies: &self.denies | &other.denies }
            .simplify()
    }
}
