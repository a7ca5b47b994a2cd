use std::str::FromStr;

use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Longest name, in bytes. Kubernetes allows so many in the label of a zone.
const LENGTH_MAX: usize = 63;

/// A place whose machines can fail together. A slash divides it: `eu/fra` lies in `eu`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display, JsonSchema)]
#[serde(try_from = "String")]
#[schemars(inline)]
pub struct Region(String);

/// The text is not a valid name of a region.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid region {0:?}: expected at most 63 of a-z, 0-9, '.', '_' and '-', with '/' before a part of it, like \"eu/fra\""
)]
pub struct InvalidRegion(String);

impl Region {
    /// The regions that it lies in, from the widest to itself.
    pub fn levels(&self) -> impl Iterator<Item = Region> + '_ {
        let ends = self.0.match_indices('/').map(|(at, _)| at).chain([self.0.len()]);
        ends.map(|end| Region(self.0[..end].to_owned()))
    }

    /// Whether the other one is this region, or a part of it.
    #[must_use]
    pub fn contains(&self, other: &Region) -> bool {
        let rest = other.0.strip_prefix(&self.0);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// The same for one that may not be known, and then lies in none.
    #[must_use]
    pub fn has(&self, other: Option<&Region>) -> bool {
        other.is_some_and(|other| self.contains(other))
    }

    /// How many regions contain both. One that is not known is far from all.
    #[must_use]
    pub fn nearness(one: Option<&Region>, other: Option<&Region>) -> usize {
        let Some((one, other)) = one.zip(other) else { return 0 };
        let parts = one.0.split('/').zip(other.0.split('/'));
        parts.take_while(|(one, other)| one == other).count()
    }
}

impl TryFrom<String> for Region {
    type Error = InvalidRegion;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-".contains(&b);
        let is_part = |part: &str| !part.is_empty() && part.bytes().all(allowed);
        if text.len() <= LENGTH_MAX && text.split('/').all(is_part) {
            Ok(Region(text))
        } else {
            Err(InvalidRegion(text))
        }
    }
}

impl FromStr for Region {
    type Err = InvalidRegion;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.to_owned().try_into()
    }
}
