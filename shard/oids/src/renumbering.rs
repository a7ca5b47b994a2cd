//! From a node's numbers to a client's, and back.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::Types;

/// The direction of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// It has the node's numbers.
    ToClient,
    /// It has the client's numbers.
    ToNode,
}

/// A permutation of all numbers. The default changes none.
#[derive(Debug, Default)]
pub struct Renumbering {
    to_client: BTreeMap<u32, u32>,
    to_node: BTreeMap<u32, u32>,
    digest: u64,
}

impl Renumbering {
    /// What a client needs on the node `to`, if it had this on the node `from`.
    #[must_use]
    pub fn after_move(&self, from: &Types, to: &Types) -> Self {
        let known = |(number, it): (&u32, &crate::Type)| (it.name, self.get(*number, Way::ToClient));
        let mut known: BTreeMap<i64, u32> = from.0.iter().map(known).collect();
        let kept = to.0.iter();
        let kept = kept.filter_map(|(number, it)| Some((*number, known.remove(&it.name)?)));
        let mut to_client: BTreeMap<u32, u32> = kept.filter(|(node, client)| node != client).collect();
        // The node may give one of the client's numbers to another type. That one gets a number which has become free.
        let of_client: BTreeSet<u32> = to_client.values().copied().collect();
        let of_node: BTreeSet<u32> = to_client.keys().copied().collect();
        to_client.extend(of_client.difference(&of_node).zip(of_node.difference(&of_client)));
        let to_node: BTreeMap<u32, u32> = to_client.iter().map(|(node, client)| (*client, *node)).collect();
        assert_eq!(to_node.len(), to_client.len(), "one to one");
        let mut digest = DefaultHasher::new();
        to_client.hash(&mut digest);
        Renumbering {
            to_client,
            to_node,
            digest: digest.finish(),
        }
    }

    /// Whether it changes no number.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.to_client.is_empty()
    }

    /// Equal ones have the same.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// The number on the other side.
    #[must_use]
    pub fn get(&self, number: u32, way: Way) -> u32 {
        let map = match way {
            Way::ToClient => &self.to_client,
            Way::ToNode => &self.to_node,
        };
        map.get(&number).copied().unwrap_or(number)
    }
}
