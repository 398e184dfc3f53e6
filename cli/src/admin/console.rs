//! `mews console`.

use std::time::Duration;

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::{api, call};
use serde_json::json;

use super::{Client, Failure, Output, expire, find};
use crate::page::Page;

/// Print a sign-in link for the web console.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "console",
    note = "The link can be used once and expires after five minutes."
)]
pub struct ConsoleArgs {}

const LINK_LIFETIME: Duration = Duration::from_mins(5);

/// The name by which the console recognises the token, and deletes it after use.
const LINK_TOKEN_NAME: &str = "console link";

/// `mews console`.
pub fn run_console(client: &Client) -> Result<Output, Failure> {
    let url = format!("{}/console/", client.url());
    let status = find::fetch_status(client)?;
    let sign_in_by_hand = |reason: &str| {
        let place = client.token_file().map(|path| format!(" in {}", path.display()));
        let hint = format!("Sign in with the admin token{}{reason}.", place.unwrap_or_default());
        Ok(Output::with_page(json!({ "url": url }), Page::new().line(&url).line(hint)))
    };
    if status.layout_version == 0 {
        // No node stores tokens yet.
        return sign_in_by_hand(", and assign roles to the nodes");
    }
    let request = api::TokenChange {
        name: Some(LINK_TOKEN_NAME.to_owned()),
        expiration: expire::to_expiration(Some(LINK_LIFETIME), false)?,
        never_expires: None,
        session: true,
        scope: Some(vec!["*".to_owned()]),
    };
    let answer = client.post(call::CreateAdminToken, &request);
    let token: api::CreateAdminTokenResponse = match answer {
        // The admin token itself stays out of the link, because browsers keep a history.
        Err(Failure::Api { status: 503, .. }) => {
            return sign_in_by_hand(": without a quorum, the cluster cannot store a link");
        }
        answer => answer?.parse()?,
    };
    let link = format!("{url}#token={}", token.secret_token);
    // Only printed: other users of this machine see the arguments of a browser.
    Ok(Output::with_page(json!({ "url": link }), format!("{link}\n")))
}
