//! The built-in error page, for websites without their own.

use bytes::Bytes;
use quick_xml::escape::escape;

#[derive(Clone, Copy, Debug)]
pub struct ErrorPage<'a> {
    pub status: u16,
    /// The S3 error code.
    pub code: &'a str,
    /// The error, and its solution.
    pub message: &'a str,
    /// An additional paragraph.
    pub note: Option<&'a str>,
    /// The request ID, to find the request in the log.
    pub request_id: &'a str,
}

pub const CONTENT_TYPE: &str = "text/html; charset=utf-8";

impl ErrorPage<'_> {
    /// Escapes all texts, which may come from the client.
    pub fn to_html(&self) -> Bytes {
        let Self { status, code, message, note, request_id } = *self;
        let title = format!("{status} {}", reason_phrase(status));
        let paragraphs = [Some(message), note].into_iter().flatten();
        let paragraphs: String =
            paragraphs.map(|text| format!("<p>{}</p>\n", escape(text))).collect();
        Bytes::from(format!(
            "<!DOCTYPE html>\n<html lang=\"en\">\n\
             <head><meta charset=\"utf-8\"><title>{title}</title></head>\n\
             <body>\n<h1>{title}</h1>\n{paragraphs}<p><small>{} &middot; request {}</small></p>\n\
             </body>\n</html>\n",
            escape(code),
            escape(request_id)
        ))
    }
}

/// The reason phrases (RFC 9110, section 15) of the statuses that websites use.
pub fn reason_phrase(status: u16) -> &'static str {
    match status {
        400 => "Bad Request",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        412 => "Precondition Failed",
        416 => "Range Not Satisfiable",
        500 => "Internal Server Error",
        503 => "Service Unavailable",
        _ if status < 500 => "Request Refused",
        _ => "Server Error",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_page_matches_golden_file() {
        let page = ErrorPage {
            status: 404,
            code: "NoSuchKey",
            message: "/a does not exist.",
            note: None,
            request_id: "0123",
        };
        mews_golden::check("testdata/web/404.html", &String::from_utf8_lossy(&page.to_html()));
    }

    #[test]
    fn error_page_escapes_client_text() {
        let message = "There is nothing at /<script>alert('x')</script>&\".";
        let page = ErrorPage {
            status: 404,
            code: "NoSuchKey",
            message,
            note: Some("<b>"),
            request_id: "0",
        };
        let html = String::from_utf8(page.to_html().to_vec()).expect("UTF-8");
        assert!(!html.contains("<script") && !html.contains("<b>"), "{html}");
        assert!(
            html.contains("&lt;script&gt;alert(&apos;x&apos;)&lt;/script&gt;&amp;&quot;."),
            "{html}"
        );
    }
}
