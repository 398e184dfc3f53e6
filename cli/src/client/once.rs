//! One request per connection, with the codec of `async-h1`.

use std::io;

use smol::io::AsyncReadExt;

use super::{endpoint::Stream, response::too_large};

/// 10,000 block errors have about 3 MB.
const BODY_MAX: usize = 64 << 20;

/// Sends a request. Returns the status and the whole body.
pub async fn send_once(
    stream: Box<dyn Stream>,
    mut request: http_types::Request,
) -> io::Result<(u16, Vec<u8>)> {
    request.insert_header("connection", "close");
    let response = async_h1::connect(stream, request).await;
    let mut response = response.map_err(|error| io::Error::other(error.to_string()))?;
    let declared = response.len();
    let mut body = Vec::new();
    response.take_body().take(BODY_MAX as u64 + 1).read_to_end(&mut body).await?;
    if body.len() > BODY_MAX {
        return Err(too_large(BODY_MAX));
    }
    // The codec takes the end of the connection for the end of the body.
    if declared.is_some_and(|len| len != body.len()) {
        return Err(io::Error::other("the response was truncated"));
    }
    Ok((response.status().into(), body))
}
