//! A persistent vector for the rows of a memtable. It grows at its end, rows can change in place, and a copy
//! takes constant time.
//!
//! It is a tree of three levels. A copy shares all nodes, and a write first copies the shared nodes on its
//! path. Leaves are small, because the first write to a leaf after each copy has to copy it: with 80,000
//! writes and 1,000 listings a second this is nearly every write. Nodes store their children in place, so a
//! lookup takes three loads, of which the first two nearly always hit a cache.

use std::ops::Index;
use std::sync::Arc;

use super::memtable::Held;
use crate::records::key::Key;

const LEAF_ROWS: usize = 16;
const BRANCH_LEAVES: usize = 64;
const BRANCH_ROWS: usize = LEAF_ROWS * BRANCH_LEAVES;

/// A key with its state in a memtable.
#[derive(Clone, Debug)]
pub(crate) struct HeldRow {
    pub(crate) key: Key,
    pub(crate) held: Held,
}

type Leaf = [Option<HeldRow>; LEAF_ROWS];
type Branch = [Option<Arc<Leaf>>; BRANCH_LEAVES];

/// See the module documentation. All rows below `len` are present.
#[derive(Clone, Debug, Default)]
pub(super) struct HeldRows {
    branches: Arc<Vec<Arc<Branch>>>,
    len: usize,
}

impl HeldRows {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, at: usize) -> Option<&HeldRow> {
        let branch = self.branches.get(at / BRANCH_ROWS)?;
        let leaf = branch[at / LEAF_ROWS % BRANCH_LEAVES].as_ref()?;
        leaf[at % LEAF_ROWS].as_ref()
    }

    pub(super) fn get_mut(&mut self, at: usize) -> Option<&mut HeldRow> {
        self.place(at)?.as_mut()
    }

    /// Appends a row.
    pub(super) fn push(&mut self, row: HeldRow) {
        let at = self.len;
        if at.is_multiple_of(BRANCH_ROWS) {
            Arc::make_mut(&mut self.branches).push(Arc::new([const { None }; BRANCH_LEAVES]));
        }
        *self.place(at).expect("its branch was made") = Some(row);
        self.len += 1;
    }

    fn place(&mut self, at: usize) -> Option<&mut Option<HeldRow>> {
        let branch = Arc::make_mut(&mut self.branches).get_mut(at / BRANCH_ROWS)?;
        let leaf = &mut Arc::make_mut(branch)[at / LEAF_ROWS % BRANCH_LEAVES];
        let leaf = leaf.get_or_insert_with(|| Arc::new([const { None }; LEAF_ROWS]));
        Some(&mut Arc::make_mut(leaf)[at % LEAF_ROWS])
    }
}

impl Index<usize> for HeldRows {
    type Output = HeldRow;

    fn index(&self, at: usize) -> &HeldRow {
        self.get(at).expect("the row is below the length")
    }
}

#[cfg(test)]
mod tests {
    use raftkv_protocol::Revision;

    use super::*;
    use crate::records::record::Slot;

    fn row(number: usize, revision: u64) -> HeldRow {
        HeldRow {
            key: number.to_string().as_bytes().into(),
            held: Held {
                slot: Slot::Deleted(Revision(revision)),
                first_revision: Revision(1),
            },
        }
    }

    fn revisions(rows: &HeldRows) -> Vec<u64> {
        (0..rows.len())
            .map(|at| {
                assert_eq!(rows[at].key.as_bytes(), at.to_string().as_bytes());
                rows[at].held.slot.mod_revision().0
            })
            .collect()
    }

    #[test]
    fn copies_keep_what_they_held_while_the_original_grows_and_changes() {
        let mut rows = HeldRows::default();
        let mut model: Vec<u64> = Vec::new();
        let mut copies = Vec::new();
        for revision in 0..6000_u64 {
            if revision % 3 == 0 && !model.is_empty() {
                let at = (revision as usize * 7919) % model.len();
                rows.get_mut(at).expect("it is there").held.slot = Slot::Deleted(Revision(revision));
                model[at] = revision;
            } else {
                rows.push(row(model.len(), revision));
                model.push(revision);
            }
            if revision % 501 == 0 {
                copies.push((rows.clone(), model.clone()));
            }
        }
        copies.push((rows, model));
        for (rows, model) in &copies {
            assert_eq!(&revisions(rows), model);
            assert!(rows.get(model.len()).is_none(), "no row follows the last one");
        }
    }
}
