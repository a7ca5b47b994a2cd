//! The rows of the fragments, as the cells have sent them. No value is read.

use std::collections::HashMap;

/// About a thousand small values.
const FEW_BYTES_MAX: usize = 4 << 10;

/// A column of a fragment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FragmentColumn {
    /// The number of the fragment.
    pub fragment: usize,
    /// The column's place in that fragment.
    pub at: usize,
}

impl FragmentColumn {
    /// The name of the setting by which a later stage gets it.
    #[must_use]
    pub fn setting(self) -> String {
        format!("synapse.part_{}_{}", self.fragment, self.at)
    }
}

/// For each column the text of one array, with the elements of all cells.
#[derive(Debug, Default)]
pub struct Gathered(HashMap<FragmentColumn, Vec<u8>>);

impl Gathered {
    /// Adds a cell's array, which is NULL without rows. All columns of a fragment must get the cells in one order.
    pub fn add(&mut self, column: FragmentColumn, array: Option<&[u8]>) {
        let Some([b'{', elements @ ..]) = array else { return };
        let all = self.0.entry(column).or_insert_with(|| b"{".to_vec());
        if let Some(last @ b'}') = all.last_mut() {
            *last = b',';
        }
        all.extend_from_slice(elements);
    }

    /// Whether a nested loop over them could take long.
    #[must_use]
    pub fn are_many(&self) -> bool {
        self.0.values().any(|array| array.len() > FEW_BYTES_MAX)
    }

    /// The array of a column.
    #[must_use]
    pub fn get(&self, column: FragmentColumn) -> &[u8] {
        self.0.get(&column).map_or(b"{}", Vec::as_slice)
    }
}
