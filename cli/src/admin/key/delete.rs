//! `mews key delete`.

use argh::{ArgsInfo, FromArgs};
use mews_admin_api::call;

use crate::admin::{Client, Failure, Output, find, saved_key};

/// Delete a key. Its ID cannot be reused.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "delete")]
pub(super) struct KeyDelete {
    /// key ID or name
    #[argh(positional)]
    key: String,
    /// skip the confirmation
    #[argh(switch)]
    yes: bool,
}

pub(super) fn run_delete(client: &Client, args: KeyDelete) -> Result<Output, Failure> {
    let key = &find::search_key(client, &args.key)?;
    let output = find::delete_item(client, find::KEYS, call::DeleteKey, key, args.yes)?;
    saved_key::remove_key(client, &key.id);
    Ok(output)
}
