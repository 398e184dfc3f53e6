//! A stable sort that is compiled once. That of `std` adds some 9 kB of code for each closure.

use std::cmp::Ordering;

/// Sorts like [`slice::sort_by_key`], but with an allocation and indirect calls. So it is not for
/// long lists in a request.
pub fn by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    if items.len() < 2 {
        return;
    }
    let swaps = list_swaps(items.len(), &|a, b| key(&items[a]).cmp(&key(&items[b])));
    for (index, other) in swaps.into_iter().enumerate() {
        items.swap(index, other);
    }
}

/// For each index in turn, the index to swap it with.
#[inline(never)]
fn list_swaps(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut sources = Vec::from_iter(0..len);
    sources.sort_by(|a, b| compare(*a, *b));
    for index in 0..len {
        // Follow an item that earlier swaps have moved.
        while sources[index] < index {
            sources[index] = sources[sources[index]];
        }
    }
    sources
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seed::Seed;

    #[test]
    fn the_order_is_that_of_the_stable_sort() {
        let mut seed = Seed::new([1; 32]);
        for len in 0..100 {
            let mut found = Vec::from_iter((0..len).map(|index| (seed.below(8), index)));
            let mut expected = found.clone();
            by_key(&mut found, |(key, _)| *key);
            expected.sort_by_key(|(key, _)| *key);
            assert_eq!(found, expected);
        }
    }
}
