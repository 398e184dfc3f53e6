//! Decides which tags, locks and ACLs of a copy in the cluster are changed to match its original at
//! the source.
//!
//! A change that only adds or protects is always made: a new tag, a longer retention, a private
//! ACL. The opposite changes need `--overwrite`, because a client of the cluster may have set the
//! copy's attributes on purpose.

use mews_base::date;
use mews_s3::request::acl::canned_name;

use crate::transfer::model::{
    attributes::{Attributes, Retention},
    xml::escape_xml,
};

/// A PUT request that changes one attribute of a version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttributeUpdate {
    /// The query parameter that names the attribute, such as `tagging`.
    pub parameter: &'static str,
    pub header: Option<(&'static str, &'static str)>,
    /// The body of the request.
    pub document: String,
}

impl AttributeUpdate {
    /// Sets a retention; `None` removes it. The request may shorten a retention in governance mode.
    pub fn set_retention(retention: Option<Retention>) -> Self {
        let content = retention.map(|retention| {
            let mode = retention.mode();
            let until = date::to_iso8601(retention.until);
            format!("<Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate>")
        });
        Self {
            parameter: "retention",
            header: Some(("x-amz-bypass-governance-retention", "true")),
            document: format!("<Retention>{}</Retention>", content.unwrap_or_default()),
        }
    }

    fn set_tags(source: &Attributes) -> Self {
        let format_tag = |(key, value): (&String, &String)| {
            format!("<Tag><Key>{}</Key><Value>{}</Value></Tag>", escape_xml(key), escape_xml(value))
        };
        let tags: String = source.tags.iter().map(format_tag).collect();
        let document = format!("<Tagging><TagSet>{tags}</TagSet></Tagging>");
        Self { parameter: "tagging", header: None, document }
    }

    fn set_legal_hold(source: &Attributes) -> Self {
        let status = if source.has_legal_hold { "ON" } else { "OFF" };
        let document = format!("<LegalHold><Status>{status}</Status></LegalHold>");
        Self { parameter: "legal-hold", header: None, document }
    }

    fn set_acl(source: &Attributes) -> Self {
        let header = Some(("x-amz-acl", source.acl.map_or("private", canned_name)));
        Self { parameter: "acl", header, document: String::new() }
    }
}

/// The updates for one copy.
#[derive(Default)]
pub struct AttributePlan {
    pub updates: Vec<AttributeUpdate>,
    /// Whether the copy still differs from its original after the updates.
    pub stays_different: bool,
}

impl AttributePlan {
    /// Plans the update of a differing attribute if `is_allowed` is set. Otherwise, notes that the
    /// attribute stays different.
    fn add_update(&mut self, update: AttributeUpdate, is_allowed: bool) {
        if is_allowed {
            self.updates.push(update);
        } else {
            self.stays_different = true;
        }
    }
}

/// Plans the updates that give `copy` the attributes of `source`.
pub fn plan_updates(source: &Attributes, copy: &Attributes, overwrites: bool) -> AttributePlan {
    let Attributes { tags, retention, has_legal_hold, acl } = source;
    let mut plan = AttributePlan::default();
    if *tags != copy.tags {
        let removes_tag = copy.tags.keys().any(|key| !tags.contains_key(key));
        plan.add_update(AttributeUpdate::set_tags(source), overwrites || !removes_tag);
    }
    let weakens_lock = !protects_as_well(*retention, copy.retention);
    let strengthens_lock = !protects_as_well(copy.retention, *retention);
    if weakens_lock || strengthens_lock {
        // Nobody can weaken a retention in compliance mode, not even with `--overwrite`.
        let may_weaken = overwrites && copy.retention.is_some_and(|present| !present.is_compliance);
        plan.add_update(AttributeUpdate::set_retention(*retention), may_weaken || !weakens_lock);
    }
    if *has_legal_hold != copy.has_legal_hold {
        plan.add_update(AttributeUpdate::set_legal_hold(source), overwrites || *has_legal_hold);
    }
    if *acl != copy.acl {
        plan.add_update(AttributeUpdate::set_acl(source), overwrites || acl.is_none());
    }
    plan
}

/// Whether the retention `one` protects a version at least as well as `other`. `None` protects
/// nothing.
fn protects_as_well(one: Option<Retention>, other: Option<Retention>) -> bool {
    match (one, other) {
        (_, None) => true,
        (None, Some(_)) => false,
        (Some(one), Some(other)) => one.is_at_least(other),
    }
}

#[cfg(test)]
mod tests {
    use mews_base::time::Timestamp;
    use mews_store::table::public::Acl;

    use super::*;

    /// The attributes that are updated, joined by spaces, and whether a difference stays.
    fn list_updates(source: &Attributes, copy: &Attributes, overwrites: bool) -> (String, bool) {
        let plan = plan_updates(source, copy, overwrites);
        let names: Vec<_> = plan.updates.iter().map(|update| update.parameter).collect();
        (names.join(" "), plan.stays_different)
    }

    #[test]
    fn tags_and_locks_are_added_but_only_overwrite_removes_them() {
        let retention = Some(Retention { is_compliance: false, until: Timestamp(5000) });
        let tags = [("k".to_owned(), "v".to_owned())].into();
        let locked = Attributes { tags, retention, has_legal_hold: true, acl: None };
        let plain = Attributes::default();
        let all = "tagging retention legal-hold".to_owned();
        assert_eq!(list_updates(&locked, &locked, true), (String::new(), false));
        assert_eq!(list_updates(&locked, &plain, false), (all.clone(), false));
        assert_eq!(list_updates(&plain, &locked, false), (String::new(), true));
        assert_eq!(list_updates(&plain, &locked, true), (all, false));
    }

    #[test]
    fn copy_becomes_private_at_once_and_public_only_with_overwrite() {
        let plain = Attributes::default();
        let acl = Some(Acl::PublicRead);
        let public = Attributes { acl, ..Attributes::default() };
        assert_eq!(list_updates(&plain, &public, false), ("acl".to_owned(), false));
        assert_eq!(list_updates(&public, &plain, false), (String::new(), true));
    }
}
