//! Resolves the names of other nodes on separate threads. The runtime's blocking threads are for the disk, and a
//! resolver without a network connection occupies a thread for half a minute.

use std::{
    io,
    net::{SocketAddr, ToSocketAddrs},
    thread,
};

use tokio::sync::{Semaphore, oneshot};

/// Concurrent lookups. Others wait until their attempt to connect times out at the latest. IP addresses need no lookup
/// and never wait.
const LOOKUPS_MAX: usize = 2;

static LOOKUP_PERMITS: Semaphore = Semaphore::const_new(LOOKUPS_MAX);

/// Resolves `HOST:PORT`.
pub async fn resolve_address(address: String) -> io::Result<Vec<SocketAddr>> {
    resolve_with(address, |address| Ok(address.to_socket_addrs()?.collect())).await
}

async fn resolve_with(
    address: String,
    look_up: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    if let Ok(socket) = address.parse() {
        return Ok(vec![socket]);
    }
    let permit = LOOKUP_PERMITS.acquire().await.expect("nobody closes it");
    let (found, wait) = oneshot::channel();
    thread::Builder::new().name("lookup".to_owned()).spawn(move || {
        // Held until the lookup ends, even if the caller has given up.
        let _permit = permit;
        drop(found.send(look_up(&address)));
    })?;
    wait.await.unwrap_or_else(|_| Err(io::Error::other("the lookup has panicked")))
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, time::Duration};

    use tokio::{runtime, time::timeout};

    use super::*;

    #[test]
    fn slow_dns_lookups_use_two_threads_and_never_delay_ip_addresses() {
        let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let brief = Duration::from_millis(100);
            let (begin, begun) = mpsc::channel();
            let (end, ended) = mpsc::channel::<()>();
            let ended = std::sync::Arc::new(std::sync::Mutex::new(ended));
            let slow = || {
                let (begin, ended) = (begin.clone(), ended.clone());
                resolve_with("name.invalid:1".to_owned(), move |_| {
                    begin.send(()).unwrap();
                    ended.lock().unwrap().recv().unwrap();
                    Ok(vec![])
                })
            };
            // A caller that gives up leaves its lookup running, which keeps its permit.
            for _ in 0..5 {
                assert!(timeout(brief, slow()).await.is_err());
            }
            assert_eq!(begun.try_iter().count(), LOOKUPS_MAX);
            let number = resolve_address("[2001:db8::1]:3901".to_owned());
            assert_eq!(number.await.unwrap(), ["[2001:db8::1]:3901".parse().unwrap()]);
            (0..LOOKUPS_MAX).for_each(|_| end.send(()).unwrap());
            end.send(()).unwrap();
            assert!(timeout(Duration::from_secs(10), slow()).await.unwrap().is_ok());
            let panics = resolve_with("name.invalid:1".to_owned(), |_| panic!("planted"));
            assert!(panics.await.is_err());
        });
    }
}
