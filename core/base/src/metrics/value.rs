//! Lock-free numbers for many threads.

use std::{
    fmt,
    marker::PhantomData,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use crate::sort;

/// A number that only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn increment(&self) {
        self.add(1);
    }

    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    pub fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }

    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Relaxed);
    }

    pub fn subtract(&self, count: u64) {
        self.0.fetch_sub(count, Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// The buckets and the unit of a [`Histogram`].
pub trait Scale {
    /// The upper bounds of the buckets, with their text. Greater values have a bucket of their own.
    const LIMITS: &'static [(u64, &'static str)];
    /// How many recorded units make one of the output.
    const UNIT: f64;
}

/// Times, recorded in nanoseconds and printed in seconds.
#[derive(Debug, Default)]
pub struct Seconds;

impl Scale for Seconds {
    const LIMITS: &'static [(u64, &'static str)] = &[
        (100_000, "0.0001"),
        (250_000, "0.00025"),
        (500_000, "0.0005"),
        (1_000_000, "0.001"),
        (2_500_000, "0.0025"),
        (5_000_000, "0.005"),
        (10_000_000, "0.01"),
        (25_000_000, "0.025"),
        (50_000_000, "0.05"),
        (100_000_000, "0.1"),
        (250_000_000, "0.25"),
        (500_000_000, "0.5"),
        (1_000_000_000, "1"),
        (2_500_000_000, "2.5"),
        (5_000_000_000, "5"),
        (10_000_000_000, "10"),
        (25_000_000_000, "25"),
        (50_000_000_000, "50"),
        (100_000_000_000, "100"),
    ];
    const UNIT: f64 = 1e9;
}

/// Sizes of groups.
#[derive(Debug, Default)]
pub struct Sizes;

impl Scale for Sizes {
    const LIMITS: &'static [(u64, &'static str)] = &[
        (1, "1"),
        (2, "2"),
        (4, "4"),
        (8, "8"),
        (16, "16"),
        (32, "32"),
        (64, "64"),
        (128, "128"),
        (256, "256"),
        (512, "512"),
        (1024, "1024"),
    ];
    const UNIT: f64 = 1.0;
}

/// Counts values by size.
pub struct Histogram<S> {
    /// One for each limit, and one for greater values.
    buckets: Box<[AtomicU64]>,
    sum: AtomicU64,
    _scale: PhantomData<S>,
}

impl<S: Scale> Default for Histogram<S> {
    fn default() -> Self {
        let buckets = (0..=S::LIMITS.len()).map(|_| AtomicU64::new(0)).collect();
        Self { buckets, sum: AtomicU64::new(0), _scale: PhantomData }
    }
}

impl<S: Scale> Histogram<S> {
    pub fn record(&self, value: u64) {
        let range = S::LIMITS.partition_point(|(limit, _)| *limit < value);
        self.buckets[range].fetch_add(1, Relaxed);
        self.sum.fetch_add(value, Relaxed);
    }

    /// The upper bound of each bucket as text, and the number of values up to it; `+Inf` is the
    /// last.
    pub fn cumulative(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let limits = S::LIMITS.iter().map(|(_, text)| *text).chain(["+Inf"]);
        let mut below = 0;
        limits.zip(&self.buckets).map(move |(limit, count)| {
            below += count.load(Relaxed);
            (limit, below)
        })
    }

    /// The sum of all values, in the unit of the output.
    #[allow(
        clippy::cast_precision_loss,
        reason = "a sum is read as a rate, and needs no more than 53 bits"
    )]
    pub fn sum(&self) -> f64 {
        self.sum.load(Relaxed) as f64 / S::UNIT
    }
}

impl Histogram<Seconds> {
    pub fn record_duration(&self, time: Duration) {
        self.record(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }
}

impl<S: Scale> fmt::Debug for Histogram<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.cumulative()).finish()
    }
}

/// One `T` for each key. If there are more than `N`, the additional ones share one `T`.
pub struct Labelled<K, T, const N: usize> {
    slots: [OnceLock<(K, Box<T>)>; N],
    overflow: OnceLock<Box<T>>,
}

impl<K, T, const N: usize> Default for Labelled<K, T, N> {
    fn default() -> Self {
        Self { slots: std::array::from_fn(|_| OnceLock::new()), overflow: OnceLock::new() }
    }
}

impl<K: Copy + Ord, T: Default, const N: usize> Labelled<K, T, N> {
    /// The `T` of this key, created on first use.
    pub fn with_label(&self, key: K) -> &T {
        self.find_in_slots(&self.slots, key)
    }

    /// The same for many keys: it searches only the group of slots that the key's hash selects.
    pub fn with_hashed_label(&self, key: K, hash: u8) -> &T {
        const GROUP_LEN: usize = 32;
        let first = usize::from(hash) % (N / GROUP_LEN) * GROUP_LEN;
        self.find_in_slots(&self.slots[first..first + GROUP_LEN], key)
    }

    fn find_in_slots<'a>(&'a self, slots: &'a [OnceLock<(K, Box<T>)>], key: K) -> &'a T {
        for slot in slots {
            let (slot_key, value) = slot.get_or_init(|| (key, Box::default()));
            if *slot_key == key {
                return value;
            }
        }
        self.overflow.get_or_init(Box::default)
    }

    /// All entries, sorted by key. The overflow entry is last, without a key.
    pub fn iter(&self) -> impl Iterator<Item = (Option<K>, &T)> {
        let mut all: Vec<_> = self.slots.iter().filter_map(OnceLock::get).collect();
        sort::by_key(&mut all, |(key, _)| *key);
        let rest = self.overflow.get().map(|value| (None, &**value));
        all.into_iter().map(|(key, value)| (Some(*key), &**value)).chain(rest)
    }
}

impl<K: Copy + Ord + fmt::Debug, T: Default + fmt::Debug, const N: usize> fmt::Debug
    for Labelled<K, T, N>
{
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histogram_buckets_are_cumulative_and_inclusive() {
        let times = Histogram::<Seconds>::default();
        for nanos in [100_000, 100_001, 2_000_000_000, u64::from(u32::MAX) * 1000] {
            times.record_duration(Duration::from_nanos(nanos));
        }
        let counts: Vec<_> = times.cumulative().collect();
        assert_eq!(counts[0], ("0.0001", 1));
        assert_eq!(counts[1], ("0.00025", 2));
        assert_eq!(counts[13], ("2.5", 3));
        assert_eq!(counts[18], ("100", 3));
        assert_eq!(counts[19], ("+Inf", 4));
        assert!((times.sum() - 4296.9675).abs() < 0.01, "{}", times.sum());
    }

    #[test]
    fn bucket_limits_ascend_and_match_their_labels() {
        fn check_scale<S: Scale>() {
            assert!(S::LIMITS.is_sorted_by(|a, b| a.0 < b.0));
            for (limit, text) in S::LIMITS {
                let written: f64 = text.parse().expect("a number");
                let limit = f64::from(u32::try_from(limit / 1000).expect("small")) * 1000.0
                    + f64::from(u32::try_from(limit % 1000).expect("small"));
                assert!((written * S::UNIT - limit).abs() < 0.5, "{text}");
            }
        }
        check_scale::<Seconds>();
        check_scale::<Sizes>();
    }

    #[test]
    fn labels_beyond_the_limit_share_an_overflow_counter() {
        let counts = Labelled::<&'static str, Counter, 2>::default();
        for key in ["b", "a", "c", "d", "a"] {
            counts.with_label(key).increment();
        }
        let all: Vec<_> = counts.iter().map(|(key, count)| (key, count.get())).collect();
        assert_eq!(all, [(Some("a"), 2), (Some("b"), 1), (None, 2)]);
    }
}
