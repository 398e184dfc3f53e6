//! The calls, requests and answers of the Admin API, and texts about them. The server and `mews`
//! share them.

#![forbid(unsafe_code)]

pub mod advice;
pub mod api;
pub mod call;
pub mod lookup;
pub mod node_names;
#[cfg(test)]
mod openapi;
pub mod outcome;
pub mod refusal;
pub mod value;

/// The OpenAPI document. A test generates it from the types of this crate, so that no program
/// contains the generator.
pub const OPENAPI_DOCUMENT: &str = include_str!("../openapi.json");

/// The document contains no secret, so this path needs no token.
pub const OPENAPI_PATH: &str = "/v2/openapi.json";
