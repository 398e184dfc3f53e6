//! Parses the JSON documents of policies. Refuses unknown elements.
//!
//! <https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_policies_elements.html>

use std::{collections::BTreeSet, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, SeqAccess, Visitor},
};

use super::{
    BucketPolicy, Effect, PolicyError, Principals, Statement,
    action::{ActionScope, ActionSet},
    condition::PolicyCondition,
    pattern::{Pattern, Wildcards},
};

const VERSION_WITH_VARIABLES: &str = "2012-10-17";

const VERSIONS: [&str; 2] = ["2008-10-17", VERSION_WITH_VARIABLES];

/// A JSON value. Objects keep all their members, so that none is silently replaced by another one
/// of the same name.
#[derive(Clone, Debug)]
enum Json {
    Text(String),
    List(Vec<Self>),
    Object(Vec<(String, Self)>),
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct JsonVisitor;
        impl<'de> Visitor<'de> for JsonVisitor {
            type Value = Json;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a text, a number, a boolean, a list or an object")
            }

            fn visit_bool<E>(self, value: bool) -> Result<Json, E> {
                Ok(Json::Text(value.to_string()))
            }

            fn visit_i64<E>(self, value: i64) -> Result<Json, E> {
                Ok(Json::Text(value.to_string()))
            }

            fn visit_u64<E>(self, value: u64) -> Result<Json, E> {
                Ok(Json::Text(value.to_string()))
            }

            fn visit_f64<E>(self, value: f64) -> Result<Json, E> {
                Ok(Json::Text(value.to_string()))
            }

            fn visit_str<E>(self, value: &str) -> Result<Json, E> {
                Ok(Json::Text(value.to_owned()))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Json, A::Error> {
                let mut values = Vec::new();
                while let Some(value) = list.next_element()? {
                    values.push(value);
                }
                Ok(Json::List(values))
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Json, A::Error> {
                let mut members = Vec::new();
                let mut names = BTreeSet::new();
                while let Some((name, value)) = map.next_entry::<String, Json>()? {
                    if !names.insert(name.clone()) {
                        return Err(serde::de::Error::custom(format!("{name} is there twice")));
                    }
                    members.push((name, value));
                }
                Ok(Json::Object(members))
            }
        }
        deserializer.deserialize_any(JsonVisitor)
    }
}

impl Json {
    fn into_object(self, element: &str) -> Result<Vec<(String, Self)>, String> {
        match self {
            Self::Object(members) => Ok(members),
            Self::Text(_) | Self::List(_) => Err(format!("{element} must be an object")),
        }
    }

    fn into_text(self, element: &str) -> Result<String, String> {
        match self {
            Self::Text(text) => Ok(text),
            Self::List(_) | Self::Object(_) => Err(format!("{element} must be a text")),
        }
    }

    /// A text, or a list of them.
    fn into_texts(self, element: &str) -> Result<Vec<String>, String> {
        match self {
            Self::Text(text) => Ok(vec![text]),
            Self::List(values) => {
                values.into_iter().map(|value| value.into_text(element)).collect()
            }
            Self::Object(_) => Err(format!("{element} must be a text or a list of texts")),
        }
    }
}

const BUCKET_ARN_PREFIX: &str = "arn:aws:s3:::";

/// The predicate accepts the names of the policy's bucket.
pub(super) fn parse(
    document: &str,
    is_own_bucket: &dyn Fn(&str) -> bool,
) -> Result<BucketPolicy, PolicyError> {
    let (statements, has_variables) = parse_top_level(document).map_err(PolicyError::Document)?;
    let parse = |(number, one)| {
        let parsed = parse_statement(one, is_own_bucket, has_variables);
        parsed.map_err(|reason| PolicyError::Statement { number, reason })
    };
    let statements = (1..).zip(statements).map(parse).collect::<Result<_, _>>()?;
    Ok(BucketPolicy { statements })
}

/// The unparsed statements, and whether the policy's version has variables.
fn parse_top_level(document: &str) -> Result<(Vec<Json>, bool), String> {
    let document: Json = serde_json::from_str(document).map_err(|error| error.to_string())?;
    let mut has_variables = false;
    let mut statements = None;
    for (name, value) in document.into_object("the policy")? {
        match name.as_str() {
            "Version" => {
                let version = value.into_text("Version")?;
                if !VERSIONS.contains(&&*version) {
                    return Err(format!("Version must be {}", VERSIONS.join(" or ")));
                }
                has_variables = version == VERSION_WITH_VARIABLES;
            }
            // MinIO writes the second spelling.
            "Id" | "ID" => drop(value.into_text(&name)?),
            "Statement" => {
                statements = Some(match value {
                    Json::List(list) => list,
                    one @ (Json::Text(_) | Json::Object(_)) => vec![one],
                });
            }
            other => return Err(format!("the element {other} is unknown")),
        }
    }
    let statements = statements.filter(|list| !list.is_empty()).ok_or("it has no Statement")?;
    Ok((statements, has_variables))
}

fn parse_statement(
    value: Json,
    is_own_bucket: &dyn Fn(&str) -> bool,
    has_variables: bool,
) -> Result<Statement, String> {
    let mut effect = None;
    let mut principals = None;
    let mut actions = None;
    let mut resources = None;
    let mut conditions = Vec::new();
    for (name, value) in value.into_object("a statement")? {
        let is_negated = name.starts_with("Not");
        match name.as_str() {
            "Sid" => drop(value.into_text("Sid")?),
            "Effect" => {
                effect = Some(match &*value.into_text("Effect")? {
                    "Allow" => Effect::Allow,
                    "Deny" => Effect::Deny,
                    other => return Err(format!("Effect must be Allow or Deny, not {other}")),
                });
            }
            "Principal" | "NotPrincipal" => {
                set_once(&mut principals, &name, (is_negated, parse_principals(value)?))?;
            }
            "Action" | "NotAction" => {
                let named = parse_actions(value.into_texts(&name)?)?;
                set_once(&mut actions, &name, if is_negated { named.complement() } else { named })?;
            }
            "Resource" | "NotResource" => {
                let found =
                    parse_resources(value.into_texts(&name)?, is_own_bucket, has_variables)?;
                set_once(&mut resources, &name, (is_negated, found))?;
            }
            "Condition" => conditions = parse_conditions(value, has_variables)?,
            other => return Err(format!("the element {other} is unknown")),
        }
    }
    let missing = |name: &str| format!("{name} is missing");
    let statement = Statement {
        effect: effect.ok_or_else(|| missing("Effect"))?,
        principals: principals.ok_or_else(|| missing("Principal"))?,
        actions: actions.ok_or_else(|| missing("Action"))?,
        resources: resources.ok_or_else(|| missing("Resource"))?,
        conditions,
    };
    if statement.effect == Effect::Allow && statement.principals.0 {
        return Err("NotPrincipal cannot be used with Allow".to_owned());
    }
    check_scopes(&statement)?;
    Ok(statement)
}

/// Refuses a statement with both an element and its negation, such as `Action` and `NotAction`.
fn set_once<T>(found: &mut Option<T>, name: &str, value: T) -> Result<(), String> {
    match found.replace(value) {
        None => Ok(()),
        Some(_) => Err(format!("{name} is there with and without Not")),
    }
}

fn parse_principals(value: Json) -> Result<Principals, String> {
    let members = match &value {
        Json::Text(text) if text == "*" => return Ok(Principals::Everybody),
        Json::Text(_) | Json::List(_) | Json::Object(_) => value.into_object("Principal")?,
    };
    let mut keys = Vec::new();
    let mut foreign = Vec::new();
    let mut all = false;
    for (family, names) in members {
        if family != "AWS" {
            return Err(format!("principals of the kind {family} do not exist in this store"));
        }
        for name in names.into_texts("Principal")? {
            if name == "*" {
                return Ok(Principals::Everybody);
            }
            let is_account =
                |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
            let rest = name.strip_prefix("arn:aws:iam::").and_then(|rest| rest.split_once(':'));
            let is_key = |key: &str| !key.is_empty() && !key.contains(['*', '?']);
            match rest {
                Some(("", "root")) => all = true,
                Some((account, user)) if user.strip_prefix("user/").is_some_and(is_key) => {
                    if account.is_empty() {
                        keys.push(user["user/".len()..].to_owned());
                    } else {
                        foreign.push(name);
                    }
                }
                Some((account, who))
                    if !account.is_empty() && (who == "root" || who.starts_with("role/")) =>
                {
                    foreign.push(name);
                }
                _ if is_account(&name) => foreign.push(name),
                _ => {
                    return Err(format!(
                        "the principal {name} is unknown; name an access key as \
                         arn:aws:iam:::user/KEY"
                    ));
                }
            }
        }
    }
    Ok(if all { Principals::Account } else { Principals::Named { keys, foreign } })
}

/// Parses actions. Their case does not matter.
fn parse_actions(names: Vec<String>) -> Result<ActionSet, String> {
    let add = |all: ActionSet, name: String| {
        let rest = match name.split_once(':') {
            None if name == "*" => "*",
            Some((service, rest)) if service.eq_ignore_ascii_case("s3") => rest,
            Some(_) | None => return Err(format!("the action {name} is not one of S3")),
        };
        let pattern = Pattern::parse(&rest.to_ascii_lowercase(), Wildcards::Yes, false)?;
        let named = match pattern.fixed_text() {
            Some(text) => ActionSet::from_name(text),
            None => ActionSet::select(|known, _| pattern.may_match(&known.to_ascii_lowercase())),
        };
        if named == ActionSet::default() {
            return Err(format!("the action {name} is unknown"));
        }
        Ok(all.union(named))
    };
    BTreeSet::from_iter(names).into_iter().try_fold(ActionSet::default(), add)
}

/// Parses resources. The patterns are without the name of the bucket, because it may have several.
fn parse_resources(
    names: Vec<String>,
    is_own_bucket: &dyn Fn(&str) -> bool,
    has_variables: bool,
) -> Result<Vec<Pattern>, String> {
    let parse = |name: String| {
        let rest = name.strip_prefix(BUCKET_ARN_PREFIX).unwrap_or_default();
        let (bucket, rest) = rest.split_at(rest.find(['/', '*', '?', '$']).unwrap_or(rest.len()));
        if bucket.is_empty() || !is_own_bucket(bucket) {
            return Err(format!("the resource {name} is not in this bucket"));
        }
        Pattern::parse(rest, Wildcards::Yes, has_variables)
    };
    names.into_iter().map(parse).collect()
}

/// Checks that some action is for some resource of the statement.
fn check_scopes(statement: &Statement) -> Result<(), String> {
    let (is_negated, resources) = &statement.resources;
    if *is_negated {
        return Ok(());
    }
    let covers = |scope| {
        resources.iter().any(|resource| match scope {
            ActionScope::Bucket => resource.may_match(""),
            ActionScope::Object => !resource.is_fixed() || !resource.may_match(""),
        })
    };
    let has_action =
        |wanted| statement.actions.intersects(ActionSet::select(|_, scope| scope == wanted));
    if [ActionScope::Bucket, ActionScope::Object]
        .into_iter()
        .any(|scope| has_action(scope) && covers(scope))
    {
        return Ok(());
    }
    Err("no action is for its resources; actions on objects need a resource such as \
         arn:aws:s3:::BUCKET/*"
        .to_owned())
}

fn parse_conditions(value: Json, has_variables: bool) -> Result<Vec<PolicyCondition>, String> {
    let mut conditions = Vec::new();
    for (operator, keys) in value.into_object("Condition")? {
        for (key, values) in keys.into_object(&operator)? {
            let values = values.into_texts(&key)?;
            conditions.push(PolicyCondition::parse(&operator, &key, &values, has_variables)?);
        }
    }
    Ok(conditions)
}
