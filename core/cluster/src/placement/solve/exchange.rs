//! Tracks which partitions can move from which node to which, and at what cost.

use super::AssignmentProblem;

/// The cost of a path: first the pairs of the previous layout that it gives up, then its steps.
/// Among the cheapest paths, one with the fewest steps can be applied as a whole, even if it passes
/// through a partition twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PathCost {
    /// Additional copies to fetch; negative if fewer.
    pub moved: i64,
    steps: u32,
}

/// No partition can move that way.
const NO_EDGE: i8 = i8::MAX;

/// For each pair of nodes, the number of partitions that can move from one to the other.
pub(super) struct ExchangeGraph<'a> {
    problem: &'a AssignmentProblem,
    nodes: usize,
    /// At `from * nodes + to`: the number of partitions that can move at cost −1, 0, 1.
    counts: Vec<[u32; 3]>,
    /// The least cost in `counts`, or [`NO_EDGE`].
    min_costs: Vec<i8>,
    /// For each node, the number of incomplete partitions that could have a copy there, at cost −1
    /// and 0.
    addable_counts: Vec<[u32; 2]>,
}

impl<'a> ExchangeGraph<'a> {
    pub fn new(problem: &'a AssignmentProblem, assigned: &[Vec<usize>]) -> Self {
        let nodes = problem.capacities.len();
        let mut new = Self {
            problem,
            nodes,
            counts: vec![[0; 3]; nodes * nodes],
            min_costs: vec![NO_EDGE; nodes * nodes],
            addable_counts: vec![[0; 2]; nodes],
        };
        for (partition, nodes) in assigned.iter().enumerate() {
            new.update_counts(partition, nodes, true);
        }
        new
    }

    /// The cheapest paths from incomplete partitions to each node.
    pub fn paths_to_add(&self) -> Paths {
        let starts = self.addable_counts.iter().map(|adds| match adds {
            [0, 0] => None,
            [0, _] => Some(PathCost { moved: 0, steps: 0 }),
            [_, _] => Some(PathCost { moved: -1, steps: 0 }),
        });
        self.find_cheapest_paths(starts.collect())
    }

    /// The cheapest paths from a node to each other one.
    pub fn paths_from(&self, from: usize) -> Paths {
        let mut starts = vec![None; self.nodes];
        starts[from] = Some(PathCost { moved: 0, steps: 0 });
        self.find_cheapest_paths(starts)
    }

    /// Bellman–Ford in rounds: costs may be negative, cycles are not.
    fn find_cheapest_paths(&self, best: Vec<Option<PathCost>>) -> Paths {
        let mut changed: Vec<usize> =
            (0..self.nodes).filter(|node| best[*node].is_some()).collect();
        let mut paths = Paths { best, parent: vec![None; self.nodes] };
        while !changed.is_empty() {
            let mut next = vec![false; self.nodes];
            for from in changed {
                let Some(cost) = paths.best[from] else { continue };
                let row = &self.min_costs[from * self.nodes..(from + 1) * self.nodes];
                for (to, least) in row.iter().enumerate() {
                    if *least == NO_EDGE {
                        continue;
                    }
                    let cost =
                        PathCost { moved: cost.moved + i64::from(*least), steps: cost.steps + 1 };
                    if paths.best[to].is_none_or(|best| cost < best) {
                        paths.best[to] = Some(cost);
                        paths.parent[to] = Some(from);
                        next[to] = true;
                    }
                }
            }
            changed = (0..self.nodes).filter(|node| next[*node]).collect();
        }
        paths
    }

    /// Adds a copy of an incomplete partition at the path's first node, and shifts others along the
    /// path.
    pub fn add_along(&mut self, path: &[usize], assigned: &mut [Vec<usize>]) {
        let first = path[0];
        let kept = self.addable_counts[first][0] > 0;
        let partition = (0..assigned.len()).find(|partition| {
            self.problem.can_add(&assigned[*partition], first)
                && self.was_holder(*partition, first) == kept
        });
        let partition = partition.expect("what was counted is there");
        let mut changes = self.list_moves(path, assigned);
        changes.push((partition, None, first));
        self.apply_moves(&changes, assigned);
    }

    /// Shifts one partition from each node on the path to the next.
    pub fn shift_along(&mut self, path: &[usize], assigned: &mut [Vec<usize>]) {
        let changes = self.list_moves(path, assigned);
        self.apply_moves(&changes, assigned);
    }

    /// For each step of the path, a partition that can make it now: (partition, from, to).
    fn list_moves(
        &self,
        path: &[usize],
        assigned: &[Vec<usize>],
    ) -> Vec<(usize, Option<usize>, usize)> {
        let step = |&[from, to]: &[usize; 2]| {
            let least = self.min_costs[from * self.nodes + to];
            let partition = (0..assigned.len()).find(|partition| {
                let nodes = &assigned[*partition];
                self.cost(*partition, from, to) == least
                    && nodes.contains(&from)
                    && !nodes.contains(&to)
                    && self.can_replace_holder(nodes, from, to)
            });
            (partition.expect("what was counted is there"), Some(from), to)
        };
        path.array_windows().map(step).collect()
    }

    fn apply_moves(
        &mut self,
        changes: &[(usize, Option<usize>, usize)],
        assigned: &mut [Vec<usize>],
    ) {
        let mut partitions: Vec<usize> = changes.iter().map(|(partition, ..)| *partition).collect();
        partitions.sort_unstable();
        partitions.dedup();
        for partition in &partitions {
            self.update_counts(*partition, &assigned[*partition], false);
        }
        for (partition, from, to) in changes {
            let nodes = &mut assigned[*partition];
            match nodes.iter_mut().find(|node| Some(**node) == *from) {
                Some(node) => *node = *to,
                None => nodes.push(*to),
            }
        }
        for partition in &partitions {
            debug_assert!(
                self.problem.is_valid_set(&assigned[*partition]),
                "a shortest path is sound"
            );
            self.update_counts(*partition, &assigned[*partition], true);
        }
    }

    /// Adds the possible moves of a partition on these nodes to the counts, or subtracts them.
    fn update_counts(&mut self, partition: usize, nodes: &[usize], is_added: bool) {
        let change = |count: &mut u32| *count = if is_added { *count + 1 } else { *count - 1 };
        for to in (0..self.nodes).filter(|node| !nodes.contains(node)) {
            let fresh = usize::from(!self.was_holder(partition, to));
            if self.problem.can_add(nodes, to) {
                change(&mut self.addable_counts[to][fresh]);
            }
            for from in nodes {
                if !self.can_replace_holder(nodes, *from, to) {
                    continue;
                }
                let at = from * self.nodes + to;
                let class = fresh + usize::from(self.was_holder(partition, *from));
                change(&mut self.counts[at][class]);
                self.min_costs[at] = match self.counts[at] {
                    [0, 0, 0] => NO_EDGE,
                    [0, 0, _] => 1,
                    [0, _, _] => 0,
                    [_, _, _] => -1,
                };
            }
        }
    }

    fn was_holder(&self, partition: usize, node: usize) -> bool {
        self.problem.previous[partition].contains(&node)
    }

    fn cost(&self, partition: usize, from: usize, to: usize) -> i8 {
        i8::from(self.was_holder(partition, from)) - i8::from(self.was_holder(partition, to))
    }

    /// Whether `to`, which does not have the partition, can replace `from`, which does.
    fn can_replace_holder(&self, nodes: &[usize], from: usize, to: usize) -> bool {
        self.problem.zone_of[from] == self.problem.zone_of[to]
            || self.problem.can_span_zones(nodes.iter().filter(|node| **node != from).chain([&to]))
    }
}

/// The cheapest paths to each node.
pub(super) struct Paths {
    best: Vec<Option<PathCost>>,
    parent: Vec<Option<usize>>,
}

impl Paths {
    /// The cost of reaching `node`, if possible.
    pub fn cost(&self, node: usize) -> Option<PathCost> {
        self.best[node]
    }

    /// The nodes on the path to `node`, in order.
    pub fn path_to(&self, node: usize) -> Vec<usize> {
        let mut path: Vec<_> = std::iter::successors(Some(node), |at| self.parent[*at]).collect();
        path.reverse();
        path
    }
}
