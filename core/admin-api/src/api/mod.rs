//! The requests and answers of the Admin API, for the server, its OpenAPI document and its clients.
//!
//! The doc comment of a field is its description in the document, so notes for developers are plain
//! comments.

mod alert;
mod backup;
mod bucket;
mod certificate;
mod cluster;
mod disk;
mod history;
mod kept;
mod key;
mod layout;
mod lenient;
mod node;
mod record;
mod remedy;
mod request;
mod trace;
mod trust;
mod undo;
mod undo_facts;
mod undo_menu;
mod undo_offers;
mod undo_overwrites;
mod undo_sums;
mod words;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::{
    alert::*, backup::*, bucket::*, certificate::*, cluster::*, disk::*, history::*, kept::*,
    key::*, layout::*, lenient::read_answer, node::*, record::*, remedy::*, request::*, trace::*,
    trust::*, undo::*, undo_facts::*, undo_menu::*, undo_offers::*, undo_overwrites::*,
    undo_sums::*, words::*,
};

/// The answer of a call about nodes, by their IDs.
#[derive(Debug, Serialize, Deserialize)]
pub struct PerNode<T> {
    pub success: BTreeMap<String, T>,
    pub error: BTreeMap<String, String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Error"))]
pub struct ErrorResponse {
    pub code: String,
    pub message: String,
    pub region: String,
    pub path: String,
}

/// Serialized as `null`.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Nothing;

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(extend("properties" = {})))]
pub struct Done {}
