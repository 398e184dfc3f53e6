//! `mews token`.

use std::time::Duration;

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{
    api::{CreateAdminTokenResponse, GetAdminTokenInfoResponse, TokenChange},
    call,
};

use super::{
    Client, Failure, Output, expire, find,
    value::{format_expiry, format_time, labelled_row, or_dash, parse_duration},
};
use crate::{page::Page, terminal};

/// Manage tokens for the Admin API.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "token",
    example = "  {command_name} create monitoring --scope GetClusterHealth,Metrics\n  \
               {command_name} list"
)]
pub struct TokenArgs {
    #[argh(subcommand)]
    command: TokenCommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
enum TokenCommand {
    List(TokenList),
    Info(TokenInfo),
    Create(TokenCreate),
    Set(TokenSet),
    Delete(TokenDelete),
}

/// List admin tokens.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "list")]
struct TokenList {}

/// Show a token and its scope.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "info")]
struct TokenInfo {
    /// token ID or name (default: the current token)
    #[argh(positional)]
    token: Option<String>,
}

/// Create a token and print its secret.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "create",
    example = "  {command_name} monitoring --scope GetClusterHealth,Metrics --expires-in 1y"
)]
struct TokenCreate {
    /// name of the token
    #[argh(positional)]
    name: String,
    /// comma-separated list of allowed API calls; * for all, Backup for `mews backup`
    #[argh(option, arg_name = "calls")]
    scope: String,
    /// lifetime: 12h, 30d, 1y (default: unlimited)
    #[argh(option, arg_name = "duration", from_str_fn(parse_duration))]
    expires_in: Option<Duration>,
}

/// Change the name, scope or expiry of a token.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "set")]
struct TokenSet {
    /// token ID or name
    #[argh(positional)]
    token: String,
    /// new name
    #[argh(option)]
    name: Option<String>,
    /// new comma-separated list of allowed API calls; * for all
    #[argh(option, arg_name = "calls")]
    scope: Option<String>,
    /// lifetime from now: 12h, 30d, 1y
    #[argh(option, arg_name = "duration", from_str_fn(parse_duration))]
    expires_in: Option<Duration>,
    /// remove the expiry
    #[argh(switch)]
    never_expires: bool,
}

/// Delete a token.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "delete")]
struct TokenDelete {
    /// token ID or name
    #[argh(positional)]
    token: String,
    /// skip the confirmation
    #[argh(switch)]
    yes: bool,
}

/// `mews token`.
pub fn run_token(client: &Client, args: TokenArgs) -> Result<Output, Failure> {
    match args.command {
        TokenCommand::List(_) => {
            Output::parse(client.call(call::ListAdminTokens, &[])?, show_tokens)
        }
        TokenCommand::Info(args) => {
            let json = match args.token {
                Some(token) => {
                    let id = find::search_token(client, &token)?.id;
                    client.call(call::GetAdminTokenInfo, &[("id", &id)])?
                }
                None => client.call(call::GetCurrentAdminTokenInfo, &[])?,
            };
            Output::parse(json, show_token)
        }
        TokenCommand::Create(args) => {
            let body = TokenChange {
                name: Some(args.name),
                expiration: expire::to_expiration(args.expires_in, false)?,
                never_expires: None,
                session: false,
                scope: Some(parse_scope(&args.scope)?),
            };
            Output::parse(client.post(call::CreateAdminToken, &body)?, show_created_token)
        }
        TokenCommand::Set(args) => {
            let body = build_update(&args)?;
            let id = find::search_token(client, &args.token)?.id;
            let json = client.post_with_query(call::UpdateAdminToken, &[("id", &id)], &body)?;
            Output::parse(json, show_token)
        }
        TokenCommand::Delete(args) => {
            let token = &find::search_token(client, &args.token)?;
            find::delete_item(client, find::TOKENS, call::DeleteAdminToken, token, args.yes)
        }
    }
}

/// Calls that grant more access than their names suggest.
const BROAD_CALLS: [(&str, &str); 7] = [
    ("RotateKey", "can get a secret for any access key"),
    ("GetKeyInfo", "can read all secret keys; GetKeyInfoWithoutSecret cannot"),
    ("CreateAdminToken", "can get any other scope"),
    ("UpdateAdminToken", "can get any other scope"),
    ("AllowBucketKey", "can give any access key all permissions on any bucket"),
    ("UpdateBucket", "can make any bucket public"),
    ("CreateInvitation", "can add a node, which gets all objects and secret keys"),
];

fn parse_scope(text: &str) -> Result<Vec<String>, Failure> {
    let calls: Vec<&str> = text.split(',').map(str::trim).filter(|call| !call.is_empty()).collect();
    if calls.is_empty() {
        return Err(Failure::Usage("--scope: expected at least one call, or *".to_owned()));
    }
    let broad =
        BROAD_CALLS.iter().filter(|(call, _)| calls.contains(call) && !calls.contains(&"*"));
    for (call, effect) in broad {
        terminal::print_warning(&format!("a token with {call} {effect}"));
    }
    Ok(calls.into_iter().map(str::to_owned).collect())
}

fn build_update(args: &TokenSet) -> Result<TokenChange, Failure> {
    let body = TokenChange {
        name: args.name.clone(),
        expiration: expire::to_expiration(args.expires_in, args.never_expires)?,
        never_expires: args.never_expires.then_some(true),
        session: false,
        scope: args.scope.as_deref().map(parse_scope).transpose()?,
    };
    if let TokenChange { name: None, expiration: None, never_expires: None, scope: None, .. } = body
    {
        let reason = "nothing to change; add --name, --scope, --expires-in or --never-expires";
        return Err(Failure::Usage(reason.to_owned()));
    }
    Ok(body)
}

fn show_tokens(tokens: Vec<GetAdminTokenInfoResponse>) -> Page {
    Page::new().table(COLUMNS, tokens.into_iter().map(list_cells))
}

fn show_token(token: GetAdminTokenInfoResponse) -> Page {
    let rows = COLUMNS.into_iter().zip(list_cells(token));
    Page::new().pairs(rows.map(|(name, value)| labelled_row(name, value)).collect())
}

const COLUMNS: [&str; 5] = ["token", "name", "created", "expires", "scope"];

fn list_cells(token: GetAdminTokenInfoResponse) -> [String; 5] {
    let created = format_time(&token.created.unwrap_or_default());
    let expiry = format_expiry(&token.expiration, token.expired);
    let parent = token.parent.map_or_default(|parent| format!(" (ends with {parent})"));
    [or_dash(token.id), token.name + &parent, created, expiry, token.scope.join(", ")]
}

fn show_created_token(token: CreateAdminTokenResponse) -> Page {
    show_token(token.info)
        .pairs(vec![labelled_row("secret ", token.secret_token)])
        .blank_line()
        .line("Save the secret; it is not shown again. Use it with --token or MEWS_ADMIN_TOKEN.")
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use serde_json::{Value, json};

    use super::*;
    use crate::{admin::value::sample, page::Screen};

    fn sample_token() -> Value {
        json!({
            "id": "a1b2", "name": "monitoring", "created": "2026-11-30T01:02:03Z",
            "expiration": null, "expired": false, "scope": ["GetClusterHealth", "Metrics"],
            "secretToken": "a1b2.5ec2e7",
        })
    }

    #[test]
    fn a_new_token_is_shown_with_its_secret() {
        let expected = "\
token    a1b2
name     monitoring
created  2026-11-30T01:02:03Z
expires  never
scope    GetClusterHealth, Metrics
secret   a1b2.5ec2e7

Save the secret; it is not shown again. Use it with --token or MEWS_ADMIN_TOKEN.
";
        assert_eq!(show_created_token(sample(&sample_token())).render(Screen::default()), expected);
    }

    #[test]
    fn a_token_of_the_configuration_has_no_id() {
        let answer = json!([sample_token(), {
            "id": null, "name": "admin_token (from the configuration)", "created": null,
            "expiration": null, "expired": false, "scope": ["*"],
        }]);
        let expected = "\
token  name                                  created               expires  scope
a1b2   monitoring                            2026-11-30T01:02:03Z  never    GetClusterHealth, Metrics
-      admin_token (from the configuration)  -                     never    *
";
        assert_eq!(show_tokens(sample(&answer)).render(Screen::default()), expected);
    }

    #[test]
    fn the_manual_names_each_call_that_causes_a_warning() {
        let page = include_str!("../../../core/docs/access.md");
        let rows = Vec::from_iter(page.lines().filter(|line| line.starts_with("| `")));
        for (name, _) in BROAD_CALLS {
            assert!(call::Call::from_name(name).is_some(), "{name} is no call");
            assert!(rows.iter().any(|row| row.contains(&format!("`{name}`"))), "no row has {name}");
        }
    }

    #[test]
    fn scope_parses_comma_separated_calls() {
        assert_eq!(parse_scope("A, B,").unwrap(), ["A", "B"]);
        assert_eq!(parse_scope("*").unwrap(), ["*"]);
        assert_matches!(parse_scope(" , "), Err(Failure::Usage(_)));
    }
}
