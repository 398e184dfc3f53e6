//! Fills the nodes' quotas: with the least movement, then in balance.
//!
//! The choices are pairs of a partition and a node. The pairs that a partition admits (distinct
//! nodes, enough zones) form a matroid, because its sets are those that flow reaches in the paper's
//! network. The pairs that a node admits form another. The solution is a common basis with the most
//! pairs of the previous layout: weighted matroid intersection by successive shortest paths (Lawler
//! 1975; Schrijver, "Combinatorial Optimization", ch. 41). Paths lead from node to node: a
//! partition leaves one for the next; see [`ExchangeGraph`].
//!
//! Among the best assignments, balance selects the one with the least sum of load²/capacity. It
//! shifts single partitions along paths that move nothing more, until no such path exists. Then the
//! result is optimal, because the sum is convex.

use super::{AssignmentProblem, exchange::ExchangeGraph};

/// The nodes of each partition, in order, within the quotas. The quotas must admit an assignment.
pub(super) fn assign_partitions(problem: &AssignmentProblem, quotas: &[usize]) -> Vec<Vec<usize>> {
    debug_assert!(problem.is_feasible(quotas));
    let mut assignment = PartialAssignment::new(problem, quotas);
    assignment.keep_previous();
    if !assignment.keeps_all_it_can() {
        // Add fresh pairs only when no longer path can keep another old pair.
        let mut exchanges = ExchangeGraph::new(problem, &assignment.nodes);
        while assignment.augment(&mut exchanges, Some(-1)) {}
    }
    assignment.fill_greedily();
    let mut exchanges = ExchangeGraph::new(problem, &assignment.nodes);
    while assignment.augment(&mut exchanges, None) {}
    assignment.balance(&mut exchanges);
    for nodes in &mut assignment.nodes {
        assert_eq!(nodes.len(), problem.replication, "the quotas admit an assignment");
        nodes.sort_unstable();
    }
    assignment.nodes
}

struct PartialAssignment<'a> {
    problem: &'a AssignmentProblem,
    quotas: &'a [usize],
    /// The number of partitions on each node.
    loads: Vec<usize>,
    /// The nodes of each partition so far.
    nodes: Vec<Vec<usize>>,
}

impl<'a> PartialAssignment<'a> {
    fn new(problem: &'a AssignmentProblem, quotas: &'a [usize]) -> Self {
        let nodes = vec![Vec::with_capacity(problem.replication); problem.partitions()];
        Self { problem, quotas, loads: vec![0; quotas.len()], nodes }
    }

    /// Keeps old pairs, as far as the quotas allow.
    fn keep_previous(&mut self) {
        for partition in 0..self.nodes.len() {
            for node in &self.problem.previous[partition] {
                if self.has_room(*node) && self.problem.can_add(&self.nodes[partition], *node) {
                    self.add_replica(partition, *node);
                }
            }
        }
    }

    /// Whether each node keeps all its old partitions, or as many as its quota allows.
    fn keeps_all_it_can(&self) -> bool {
        let mut had = vec![0; self.quotas.len()];
        for node in self.problem.previous.iter().flatten() {
            had[*node] += 1;
        }
        (0..had.len()).all(|node| self.loads[node] == self.quotas[node].min(had[node]))
    }

    /// Adds nodes with free quota to incomplete partitions, emptiest first, as far as possible.
    fn fill_greedily(&mut self) {
        for partition in 0..self.nodes.len() {
            while self.nodes[partition].len() < self.problem.replication {
                let candidates = (0..self.quotas.len()).filter(|node| {
                    self.has_room(*node) && self.problem.can_add(&self.nodes[partition], *node)
                });
                // A pseudorandom choice among equally empty nodes spreads a node's partitions over
                // many others, which all help when it is lost.
                let rank = |node: &usize| (self.marginal_load(*node), hash_pair(partition, *node));
                let Some(node) = candidates.min_by_key(rank) else { break };
                self.add_replica(partition, node);
            }
        }
    }

    /// Adds one pair along a cheapest path, if one costs at most `limit`.
    fn augment(&mut self, exchanges: &mut ExchangeGraph, limit: Option<i64>) -> bool {
        let paths = exchanges.paths_to_add();
        let open = (0..self.quotas.len()).filter(|node| self.has_room(*node));
        let best =
            open.filter_map(|node| Some((paths.cost(node)?, self.marginal_load(node), node))).min();
        let Some((cost, _, to)) = best else { return false };
        if limit.is_some_and(|limit| cost.moved > limit) {
            return false;
        }
        let path = paths.path_to(to);
        exchanges.add_along(&path, &mut self.nodes);
        self.loads[to] += 1;
        true
    }

    /// Shifts partitions from full nodes to empty ones, while the sum of load²/capacity falls and
    /// nothing more moves.
    fn balance(&mut self, exchanges: &mut ExchangeGraph) {
        loop {
            let mut fullest: Vec<usize> = (0..self.quotas.len()).collect();
            fullest.sort_by_key(|node| (std::cmp::Reverse(self.marginal_load(*node)), *node));
            let mut shifted = false;
            for from in fullest {
                while self.loads[from] > 0 && self.shift_partition(exchanges, from) {
                    shifted = true;
                }
            }
            if !shifted {
                return;
            }
        }
    }

    fn shift_partition(&mut self, exchanges: &mut ExchangeGraph, from: usize) -> bool {
        let better = |to: &usize| self.has_room(*to) && self.improves_balance(from, *to);
        if !(0..self.quotas.len()).any(|to| better(&to)) {
            return false;
        }
        let paths = exchanges.paths_from(from);
        let free = (0..self.quotas.len()).filter(better).filter_map(|to| {
            let cost = paths.cost(to)?;
            (cost.moved == 0).then_some((self.marginal_load(to), cost, to))
        });
        let Some((_, _, to)) = free.min() else { return false };
        let path = paths.path_to(to);
        exchanges.shift_along(&path, &mut self.nodes);
        self.loads[from] -= 1;
        self.loads[to] += 1;
        true
    }

    fn add_replica(&mut self, partition: usize, node: usize) {
        self.nodes[partition].push(node);
        self.loads[node] += 1;
    }

    fn has_room(&self, node: usize) -> bool {
        self.loads[node] < self.quotas[node]
    }

    /// The increase of load²/capacity by one more partition, in units of 2⁻⁶⁴.
    fn marginal_load(&self, node: usize) -> u128 {
        ((2 * self.loads[node] as u128 + 1) << 64) / u128::from(self.problem.capacities[node])
    }

    /// Whether the sum of load²/capacity falls if one partition moves from `from` to `to`.
    fn improves_balance(&self, from: usize, to: usize) -> bool {
        let capacity = |node: usize| u128::from(self.problem.capacities[node]);
        (2 * self.loads[to] as u128 + 1) * capacity(from)
            < (2 * self.loads[from] as u128 - 1) * capacity(to)
    }
}

/// A pseudorandom number for a pair, equal on all machines (the finaliser of SplitMix64; Steele et
/// al., 2014).
fn hash_pair(partition: usize, node: usize) -> u64 {
    let mut z = ((partition as u64) << 32 | node as u64).wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
