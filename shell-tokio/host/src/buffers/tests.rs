use std::{sync::atomic::AtomicBool, task::Wake};

use super::*;

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl WakeFlag {
    fn poll<F: Future + Unpin>(self: &Arc<Self>, future: &mut F) -> Option<F::Output> {
        let waker = Waker::from(Arc::clone(self));
        match Pin::new(future).poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        }
    }

    fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

fn new_pool() -> MemoryPool {
    MemoryPool::new(Direction::Upload, 10.into(), Clock::start())
}

#[test]
fn waiter_is_woken_when_memory_is_released() {
    let pool = new_pool();
    let woken = Arc::new(WakeFlag::default());
    let first =
        woken.poll(&mut pool.new_client().reserve(100, Claim::default())).expect("all is free");
    let mut second = pool.new_client().reserve(10, Claim::default());
    assert!(woken.poll(&mut second).is_none() && !woken.take());
    drop(first);
    assert!(woken.take());
    assert!(woken.poll(&mut second).is_some());
}

#[test]
fn cancelled_reservation_passes_memory_to_next_waiter() {
    let pool = new_pool();
    let woken = Arc::new(WakeFlag::default());
    let first =
        woken.poll(&mut pool.new_client().reserve(10, Claim::default())).expect("all is free");
    let mut second = pool.new_client().reserve(10, Claim::default());
    let mut third = pool.new_client().reserve(10, Claim::default());
    assert!(woken.poll(&mut second).is_none() && woken.poll(&mut third).is_none());
    // The second is served, and then dropped.
    drop(first);
    drop(second);
    assert!(woken.poll(&mut third).is_some());
    let mut withdrawn = pool.new_client().reserve(10, Claim::default());
    assert!(woken.poll(&mut withdrawn).is_some());
}

#[test]
fn bytes_hold_their_permit_until_the_last_slice_is_dropped() {
    let pool = new_pool();
    let woken = Arc::new(WakeFlag::default());
    let response = ResponseMemory::new(pool.new_client());
    assert!(!response.reserve_spare(10, Claim::default()), "it would take more than half");
    let mut reserving = Box::pin(response.clone().reserve(10, Claim::default()));
    assert!(woken.poll(&mut reserving).is_some());
    let sent = attach_permit(Bytes::from_static(b"0123456789"), response.take_next_permit());
    let rest = sent.slice(9..);
    drop((sent, reserving, response));
    let mut next = pool.new_client().reserve(10, Claim::default());
    assert!(woken.poll(&mut next).is_none());
    drop(rest);
    assert!(woken.poll(&mut next).is_some());
}

#[test]
fn failed_block_load_releases_its_reservation() {
    let pool = new_pool();
    let woken = Arc::new(WakeFlag::default());
    let response = ResponseMemory::new(pool.new_client());
    for _ in 0..2 {
        let mut reserving = Box::pin(response.clone().reserve(10, Claim::default()));
        assert!(woken.poll(&mut reserving).is_some(), "it is all that there is");
    }
}

#[test]
fn download_shrinks_for_a_request_that_queued_while_it_was_loading() {
    let pool = MemoryPool::new(Direction::Download, 16.into(), Clock::start());
    let client = pool.new_client();
    let woken = Arc::new(WakeFlag::default());
    let mut held = woken.poll(&mut client.reserve(10, Claim::default())).expect("all is free");
    let mut next = pool.new_client().reserve(10, Claim::default());
    assert!(woken.poll(&mut next).is_none());
    held.lend_block();
    let kept = woken.poll(&mut std::future::poll_fn(|cx| held.poll_shrink_target(cx)));
    let response = ResponseMemory::new(client);
    response.shrink_reservations(held, kept.expect("it exceeds its share"));
    assert!(woken.take() && woken.poll(&mut next).is_some());
    assert_eq!(response.take_next_permit().map(|permit| permit.size()), Some(3));
}
