//! A tiny universe of buckets and objects, and the edits between two states.

use mews_domain::{
    bucket::{readers::Object, setting::BucketSetting},
    policy::BucketPolicy,
};
use mews_store::table::{
    access::{BucketRow, PublicRead, Versioning},
    object::Tags,
    public::Acl,
};
use proptest::{collection::vec, prelude::*};
use serde_json::{Value, json};

use crate::{bucket::document::parse_settings, request::acl::canned_name};

pub const BUCKET: &str = "bucket";

/// The last access key is in no policy.
pub const KEY_IDS: [&str; 3] = ["alice", "bob", "another"];

pub const OBJECT_KEYS: [&str; 6] =
    ["a/x", "a/b/x", "c", "home/alice/x", "home/another/x", "a/long"];

pub const ADDRESSES: [&str; 2] = ["10.0.0.1:1000", "192.0.2.1:1000"];

pub const REFERERS: [&str; 2] = ["https://own.example/", "https://other.example/"];

pub const LISTED_PREFIXES: [&str; 3] = ["", "a/", "home/alice/"];

const PRINCIPALS: &[(&str, &[&str])] = &[
    ("Principal", &["*"]),
    ("Principal", &["*"]),
    ("Principal", &["*"]),
    ("Principal", &["arn:aws:iam:::root"]),
    ("Principal", &["arn:aws:iam:::user/alice"]),
    ("Principal", &["arn:aws:iam:::user/alice", "arn:aws:iam:::user/bob"]),
    ("NotPrincipal", &["arn:aws:iam:::user/alice"]),
];

const ACTIONS: &[(&str, &[&str])] = &[
    ("Action", &["s3:GetObject"]),
    ("Action", &["s3:GetObject"]),
    ("Action", &["s3:GetObject", "s3:ListBucket"]),
    ("Action", &["s3:GetObjectVersion", "s3:ListBucketVersions"]),
    ("Action", &["s3:PutObject", "s3:DeleteObject"]),
    ("Action", &["s3:*"]),
    ("NotAction", &["s3:GetObject"]),
];

/// Each follows the name of the bucket.
const RESOURCES: &[(&str, &[&str])] = &[
    ("Resource", &["", "/*"]),
    ("Resource", &["/*"]),
    ("Resource", &["/a/*"]),
    ("Resource", &["", "/a/b/*", "/c"]),
    ("Resource", &["/a/?"]),
    ("Resource", &["/home/${aws:username}/*"]),
    ("NotResource", &["/a/*"]),
    ("NotResource", &["", "/a/b/*", "/home/${aws:username}/*"]),
];

/// Operator, key and value. A higher choice is a statement without a condition.
const CONDITIONS: &[[&str; 3]] = &[
    ["StringEquals", "s3:ExistingObjectTag/public", "yes"],
    ["StringNotEquals", "s3:ExistingObjectTag/public", "yes"],
    ["Null", "s3:ExistingObjectTag/public", "false"],
    ["IpAddress", "aws:SourceIp", "10.0.0.0/8"],
    ["NotIpAddress", "aws:SourceIp", "10.0.0.0/8"],
    ["StringEquals", "aws:Referer", REFERERS[0]],
    ["StringNotEquals", "aws:Referer", REFERERS[0]],
    ["StringEquals", "aws:username", "bob"],
    ["ArnNotEquals", "aws:PrincipalArn", "arn:aws:iam:::user/bob"],
    ["StringLike", "aws:username", "a*"],
    ["StringEquals", "aws:PrincipalType", "Anonymous"],
    ["Null", "s3:authType", "true"],
    ["StringLike", "s3:prefix", "a/*"],
    ["StringLike", "s3:prefix", "home/${aws:username}/*"],
];

const WEBSITES: [Option<&str>; 4] = [
    None,
    Some("<IndexDocument><Suffix>index.html</Suffix></IndexDocument>"),
    Some("<IndexDocument><Suffix>start.html</Suffix></IndexDocument>"),
    Some("<RedirectAllRequestsTo><HostName>other.example</HostName></RedirectAllRequestsTo>"),
];

const PREFIXES: [Option<&[&str]>; 6] =
    [None, None, None, Some(&[]), Some(&["a/"]), Some(&["a/b/", "home/"])];

const ACLS: [Acl; 6] = [
    Acl::Private,
    Acl::Private,
    Acl::Private,
    Acl::PublicRead,
    Acl::PublicReadWrite,
    Acl::AuthenticatedRead,
];

const OWNERSHIPS: [Option<&str>; 4] =
    [None, None, Some("ObjectWriter"), Some("BucketOwnerEnforced")];

const BLOCKS: [&[&str]; 7] = [
    &[],
    &[],
    &[],
    &["BlockPublicAcls", "BlockPublicPolicy"],
    &["IgnorePublicAcls"],
    &["RestrictPublicBuckets"],
    &["IgnorePublicAcls", "RestrictPublicBuckets"],
];

const TAG_VALUES: [Option<&str>; 3] = [None, Some("yes"), Some("no")];

/// The choices for effect, principal, action, resource and condition.
pub type StatementChoice = [u8; 5];

/// Each number selects from a table, modulo its length.
#[derive(Clone, Debug)]
pub struct State {
    pub statements: Vec<StatementChoice>,
    /// Website, prefixes, ACL, ownership and public access block.
    settings: [u8; 5],
    /// The tag and the ACL of each object.
    attributes: [u8; 2],
    has_unreadable_policy: bool,
}

#[derive(Clone, Debug)]
enum Edit {
    AddStatement(StatementChoice),
    RemoveStatement(u8),
    ChangeStatement { position: u8, part: u8, choice: u8 },
    ChangeSetting { setting: u8, choice: u8 },
    ChangeAttribute { attribute: u8, choice: u8 },
    ToggleUnreadablePolicy,
}

#[derive(Clone, Debug)]
pub struct Case {
    pub before: State,
    pub after: State,
    /// The requests are for these objects. A test of all keys would take three times as long.
    pub keys: [&'static str; 2],
}

/// The second state is the first with one or two edits, because an independent one is almost always
/// wider somewhere.
pub fn generate_case() -> impl Strategy<Value = Case> {
    let state = (vec(any::<StatementChoice>(), 0..=3), any::<[u8; 5]>(), any::<[u8; 2]>(), 0..50)
        .prop_map(|(statements, settings, attributes, luck)| State {
            statements,
            settings,
            attributes,
            has_unreadable_policy: luck == 49,
        });
    let edit = prop_oneof![
        8 => any::<StatementChoice>().prop_map(Edit::AddStatement),
        12 => any::<u8>().prop_map(Edit::RemoveStatement),
        12 => any::<[u8; 3]>()
            .prop_map(|[position, part, choice]| Edit::ChangeStatement { position, part, choice }),
        16 => any::<[u8; 2]>()
            .prop_map(|[setting, choice]| Edit::ChangeSetting { setting, choice }),
        8 => any::<[u8; 2]>()
            .prop_map(|[attribute, choice]| Edit::ChangeAttribute { attribute, choice }),
        1 => Just(Edit::ToggleUnreadablePolicy),
    ];
    (state, vec(edit, 1..=2), any::<[u8; 2]>()).prop_map(|(before, edits, keys)| {
        let mut after = before.clone();
        for edit in edits {
            after.apply_edit(edit);
        }
        Case { before, after, keys: keys.map(|key| choose(&OBJECT_KEYS, key)) }
    })
}

fn choose<T: Copy>(table: &[T], choice: u8) -> T {
    table[usize::from(choice) % table.len()]
}

fn choose_mut<T>(list: &mut [T], choice: u8) -> Option<&mut T> {
    let position = usize::from(choice).checked_rem(list.len())?;
    list.get_mut(position)
}

impl State {
    fn apply_edit(&mut self, edit: Edit) {
        let (place, choice) = match edit {
            Edit::AddStatement(statement) if self.statements.len() < 4 => {
                return self.statements.push(statement);
            }
            Edit::RemoveStatement(position) if !self.statements.is_empty() => {
                self.statements.remove(usize::from(position) % self.statements.len());
                return;
            }
            Edit::AddStatement(_) | Edit::RemoveStatement(_) => return,
            Edit::ToggleUnreadablePolicy => return self.has_unreadable_policy ^= true,
            Edit::ChangeStatement { position, part, choice } => {
                let statement = choose_mut(&mut self.statements, position);
                (statement.and_then(|statement| choose_mut(statement, part)), choice)
            }
            Edit::ChangeSetting { setting, choice } => {
                (choose_mut(&mut self.settings, setting), choice)
            }
            Edit::ChangeAttribute { attribute, choice } => {
                (choose_mut(&mut self.attributes, attribute), choice)
            }
        };
        if let Some(place) = place {
            *place = choice;
        }
    }

    /// The statements that a PUT accepts, for a bucket of this name.
    pub fn print_statements(&self, bucket: &str) -> Vec<Value> {
        let statements = self.statements.iter().map(|choice| print_statement(*choice, bucket));
        let is_valid = |statement: &Value| {
            BucketPolicy::parse(&print_policy(std::slice::from_ref(statement)), |_| true).is_ok()
        };
        statements.filter(is_valid).collect()
    }

    /// Parses the documents of the bucket, with these statements as its policy.
    pub fn build_row(&self, statements: &[Value]) -> BucketRow {
        let [website, prefixes, acl, ownership, block] = self.settings;
        let mut documents = vec![(BucketSetting::Acl, canned_name(choose(&ACLS, acl)).to_owned())];
        if self.has_unreadable_policy {
            documents.push((BucketSetting::Policy, r#"{"Later": true}"#.to_owned()));
        } else if !statements.is_empty() {
            documents.push((BucketSetting::Policy, print_policy(statements)));
        }
        if let Some(content) = choose(&WEBSITES, website) {
            let document = format!("<WebsiteConfiguration>{content}</WebsiteConfiguration>");
            documents.push((BucketSetting::Website, document));
        }
        if let Some(owner) = choose(&OWNERSHIPS, ownership) {
            let rule = format!("<Rule><ObjectOwnership>{owner}</ObjectOwnership></Rule>");
            let document = format!("<OwnershipControls>{rule}</OwnershipControls>");
            documents.push((BucketSetting::Ownership, document));
        }
        if let switches @ [_, ..] = choose(&BLOCKS, block) {
            let content: String = switches.iter().map(|it| format!("<{it}>true</{it}>")).collect();
            let root = "PublicAccessBlockConfiguration";
            let document = format!("<{root}>{content}</{root}>");
            documents.push((BucketSetting::PublicAccessBlock, document));
        }
        let documents = documents.iter().map(|(setting, document)| (*setting, &**document));
        let mut row = parse_settings(documents).expect("valid documents");
        row.public_read.value = choose(&PREFIXES, prefixes).map(|prefixes| PublicRead {
            prefixes: prefixes.iter().map(|prefix| (*prefix).to_owned()).collect(),
        });
        row.versioning.value = Versioning::Enabled;
        row
    }

    pub fn build_attributes(&self) -> Attributes {
        let [tag, acl] = self.attributes;
        let tag = choose(&TAG_VALUES, tag).map(|value| ("public".to_owned(), value.to_owned()));
        Attributes { tags: tag.into_iter().collect(), acl: choose(&ACLS, acl) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attributes {
    pub tags: Tags,
    pub acl: Acl,
}

impl Attributes {
    pub fn describe_object<'a>(&'a self, key: &'a str) -> Object<'a> {
        Object { key: key.as_bytes(), tags: &self.tags, acl: self.acl }
    }
}

fn print_statement(choice: StatementChoice, bucket: &str) -> Value {
    let [effect, principal, action, resource, condition] = choice;
    let mut statement = json!({ "Effect": choose(&["Allow", "Allow", "Deny"], effect) });
    let (element, names) = choose(PRINCIPALS, principal);
    statement[element] = json!({ "AWS": names });
    let (element, names) = choose(ACTIONS, action);
    statement[element] = json!(names);
    let (element, ends) = choose(RESOURCES, resource);
    statement[element] = ends.iter().map(|end| format!("arn:aws:s3:::{bucket}{end}")).collect();
    let position = usize::from(condition) % (2 * CONDITIONS.len());
    if let Some([operator, key, value]) = CONDITIONS.get(position) {
        statement["Condition"] = json!({ *operator: { *key: value } });
    }
    statement
}

fn print_policy(statements: &[Value]) -> String {
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}

/// The same policy in other words: a statement for each principal, action and resource, with a
/// `Sid`, in reverse order, and with one statement twice.
pub fn rephrase_statements(mut statements: Vec<Value>) -> Vec<Value> {
    for pointer in ["/Principal/AWS", "/Action", "/Resource"] {
        let split = |statement: Value| match statement.pointer(pointer).and_then(Value::as_array) {
            Some(items) => {
                let build_part = |item: &Value| {
                    let mut part = statement.clone();
                    *part.pointer_mut(pointer).expect("found before") = item.clone();
                    part
                };
                items.iter().map(build_part).collect()
            }
            None => vec![statement],
        };
        statements = statements.into_iter().flat_map(split).collect();
    }
    // A part such as GetObject for the bucket itself applies to no request, and is invalid.
    statements.retain(|part| {
        BucketPolicy::parse(&print_policy(std::slice::from_ref(part)), |_| true).is_ok()
    });
    statements.reverse();
    statements.extend(statements.first().cloned());
    for (number, statement) in statements.iter_mut().enumerate() {
        statement["Sid"] = json!(format!("Part{number}"));
    }
    statements
}
