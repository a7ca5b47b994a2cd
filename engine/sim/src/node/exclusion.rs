//! Rows that exclude each other. They are searched for and locked. Then the winners are written, and the others
//! displaced.

use synapse_engine_identity::{Hlc, Origin, RowId};
use synapse_engine_plan::{DisplacedRow, Error, ExclusionOutcome, ExclusionRow, ExclusionSet, Tables, Undecided};
use synapse_engine_replication::{DisplacementChange, LastWrite};

use super::job::{Job, Piece};
use super::steps::{delete, insert, update};
use crate::catalog::row_id;
use crate::postgres::{Commit, Effect, Item, OnConflict, Row, Statement, Table, Target};
use crate::violation::Law;
use crate::world::World;

/// The only table whose rows exclude each other.
const TABLE: Table = Table::Unique;
/// Its unique columns beside the key.
const UNIQUE: [usize; 2] = [1, 2];
/// Its columns.
const WIDTH: usize = 4;

/// The rows that are to be written, and the rows that they exclude.
pub(crate) type Search = ExclusionSet<Row>;

/// Whether two rows cannot both be in the table.
pub(crate) fn exclude(a: &Row, b: &Row) -> bool {
    UNIQUE.iter().any(|at| a[*at].is_some() && a[*at] == b[*at])
}

/// Adds a locked row and its intended content to the search.
pub(super) fn intend(search: &mut Search, job: &Job, row: RowId, image: Option<Row>) {
    let displaced = job.displaced.get(&row);
    let neighbour = ExclusionRow {
        stands: job.present.get(&row).cloned(),
        displaced: displaced.map(|row| (image_of(row), last_write(row, WIDTH))),
        image,
    };
    search.intend(row, neighbour);
}

impl World {
    /// Searches for the neighbours of rows that are to be written. Returns whether there is anything to search for.
    pub(super) fn search(&mut self, node: usize) -> bool {
        let Some(mut job) = self.daemon(node).and_then(|daemon| daemon.job.take()) else {
            return false;
        };
        let goes_on = match job.search.as_mut().map(Search::ask) {
            None => job.outcome(),
            Some(open) if open.is_empty() => {
                let search = job.search.take().expect("it is there");
                if let Some(undecided) = self.resolve_exclusions(node, &mut job, search) {
                    if let Some(daemon) = self.daemon(node) {
                        daemon.job = Some(job);
                        daemon.merge_max = 1;
                    }
                    self.roll_back(node);
                    self.ask_a_person(node, &undecided);
                    return true;
                }
                !job.script.is_empty()
            }
            Some(open) => {
                for (row, image) in open {
                    let finds = finds(job.key(row), image);
                    job.script.extend(finds.map(Piece::plain));
                }
                true
            }
        };
        if let Some(daemon) = self.daemon(node) {
            daemon.job = Some(job);
        }
        goes_on
    }

    /// Handles the end of a search. New neighbours are locked first. Otherwise it is decided which rows stand, or a
    /// person must decide.
    fn resolve_exclusions(&mut self, node: usize, job: &mut Job, mut search: Search) -> Option<Box<Undecided>> {
        let rows: Vec<RowId> = search.rows().collect();
        if search.reaches_further() {
            self.report.add("neighbours", rows.len());
            job.again.extend(rows);
            return None;
        }
        for (a, b) in rows
            .iter()
            .flat_map(|a| rows.iter().map(move |b| (*a, *b)))
            .filter(|(a, b)| a != b)
        {
            let (Some(one), Some(other)) = (search.get(a), search.get(b)) else {
                continue;
            };
            let excludes = |theirs: &Option<Row>| {
                one.image
                    .as_ref()
                    .zip(theirs.as_ref())
                    .is_some_and(|(a, b)| exclude(a, b))
            };
            let (both, taken) = (excludes(&other.image), excludes(&other.stands));
            if both {
                search.exclude(a, b);
            }
            if taken {
                search.take(b);
            }
        }
        let stands = |row: &RowId| search.get(*row).is_some_and(|neighbour| neighbour.stands.is_some());
        let absent: Vec<RowId> = rows.iter().copied().filter(|row| !stands(row)).collect();
        let daemon = self.nodes[node].daemon.as_mut()?;
        let described = self.catalogs[0].find(self.relations.of(TABLE)).expect("it is there");
        let outcome = match search.resolve(&mut daemon.kernel, &described) {
            Ok(outcome) => outcome,
            Err(Error::Undecided(undecided)) => return Some(undecided),
            Err(error) => {
                self.violate(Law::NoError, format!("plan: {error}"));
                return None;
            }
        };
        if outcome.contended {
            daemon.kernel.contend(row_id(TABLE, 0).table);
        }
        self.report.add("displaced", outcome.displaced.len());
        // An inserted row meets concurrent rows that are not visible yet in the unique index. Absent rows that are not
        // inserted do not, so the job waits for late commits before it takes them as absent.
        let comes_in = |row: &RowId| outcome.inserted.iter().any(|(other, _)| other == row);
        job.absent.extend(absent.into_iter().filter(|row| !comes_in(row)));
        job.settling = rows;
        job.script.push_back(Piece::plain(Statement::Savepoint));
        write(job, outcome);
        None
    }

    /// Handles the answer to a statement of the search.
    pub(super) fn found_neighbours(job: &mut Job, statement: &Statement, rows: &[Row]) {
        let Statement::Find { table, .. } = statement else {
            return;
        };
        let Some(mut search) = job.search.take() else { return };
        for row in rows {
            let number = |at: usize| row[at].expect("keys are not null");
            match table {
                Table::Rivals => {
                    let [row_of, blocker] = [1, 2].map(|at| job.know(number(at)));
                    search.in_the_way(row_of, blocker, last_write(row, 3));
                }
                Table::Displaced => {
                    let neighbour = ExclusionRow {
                        stands: None,
                        displaced: Some((image_of(row), last_write(row, WIDTH))),
                        image: Some(image_of(row)),
                    };
                    search.found(job.know(number(0)), neighbour);
                }
                Table::Plain
                | Table::Toast
                | Table::Unique
                | Table::Keyless
                | Table::Full
                | Table::Policies
                | Table::Tree
                | Table::Orphans
                | Table::Grown
                | Table::Changes => {
                    let neighbour = ExclusionRow {
                        stands: Some(row.clone()),
                        displaced: None,
                        image: Some(row.clone()),
                    };
                    search.found(job.know(number(0)), neighbour);
                }
            }
        }
        job.search = Some(search);
    }

    /// A transaction's changes to the displaced rows and their rivals.
    pub(crate) fn contentions(commit: &Commit) -> Vec<DisplacementChange> {
        let changes = commit.items.iter().filter_map(|item| match item {
            Item::Change { table, effect, .. } => contention(*table, effect),
            Item::Message { .. } | Item::Migrated(_) => None,
        });
        changes.collect()
    }

    /// The content of the server's tables of displaced rows and their rivals.
    pub(crate) fn all_contentions(&self, node: usize) -> Vec<DisplacementChange> {
        let of = |table: Table| {
            let rows = self.nodes[node].server.rows(table).into_iter();
            rows.filter_map(move |new| contention(table, &Effect::Insert { new }))
        };
        of(Table::Displaced).chain(of(Table::Rivals)).collect()
    }

    /// The displaced rows. A TRUNCATE may let them back into their table.
    pub(super) fn displaced_rows(&self, node: usize, job: &mut Job) -> Vec<RowId> {
        let rows = self.nodes[node].server.rows(Table::Displaced);
        rows.iter().filter_map(|row| row[0]).map(|key| job.know(key)).collect()
    }
}

impl Job {
    /// Registers a row of the table by its key.
    fn know(&mut self, key: u64) -> RowId {
        let row = row_id(TABLE, key);
        if !self.rows.contains_key(&row) {
            self.keep_key(row, WIDTH, key);
        }
        row
    }

    /// Handles the result of writing rows that exclude each other. If an inserted row met one that the search had not
    /// found, all of them are rolled back and looked at again. Returns whether there is anything to do.
    fn outcome(&mut self) -> bool {
        let outcome = std::mem::take(&mut self.settling);
        let met = self.again.iter().any(|row| outcome.contains(row));
        if met {
            self.again.extend(outcome);
            self.script.push_back(Piece::plain(Statement::RollbackToSavepoint));
        }
        met
    }
}

/// The statements that find the neighbours of a row.
fn finds(key: u64, image: Option<Row>) -> [Statement; 3] {
    let values = image.into_iter().flatten().enumerate();
    let values = values.filter(|(at, _)| UNIQUE.contains(at));
    let values: Vec<(usize, u64)> = values.filter_map(|(at, value)| Some((at, value?))).collect();
    let find = |table, values| Statement::Find { table, values };
    [
        find(TABLE, values.clone()),
        find(Table::Displaced, values),
        find(Table::Rivals, vec![(1, key), (2, key)]),
    ]
}

/// Greater than any incarnation number in a run.
const LIVES_MAX: u64 = 100;

/// Deletes come first, so that no row meets another that excludes it.
fn write(job: &mut Job, outcome: ExclusionOutcome<Row>) {
    let time = |last: &LastWrite| [Some(last.hlc.0), Some(number(last.origin))];
    let mut script = Vec::new();
    for row in outcome.gone {
        script.push(Piece::plain(delete(TABLE, vec![job.key(row)], None)));
    }
    for (row, _, image) in outcome.updated {
        let set = (1..WIDTH).map(|at| (at, image[at])).collect();
        script.push(Piece::plain(update(TABLE, vec![Target::new(job.key(row), set)], None)));
    }
    for (row, image) in outcome.inserted {
        script.push(Piece {
            statement: insert(TABLE, vec![image], OnConflict::Nothing),
            rows: vec![(job.key(row), vec![row])],
        });
    }
    let mut replace = |table: Table, key: u64, is: Option<Row>| {
        script.push(Piece::plain(delete(table, vec![key], None)));
        script.extend(is.map(|row| Piece::plain(insert(table, vec![row], OnConflict::Fail))));
    };
    for row in outcome.back {
        replace(Table::Displaced, job.key(row), None);
    }
    for DisplacedRow { row, image, last, .. } in outcome.displaced {
        replace(
            Table::Displaced,
            job.key(row),
            Some(image.into_iter().chain(time(&last)).collect()),
        );
    }
    let pair = |row: RowId, blocker: RowId| {
        (
            job.key(row) * 1_000_000 + job.key(blocker),
            job.key(row),
            job.key(blocker),
        )
    };
    for (row, blocker) in outcome.unblocked {
        replace(Table::Rivals, pair(row, blocker).0, None);
    }
    for (row, blocker, last) in outcome.blocked {
        let (key, row, blocker) = pair(row, blocker);
        let is = [key, row, blocker].map(Some).into_iter().chain(time(&last)).collect();
        replace(Table::Rivals, key, Some(is));
    }
    job.script.extend(script);
}

fn image_of(displaced: &Row) -> Row {
    displaced[..WIDTH].to_vec()
}

/// The time of the last write, as a row of the two tables records it.
fn last_write(row: &Row, at: usize) -> LastWrite {
    let number = |at: usize| row[at].expect("times are not null");
    let (node, life) = (number(at + 1) / LIVES_MAX, number(at + 1) % LIVES_MAX);
    let origin = format!("n{node}:{life}").parse().expect("a node and its life");
    LastWrite {
        hlc: Hlc(number(at)),
        origin,
    }
}

/// The number under which the tables store an origin.
fn number(origin: Origin) -> u64 {
    let digits = &origin.node.as_str()[1..];
    let node: u64 = digits.parse().expect("nodes are n1, n2 and so on");
    node * LIVES_MAX + u64::from(origin.incarnation.0)
}

fn contention(table: Table, effect: &Effect) -> Option<DisplacementChange> {
    let (row, is) = match effect {
        Effect::Insert { new } => (new, true),
        Effect::Delete { old } => (old, false),
        Effect::Update { .. } | Effect::Truncate => return None,
    };
    let id = |at: usize| row_id(TABLE, row[at].expect("keys are not null"));
    match table {
        Table::Displaced => Some(DisplacementChange::Displaced { row: id(0), is }),
        Table::Rivals => Some(DisplacementChange::Blocker {
            row: id(1),
            blocker: id(2),
            is,
        }),
        Table::Plain
        | Table::Toast
        | Table::Unique
        | Table::Keyless
        | Table::Full
        | Table::Policies
        | Table::Tree
        | Table::Orphans
        | Table::Grown
        | Table::Changes => None,
    }
}
