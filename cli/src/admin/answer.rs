//! Answers of the Admin API.

use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Failure, value::parse_answer};

/// An answer of the type `T` as it came. `--json` prints it with the fields that this program does
/// not know.
pub struct Json<T>(Value, PhantomData<T>);

impl<T> Json<T> {
    pub(super) fn new(raw: Value) -> Self {
        Self(raw, PhantomData)
    }

    pub fn raw(&self) -> &Value {
        &self.0
    }

    /// Accepts missing and unknown fields, because the daemon may be of another release.
    pub fn parse(&self) -> Result<T, Failure>
    where
        T: DeserializeOwned,
    {
        parse_answer(&self.0)
    }
}

impl<T> From<Json<T>> for Value {
    fn from(json: Json<T>) -> Self {
        json.0
    }
}

/// Visits each page of a list. `visit` gets the cursor of its page, and returns that of the next
/// one.
pub fn follow_pages<C>(
    mut visit: impl FnMut(Option<C>) -> Result<Option<C>, Failure>,
) -> Result<(), Failure> {
    let mut after = visit(None)?;
    while after.is_some() {
        after = visit(after)?;
    }
    Ok(())
}
