//! Undocumented behaviour of hyper on which the host relies. `Cargo.toml` pins hyper's version for
//! it.

use std::{
    convert::Infallible,
    io,
    pin::Pin,
    task::{Context, Poll, Waker},
};

use hyper::{
    Response,
    rt::{Read, ReadBufCursor, Write},
    server::conn::http1,
    service::service_fn,
};

/// Accepts one byte in every second write.
#[derive(Default)]
struct SlowStream {
    input: &'static [u8],
    is_vectored: bool,
    is_blocked: bool,
    output: Vec<u8>,
    /// The length of the output at each flush.
    flushes: Vec<usize>,
}

impl Read for SlowStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        mut buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if self.input.is_empty() {
            return Poll::Pending;
        }
        buf.put_slice(std::mem::take(&mut self.input));
        Poll::Ready(Ok(()))
    }
}

impl Write for SlowStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.is_blocked = !self.is_blocked;
        if self.is_blocked {
            return Poll::Pending;
        }
        self.output.push(buf[0]);
        Poll::Ready(Ok(1))
    }

    fn is_write_vectored(&self) -> bool {
        self.is_vectored
    }

    fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let len = self.output.len();
        self.flushes.push(len);
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// A flush writes the outbox, whose bytes would otherwise land inside a head or an earlier
/// response.
#[test]
fn hyper_flushes_the_stream_only_with_an_empty_buffer() {
    for is_vectored in [false, true] {
        let input = b"GET /a HTTP/1.1\r\n\r\nGET /b HTTP/1.1\r\n\r\n";
        let stream = SlowStream { input, is_vectored, ..SlowStream::default() };
        let respond =
            |_| std::future::ready(Ok::<_, Infallible>(Response::new("the end".to_owned())));
        let mut connection = http1::Builder::new().serve_connection(stream, service_fn(respond));
        let mut cx = Context::from_waker(Waker::noop());
        for _ in 0..1000 {
            assert!(connection.poll_without_shutdown(&mut cx).is_pending());
        }
        let SlowStream { output, flushes, .. } = connection.into_parts().io;
        let output = String::from_utf8(output).unwrap();
        assert_eq!(output.matches("the end").count(), 2);
        assert_eq!(flushes.last(), Some(&output.len()));
        assert!(flushes.iter().all(|len| output[..*len].ends_with("the end")), "{flushes:?}");
    }
}
