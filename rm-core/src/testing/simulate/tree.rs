//! The topology of a simulation, which defines each owner's creditor.

/// Maximum number of nodes in a tree.
pub const NODES_MAX: usize = 1 << 20;

/// A tree of owners of any depth and arity. Node 0 is the root; a creditor has a smaller number
/// than its debtors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tree {
    /// The creditor of each node. The root is its own creditor.
    creditors: Vec<u32>,
}

impl Tree {
    /// Creates a tree with only the root, node 0.
    #[must_use]
    pub fn root() -> Self {
        Self { creditors: vec![0] }
    }

    /// Creates a root with `leaves` direct debtors.
    ///
    /// # Panics
    ///
    /// Panics if the tree would have more than [`NODES_MAX`] nodes. The same applies to all other
    /// methods that add nodes.
    #[must_use]
    pub fn star(leaves: usize) -> Self {
        (0..leaves).fold(Self::root(), |tree, _| tree.with(0))
    }

    /// Creates a root with a chain of `debtors` owners below it.
    #[must_use]
    pub fn chain(debtors: usize) -> Self {
        (0..debtors).fold(Self::root(), Self::with)
    }

    /// Creates a tree of `nodes` nodes, filled level by level, in which each node has up to `arity`
    /// debtors.
    ///
    /// # Panics
    ///
    /// Panics if `arity` is 0.
    #[must_use]
    pub fn uniform(nodes: usize, arity: usize) -> Self {
        assert!(arity > 0, "the arity of a tree must be at least 1");
        (1..nodes).fold(Self::root(), |tree, node| tree.with((node - 1) / arity))
    }

    /// Adds a node that borrows from `creditor`. The new node gets the next number.
    ///
    /// # Panics
    ///
    /// Panics if node `creditor` does not exist.
    #[must_use]
    pub fn with(mut self, creditor: usize) -> Self {
        let nodes = self.creditors.len();
        assert!(creditor < nodes, "a node's creditor must be added first");
        assert!(nodes < NODES_MAX, "a tree has at most {NODES_MAX} nodes");
        self.creditors.push(creditor as u32);
        self
    }

    /// Returns the number of nodes.
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "a tree always has a root")]
    pub fn len(&self) -> usize {
        self.creditors.len()
    }

    /// Returns the creditor of `node`. The root is its own creditor.
    ///
    /// # Panics
    ///
    /// Panics if the node does not exist. The same applies to all other methods that take a node.
    #[must_use]
    pub fn creditor(&self, node: usize) -> usize {
        self.creditors[node] as usize
    }

    /// Returns the number of links between `node` and the root.
    #[must_use]
    pub fn depth(&self, node: usize) -> usize {
        self.path(node).count() - 1
    }

    /// Returns the number of links between two nodes.
    #[must_use]
    pub fn distance(&self, one: usize, other: usize) -> usize {
        // A creditor has a lower number than its debtors, so the higher-numbered node cannot be an
        // ancestor of the other.
        let (mut one, mut other, mut links) = (one, other, 0);
        while one != other {
            let lower = one.max(other);
            (one, other) = (self.creditor(lower), one.min(other));
            links += 1;
        }
        links
    }

    /// Returns `true` if all nodes borrow directly from the root.
    #[must_use]
    pub fn is_flat(&self) -> bool {
        self.creditors.iter().all(|&creditor| creditor == 0)
    }

    /// Returns the number of direct debtors of each node.
    pub(super) fn debtors(&self) -> Vec<u32> {
        let mut debtors = vec![0; self.len()];
        for &creditor in &self.creditors[1..] {
            debtors[creditor as usize] += 1;
        }
        debtors
    }

    /// Returns `node` and its ancestors, ending with the root.
    pub(super) fn path(&self, node: usize) -> impl Iterator<Item = usize> {
        core::iter::successors(Some(node), |&node| (node != 0).then(|| self.creditor(node)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uniform_tree_fills_level_by_level() {
        let tree = Tree::uniform(8, 2);
        let creditors: Vec<usize> = (1..8).map(|node| tree.creditor(node)).collect();
        assert_eq!(creditors, [0, 0, 1, 1, 2, 2, 3]);
        assert_eq!(tree.depth(7), 3);
        assert_eq!(tree.debtors(), [2, 2, 2, 1, 0, 0, 0, 0]);
    }

    #[test]
    fn distance_is_measured_through_lowest_common_ancestor() {
        let tree = Tree::uniform(8, 2);
        assert_eq!(tree.distance(7, 7), 0);
        assert_eq!(tree.distance(7, 3), 1);
        assert_eq!(tree.distance(7, 4), 3);
        assert_eq!(tree.distance(7, 6), 5);
    }
}
