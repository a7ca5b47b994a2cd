//! What a name means, by the rules of PostgreSQL's `parse_relation.c`: the innermost query that has it wins.
//!
//! The caller says what it knows of each relation. A route has the cached catalogue, which lists no columns but keys. A plan has
//! the server's answer, which lacks only the columns of some functions. So both may have to say [`Lookup::Unknown`].

use pg_raw_parse::nodes::{RangeVar, WithClause};

/// Whether one relation has a name.
pub enum Lookup<T> {
    /// The relation has the name, with this meaning.
    Found(T),
    /// The relation lacks the name.
    Missing,
    /// Only the server knows.
    Unknown,
}

/// All that a name may mean.
pub struct Candidates<'s, R, T> {
    /// The name's meanings in the innermost query that is known to have it.
    pub found: Vec<T>,
    /// The relations of the queries within that one which may have the name too, and would then hide those meanings.
    pub unknown: Vec<&'s R>,
    is_ambiguous: bool,
}

impl<R, T> Candidates<'_, R, T> {
    /// The meaning, if the server can choose no other. If a relation beside it had the name too, the server would refuse the text.
    #[must_use]
    pub fn certain(&self) -> Option<&T> {
        match &self.found[..] {
            [only] if self.unknown.is_empty() && !self.is_ambiguous => Some(only),
            _ => None,
        }
    }
}

/// What an expression can name. `R` is what the caller knows of a relation, and `Q` of a `WITH` query.
pub struct Scope<'s, R, Q> {
    /// The relations of the innermost query.
    pub relations: &'s [R],
    ctes: &'s [(&'s str, Q)],
    is_ambiguous: bool,
    outer: Option<&'s Scope<'s, R, Q>>,
}

impl<R, Q> Default for Scope<'_, R, Q> {
    fn default() -> Self {
        Scope {
            relations: &[],
            ctes: &[],
            is_ambiguous: false,
            outer: None,
        }
    }
}

impl<'s, R, Q> Scope<'s, R, Q> {
    /// The scope of a query within this one, which has these relations.
    #[must_use]
    pub fn inner(&'s self, relations: &'s [R]) -> Self {
        Scope {
            relations,
            outer: Some(self),
            ..Scope::default()
        }
    }

    /// The scope behind a `WITH` that has these queries.
    #[must_use]
    pub fn with(&'s self, ctes: &'s [(&'s str, Q)]) -> Self {
        Scope {
            ctes,
            ..self.inner(&[])
        }
    }

    /// The scope of one query of a `WITH`. Without `RECURSIVE` it sees only those before it.
    #[must_use]
    pub fn within(&'s self, clause: &WithClause, ctes: &'s [(&'s str, Q)], at: usize) -> Self {
        self.with(if clause.recursive { ctes } else { &ctes[..at] })
    }

    /// For the clauses of `MERGE`. There the server may see only one of the relations, so that no bare name is certain.
    #[must_use]
    pub fn ambiguous(self) -> Self {
        Scope {
            is_ambiguous: true,
            ..self
        }
    }

    /// This scope, and those around it.
    pub fn levels(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |scope| scope.outer)
    }

    /// The `WITH` query that a name in `FROM` means. `None` if it means a relation of the catalogue.
    #[must_use]
    pub fn cte(&self, relation: &RangeVar) -> Option<&'s Q> {
        let name = relation.relname().filter(|_| relation.schemaname().is_none())?;
        let mut all = self.levels().flat_map(|scope| scope.ctes);
        all.find(|(own, _)| *own == name).map(|(_, query)| query)
    }

    /// Looks for the name of a column or of a relation. `ask` says whether one relation has it.
    pub fn lookup<T>(&self, ask: impl Fn(&'s R) -> Lookup<T>) -> Candidates<'s, R, T> {
        let mut candidates = Candidates {
            found: Vec::new(),
            unknown: Vec::new(),
            is_ambiguous: false,
        };
        for level in self.levels() {
            let within = candidates.unknown.len();
            for relation in level.relations {
                match ask(relation) {
                    Lookup::Found(meaning) => candidates.found.push(meaning),
                    Lookup::Missing => {}
                    Lookup::Unknown => candidates.unknown.push(relation),
                }
            }
            if !candidates.found.is_empty() {
                candidates.unknown.truncate(within);
                candidates.is_ambiguous = level.is_ambiguous;
                break;
            }
        }
        candidates
    }
}
