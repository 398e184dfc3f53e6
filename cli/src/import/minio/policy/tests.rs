use super::*;
use crate::transfer::{model::statement::list_texts, plan::policy::check_statement};

fn build_statement(effect: &str, action: &str, resource: &str) -> Value {
    json!({ "Effect": effect, "Action": [action], "Resource": [format!("{ARN_PREFIX}{resource}")] })
}

/// Parses a policy with these statements. Also returns the notes about what is not imported.
fn parse_for(sender: Sender<'_>, statements: Value) -> (SourcePolicy, Vec<String>) {
    let mut notes = Notes::default();
    let policy = SourcePolicy::parse(&[&json!({ "Statement": statements })], sender, &mut notes);
    (policy, notes.omissions)
}

fn parse_for_alice(statements: Value) -> SourcePolicy {
    parse_for(Sender::User("alice"), statements).0
}

/// Translates policies for the bucket `app`. Each statement becomes a line such as
/// `Allow GetObject app/*`.
fn translate_to_lines(policies: &[SourcePolicy]) -> Vec<String> {
    let format = |statement: &Value| {
        assert_eq!(check_statement(statement, "app"), Ok(false), "{statement}");
        let not = if statement["Resource"].is_null() { "Not" } else { "" };
        let [effect, actions, resources] = ["Effect", "Action", &format!("{not}Resource")]
            .map(|name| list_texts(&statement[name]).join(","));
        format!("{effect} {actions} {not}{resources}").replace(ARN_PREFIX, "").replace("s3:", "")
    };
    translate_policies(policies, "app", false).statements.iter().map(format).collect()
}

#[test]
fn pattern_for_all_objects_also_covers_the_bucket() {
    for resource in ["app/*", "*", "a*", "a?p/*"] {
        let policy = parse_for_alice(json!([build_statement("Allow", "s3:*", resource)]));
        assert!(translate_policies(&[policy], "app", false).is_unlimited, "{resource}");
    }
    let lists = parse_for_alice(json!([build_statement("Allow", "s3:ListBucket", "app/*")]));
    assert_eq!(translate_to_lines(&[lists]), ["Allow ListBucket,ListBucketVersions app"]);
    let part = parse_for_alice(json!([build_statement("Allow", "s3:ListBucket", "app/a/*")]));
    assert_eq!(translate_to_lines(&[part]), [""; 0]);
}

#[test]
fn deny_for_all_objects_also_closes_the_bucket() {
    let all = build_statement("Allow", "s3:*", "*");
    let policy = parse_for_alice(json!([all, build_statement("Deny", "s3:*", "app/*")]));
    assert!(policy.owns_new_buckets(&["app".to_owned()]) && !policy.owns_new_buckets(&[]));
    assert_eq!(translate_to_lines(&[policy]), [""; 0]);
}

#[test]
fn star_inside_a_bucket_name_is_translated() {
    let policy = parse_for_alice(json!([build_statement("Allow", "s3:GetObject", "a*p/doc/*")]));
    assert_eq!(
        translate_to_lines(&[policy]),
        ["Allow GetObject,GetObjectVersion app/*p/doc/*,app/doc/*"]
    );
}

#[test]
fn deleting_a_version_needs_delete_object_and_no_deny() {
    let versions = |effect| build_statement(effect, "s3:DeleteObjectVersion", "app/*");
    assert_eq!(translate_to_lines(&[parse_for_alice(json!([versions("Allow")]))]), [""; 0]);
    let deletes = build_statement("Allow", "s3:DeleteObject", "app/*");
    let policy = parse_for_alice(json!([deletes, versions("Deny")]));
    assert_eq!(translate_to_lines(&[policy]), ["Allow DeleteObject app/*"]);
}

#[test]
fn service_account_gets_what_both_policies_allow() {
    let account = Sender::ServiceAccount("alice");
    let [parent, own] = ["app/${aws:username}/*", "app/*.jpg"]
        .map(|it| parse_for(account, json!([build_statement("Allow", "s3:GetObject", it)])).0);
    let expected = [
        "Allow GetObject,GetObjectVersion app/*.jpg",
        "Deny GetObject,GetObjectVersion Notapp/alice/*,app",
    ];
    assert_eq!(translate_to_lines(&[parent, own]), expected);
}

#[test]
fn unknown_condition_drops_an_allow_and_widens_a_deny() {
    let with_condition = |effect, resource| {
        let mut statement = build_statement(effect, "s3:GetObject", resource);
        statement["Condition"] = json!({ "StringEquals": { "jwt:sub": ["x"] } });
        statement
    };
    let plain = build_statement("Allow", "s3:GetObject", "app/a/*");
    let statements =
        json!([plain, with_condition("Allow", "*"), with_condition("Deny", "app/a/b*")]);
    let (policy, omissions) = parse_for(Sender::User("alice"), statements);
    let expected =
        ["Allow GetObject,GetObjectVersion app/a/*", "Deny GetObject,GetObjectVersion app/a/b*"];
    assert_eq!(translate_to_lines(&[policy]), expected);
    assert_eq!(omissions.len(), 2, "{omissions:?}");
}

#[test]
fn condition_on_the_user_name_holds_for_its_service_accounts() {
    let mut deny = build_statement("Deny", "s3:*", "*");
    deny["Condition"] = json!({ "StringEquals": { "aws:username": ["alice"] } });
    let statements = json!([build_statement("Allow", "s3:*", "*"), deny]);
    for (user, is_unlimited) in [("alice", false), ("bob", true)] {
        let (policy, _) = parse_for(Sender::ServiceAccount(user), statements.clone());
        let rights = translate_policies(&[policy], "app", false);
        assert_eq!(
            (rights.is_unlimited, rights.statements.is_empty()),
            (is_unlimited, !is_unlimited)
        );
    }
}

#[test]
fn not_action_and_not_resource_are_translated() {
    let reads = build_statement("Allow", "s3:GetObject", "app/*");
    let deletes = build_statement("Allow", "s3:DeleteObject", "app/*");
    let deny = json!({
        "Effect": "Deny", "NotAction": ["s3:Get*"], "NotResource": [format!("{ARN_PREFIX}app/tmp/*")],
    });
    let expected = [
        "Allow DeleteObject,DeleteObjectVersion,GetObject,GetObjectVersion app/*",
        "Deny DeleteObject,DeleteObjectVersion Notapp/tmp/*,app",
    ];
    assert_eq!(translate_to_lines(&[parse_for_alice(json!([reads, deletes, deny]))]), expected);
}
