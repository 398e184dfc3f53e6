//! A response, and the meaning that S3 gives to it.

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpResponse {
    pub status: u16,
    /// The header fields with names in lower case, if the body was requested.
    pub headers: Vec<(String, String)>,
    /// The length of the body in bytes.
    pub len: u64,
    /// The body, if it was requested or the status is not 2xx.
    pub body: Vec<u8>,
}

impl HttpResponse {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(each, _)| each == name).map(|(_, value)| value.as_str())
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Whether the status is 2xx.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// The entity tag, without quotes.
    pub fn etag(&self) -> String {
        self.header("etag").unwrap_or_default().trim_matches('"').to_owned()
    }

    /// The length of the object, or of the part.
    pub fn content_length(&self) -> Option<u64> {
        self.header("content-length")?.parse().ok()
    }

    /// The text of the first XML element with this name.
    pub fn element(&self, name: &str) -> Option<String> {
        find_element(&String::from_utf8_lossy(&self.body), name).map(str::to_owned)
    }

    /// The code in an error document.
    pub fn code(&self) -> String {
        self.element("Code").unwrap_or_default()
    }

    /// The status and the code.
    pub fn summary(&self) -> String {
        format!("{} {}", self.status, self.code()).trim_end().to_owned()
    }

    /// The status, the code and the message.
    pub fn error_text(&self) -> String {
        match self.element("Message").filter(|message| !message.is_empty()) {
            Some(message) => format!("{} {message}", self.summary()),
            None => self.summary(),
        }
    }

    /// Whether the same request may succeed later.
    pub fn is_transient(&self) -> bool {
        // SlowDown, InternalError, timeouts. A 501 is permanent.
        matches!(self.status, 408 | 429 | 500 | 502 | 503 | 504) || self.code() == "RequestTimeout"
    }

    /// Whether the store says that it does not support the feature.
    pub fn is_unsupported(&self) -> bool {
        self.status == 501 || self.status == 405 || self.code() == "NotImplemented"
    }

    /// The response if it is a success, or else its error as text.
    pub fn require_success(self) -> Result<Self, String> {
        if self.is_success() { Ok(self) } else { Err(self.error_text()) }
    }
}

fn find_element<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    rest.split_once(&format!("</{name}>")).map(|(value, _)| value)
}
