//! Ties each handler to the types in the table of calls. Only the call itself can parse its body
//! and encode its answer.

use mews_admin_api::{
    api::{GetBucketInfoResponse, PerNode},
    call::TypedCall,
};
use mews_base::id::BucketId;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::{
    error::AdminError,
    json_body::{encode_answer, parse_body},
};

/// The answer of a call.
pub(super) struct Answer(Encoding);

enum Encoding {
    Tree(Value),
    Text(String),
}

/// The answer of one node to a call about nodes.
pub(super) struct NodeAnswer(Value);

impl Answer {
    pub fn from_nodes(answers: &PerNode<Value>) -> Self {
        Self(Encoding::Tree(json!(answers)))
    }

    /// `null` after [`ServedCall::encode_large`].
    pub fn fields(&self) -> &Value {
        match &self.0 {
            Encoding::Tree(value) => value,
            Encoding::Text(_) => &Value::Null,
        }
    }

    pub fn into_text(self) -> String {
        match self.0 {
            Encoding::Tree(value) => value.to_string(),
            Encoding::Text(text) => text,
        }
    }
}

impl NodeAnswer {
    pub fn into_value(self) -> Value {
        self.0
    }
}

pub(super) trait ServedCall: TypedCall {
    fn parse(self, body: &[u8]) -> Result<Self::Body, AdminError>
    where
        Self::Body: DeserializeOwned,
    {
        parse_body(body)
    }

    fn encode(self, answer: Self::Answer) -> Answer {
        Answer(Encoding::Tree(json!(answer)))
    }

    /// Without a `Value`, which allocates for each field.
    fn encode_large(self, answer: Self::Answer) -> Result<Answer, AdminError> {
        Ok(Answer(Encoding::Text(encode_answer(&answer)?)))
    }

    /// For `Prefer: return=minimal`.
    fn encode_minimal(self, id: BucketId) -> Answer
    where
        Self: TypedCall<Answer = GetBucketInfoResponse>,
    {
        Answer(Encoding::Tree(json!({ "id": id.to_string() })))
    }

    fn encode_own<T: Serialize>(self, answer: T) -> NodeAnswer
    where
        Self: TypedCall<Answer = PerNode<T>>,
    {
        NodeAnswer(json!(answer))
    }
}

impl<C: TypedCall> ServedCall for C {}
