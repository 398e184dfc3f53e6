//! Happy Eyeballs (RFC 8305), for all outgoing connections of the daemons and the command line. The
//! caller brings the sockets and timers.

use std::{
    future::poll_fn,
    io::{self, ErrorKind},
    net::SocketAddr,
    pin::{Pin, pin},
    task::Poll,
    time::Duration,
};

/// The head start of each attempt (RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Returns the first connection that succeeds, and drops the other attempts. `addresses` are in
/// order of preference.
///
/// # Errors
/// Names each address that was tried, with its error.
pub async fn race_addresses<S, C, T>(
    addresses: &[SocketAddr],
    timeout: Duration,
    connect: impl Fn(SocketAddr) -> C,
    sleep: impl Fn(Duration) -> T,
) -> io::Result<(S, SocketAddr)>
where
    C: Future<Output = io::Result<S>>,
    T: Future,
{
    let mut waiting = interleave_families(addresses).into_iter();
    let mut running: Vec<(SocketAddr, Pin<Box<C>>)> = Vec::new();
    let mut failed = Vec::new();
    let mut head_start: Option<Pin<Box<T>>> = None;
    let mut deadline = pin!(sleep(timeout));
    let winner = poll_fn(|cx| {
        let mut index = 0;
        loop {
            while let Some((address, attempt)) = running.get_mut(index) {
                match attempt.as_mut().poll(cx) {
                    Poll::Ready(Ok(stream)) => return Poll::Ready(Some((stream, *address))),
                    Poll::Ready(Err(error)) => {
                        failed.push((running.remove(index).0, error));
                        head_start = None;
                    }
                    Poll::Pending => index += 1,
                }
            }
            drop(head_start.take_if(|timer| timer.as_mut().poll(cx).is_ready()));
            if head_start.is_none()
                && let Some(address) = waiting.next()
            {
                running.push((address, Box::pin(connect(address))));
                head_start = Some(Box::pin(sleep(ATTEMPT_DELAY)));
            } else if running.is_empty() {
                return Poll::Ready(None);
            } else {
                return deadline.as_mut().poll(cx).map(|_| None);
            }
        }
    });
    winner.await.ok_or_else(|| {
        failed.extend(running.iter().map(|(address, _)| (*address, ErrorKind::TimedOut.into())));
        combine_errors(&failed)
    })
}

/// Alternates between IPv6 and IPv4, beginning with the family of the first address (RFC 8305 §4).
fn interleave_families(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let (first, other): (Vec<_>, Vec<_>) =
        addresses.iter().copied().partition(|it| it.is_ipv6() == addresses[0].is_ipv6());
    (0..addresses.len()).flat_map(|at| [first.get(at), other.get(at)]).flatten().copied().collect()
}

fn combine_errors(failed: &[(SocketAddr, io::Error)]) -> io::Error {
    let Some((_, last)) = failed.last() else {
        return io::Error::other("the host name has no address");
    };
    let each: Vec<_> =
        failed.iter().map(|(address, error)| format!("{address}: {error}")).collect();
    io::Error::new(last.kind(), format!("no TCP connection to {}", each.join(", nor to ")))
}

#[cfg(test)]
mod tests {
    use std::{
        cell::Cell,
        task::{Context, Waker},
    };

    use super::*;

    /// The result, and its time. Each address answers after as many milliseconds as its port; odd
    /// ports refuse.
    fn run_race(addresses: &str) -> (u128, String) {
        let addresses: Vec<_> =
            addresses.split_whitespace().map(|it| it.parse().unwrap()).collect();
        let now = &Cell::new(0);
        let sleep = |time: Duration| {
            let end = now.get() + time.as_millis();
            poll_fn(move |_| if now.get() >= end { Poll::Ready(()) } else { Poll::Pending })
        };
        let connect = |address: SocketAddr| async move {
            sleep(Duration::from_millis(address.port().into())).await;
            if address.port() % 2 == 1 { Err(ErrorKind::ConnectionRefused.into()) } else { Ok(()) }
        };
        let mut race = pin!(race_addresses(&addresses, Duration::from_secs(2), connect, sleep));
        loop {
            match race.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Ok(((), address))) => return (now.get(), address.to_string()),
                Poll::Ready(Err(error)) => return (now.get(), error.to_string()),
                Poll::Pending => now.set(now.get() + 1),
            }
        }
    }

    #[test]
    fn a_silent_address_delays_the_other_family_by_250_ms() {
        for (addresses, millis, result) in [
            ("[::1]:200 127.0.0.1:10", 200, "[::1]:200"),
            ("[::1]:9000 [::2]:9000 127.0.0.1:10", 260, "127.0.0.1:10"),
            ("[::1]:5 127.0.0.1:10", 15, "127.0.0.1:10"),
            ("[::1]:900 127.0.0.1:5", 900, "[::1]:900"),
            ("[::1]:5", 5, "no TCP connection to [::1]:5: connection refused"),
            (
                "[::1]:9000 127.0.0.1:5",
                2000,
                "no TCP connection to 127.0.0.1:5: connection refused, nor to [::1]:9000: timed \
                 out",
            ),
            ("", 0, "the host name has no address"),
        ] {
            assert_eq!(run_race(addresses), (millis, result.to_owned()), "{addresses}");
        }
    }
}
